"""The conditions and the limits of a rebuild without an operator (docs/guides/disaster-recovery.md)."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from rig import Cluster, Rig, eventually

from .members import VICTIM, Members


def empty(folder: Path) -> None:
    for path in folder.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()


def damage_stopped(members: Members, node: int = VICTIM, file: str = "SYNCED") -> None:
    members.stop(node)
    (members.data(node) / file).write_bytes(b"damaged")


def refusal(members: Members, says: str, node: int = VICTIM) -> None:
    before = members.copies()
    members.rig.run(*members.command(node), code=1, says=says)
    assert members.copies() == before


def rebuild(members: Members, file: str = "SYNCED") -> None:
    damage_stopped(members, file=file)
    members.start(VICTIM)
    members.processes[VICTIM].wait_for_output("this member is rebuilt")
    members.wait_until_healthy()


@pytest.mark.gate
def test_a_disk_that_keeps_failing_ends_in_a_refusal(rig: Rig) -> None:
    members = Members(rig).up()
    members.put_all("keys", 10, 100)
    rebuild(members, "files/identity")
    rebuild(members)
    rebuild(members)
    # The cluster of the first copy cannot be read.
    eventually("the spare copy goes", lambda: members.copies() == ["set-aside-1", "set-aside-3"])
    rig.run("curl", "-fsS", f"{members.url(VICTIM)}/metrics", matches="^kv_disk_repairs_total.* 3$")

    damage_stopped(members)
    refusal(members, "rebuilt 3 times within a day")
    for copy in members.copies():
        shutil.rmtree(members.victim / copy)
    members.up().wait_until_healthy()
    members.check_writes()


def test_data_stays_while_the_others_are_no_quorum(rig: Rig) -> None:
    members = Members(rig).up()
    members.put_all("keys", 10, 100)
    damage_stopped(members)
    members.stop(2)
    refusal(members, "no serving quorum of its cluster")
    members.up().wait_until_healthy()
    members.check_writes()


@pytest.mark.parametrize("file", ["SYNCED", "files/identity"])
def test_data_stays_beside_a_quorum_of_another_cluster(rig: Rig, file: str) -> None:
    members = Members(rig).up()
    members.put_all("keys", 10, 100)
    damage_stopped(members, file=file)
    real = members.victim.rename(rig.folder / "real")
    members.wipe(1, 2)
    members.up().stop(VICTIM)
    shutil.rmtree(members.victim)
    real.rename(members.victim)
    refusal(members, "no serving quorum of its cluster")


def test_a_member_that_is_damaged_before_it_has_data_returns(rig: Rig) -> None:
    members = Members(rig).up()
    members.stop()
    members.wipe(VICTIM)
    members.start(VICTIM)
    members.processes[VICTIM].wait_for_output("listening")
    damage_stopped(members, file="files/identity")
    members.up().wait_until_healthy()


def test_an_emptied_member_returns(rig: Rig) -> None:
    members = Members(rig).up()
    members.put_all("keys", 10, 100)
    empty(members.victim)
    members.processes[VICTIM].wait_for_output("this member is rebuilt")
    members.wait_until_healthy()
    members.check_writes()


@pytest.mark.gate
def test_emptied_members_stay_up_and_bootstrap_nothing(cluster: Cluster, rig: Rig) -> None:
    cluster.kv("put", "key", "value")
    for node in cluster.ids:
        empty(cluster.data(node))
    for node in cluster.ids:
        cluster.processes[node].wait_for_output("does not exit, because it cannot record that")
        # A failed probe would make Kubernetes restart the node.
        rig.run("curl", "-fsS", f"{cluster.url(node)}/livez")
        rig.run("curl", "-fsS", f"{cluster.url(node)}/readyz", code=22)
    cluster.kv("get", "key", "--timeout=2s", code=None, says="was deleted")
    cluster.kv("put", "key", "other", "--timeout=2s", code=5)
    cluster.check()


def test_a_start_does_not_exit_if_its_damaged_data_is_deleted_meanwhile(rig: Rig) -> None:
    members = Members(rig).up()
    members.stop(1, 2)
    damage_stopped(members)
    members.start(VICTIM)
    members.processes[VICTIM].wait_for_output("asks the other members")
    empty(members.victim)
    members.processes[VICTIM].wait_for_output("does not exit")
    members.up().wait_until_healthy()


def test_a_node_whose_files_were_deleted_from_their_folders_does_not_start_empty(rig: Rig) -> None:
    cluster = Cluster(rig, 1).up()
    cluster.kv("put", "key", "value")
    for path in [path for path in cluster.data(1).rglob("*") if path.is_file()]:
        path.unlink()
    cluster.processes.pop(1).wait(1)
    rig.run(*cluster.command(1), code=1, says="deleted while the node ran")
