"""The procedures that installers have for a disaster of etcd, with etcd's tools."""

from __future__ import annotations

import shutil
import time

import pytest
from rig import Rig, eventually, tools

from .installation import Installation
from .programs import READY, request


@pytest.fixture
def members(rig: Rig) -> Installation:
    """Three of our members with one key."""
    members = Installation(rig).up()
    members.wait_for_voters(3)
    members.ctl("put", "key", "saved")
    for node in members.ids:
        assert members.value("key", node) == "saved"
    return members


def restore(members: Installation, node: int, *options: str) -> None:
    """Restores into another folder, and moves `member/` into place."""
    rig = members.rig
    rig.run(tools.etcdutl(), "snapshot", "restore", "backup", "--data-dir=restored", *options)
    shutil.rmtree(members.data(node) / "member")
    (rig.folder / "restored/member").rename(members.data(node) / "member")
    (rig.folder / "restored").rmdir()


def identity(members: Installation, node: int, *listed: int) -> list[str]:
    cluster = ",".join(f"etcd{it}={members.peer_url(it)}" for it in listed)
    return [
        f"--name=etcd{node}",
        f"--initial-cluster={cluster}",
        f"--initial-advertise-peer-urls={members.peer_url(node)}",
    ]


def test_a_survivor_is_saved_restored_and_grows_again(members: Installation) -> None:
    """The procedure of kubespray."""
    members.wipe(2, 3)
    eventually("no quorum", lambda: members.attempt("get", "key").code != 0)
    members.ctl("snapshot", "save", "backup")
    members.stop()
    restore(members, 1, *identity(members, 1, 1))

    members.start(1)
    members.wait_until_ready()
    members.wait_for_voters(1)
    members.add_again(2, asked=1)
    members.add_again(3, asked=1)
    members.wait_for_voters(3)
    assert members.value("key", 3) == "saved"


def test_a_snapshot_without_a_quorum_needs_the_same_rights(members: Installation) -> None:
    for command in ("user add root:secret", "user add other:word", "auth enable"):
        members.ctl(*command.split())
    for key in ("one", "two"):
        members.ctl("put", key, "value", "--user=root:secret")
    members.kill()
    members.start(1)
    members.processes[1].wait_for_output("Start the other members")

    assert members.attempt("snapshot", "save", "backup").says("user name is empty")
    assert members.attempt("snapshot", "save", "backup", "--user=root:wrong").code != 0
    assert members.attempt("snapshot", "save", "backup", "--user=other:word").says("permission denied")
    members.ctl("snapshot", "save", "backup", "--user=root:secret")


@pytest.mark.gate
def test_all_members_are_restored_from_one_backup_twice(members: Installation) -> None:
    """The procedure of kubeasz, Kamaji and RKE."""
    members.ctl("snapshot", "save", "backup")
    for _ in range(2):
        members.ctl("put", "key", "mistake")
        members.stop()
        for node in members.ids:
            restore(members, node, *identity(members, node, *members.ids))
        members.up().wait_for_voters(3)
        assert [members.value("key", node) for node in members.ids] == ["saved"] * 3

    members.ctl("put", "key", "later")
    members.stop()
    assert members.up().value("key") == "later"


def test_a_restored_member_holds_clients_back_until_it_has_a_majority(members: Installation) -> None:
    members.ctl("snapshot", "save", "backup")
    members.stop()
    for node in members.ids:
        restore(members, node, *identity(members, node, *members.ids))
    members.start(1)
    members.processes[1].wait_for_output("holds clients back")
    assert members.attempt("put", "key", "on one disk").code != 0
    assert members.attempt("endpoint", "health").code != 0
    request(members.rig, f"{members.url(1)}/health", code=22)
    assert READY not in members.processes[1].output()

    members.start(2)
    members.wait_until_ready()
    assert members.value("key") == "saved"


def test_leases_do_not_run_down_while_clients_are_held_back(members: Installation) -> None:
    lease = members.ctl("lease", "grant", 600).stdout.split()[1]
    members.ctl("snapshot", "save", "backup")
    members.stop()
    for node in members.ids:
        restore(members, node, *identity(members, node, *members.ids))
    members.start(1)
    members.processes[1].wait_for_output("holds clients back")
    assert members.attempt("get", "key").code != 0

    released = time.monotonic()
    members.start(2)
    left = eventually("the lease", lambda: members.ctl("lease", "timetolive", lease, "--write-out=json")).json()["ttl"]
    assert 600 - left <= time.monotonic() - released + 1


def test_former_members_remember_a_forced_one_while_it_restarts(members: Installation) -> None:
    members.kill()
    members.own[1]["force-new-cluster"] = "true"
    members.start(1)
    members.wait_until_ready()
    members.ctl("put", "key", "later")
    for node in (2, 3):
        members.rig.run(*members.command(node), code=7, says="a restore has replaced")
    members.stop()
    for node in (2, 3):
        members.rig.run(*members.command(node), code=7, says="a restore has replaced")


def test_a_forced_member_goes_on_alone_and_the_flag_can_stay(members: Installation) -> None:
    """The procedure of kops."""
    members.kill()
    members.wipe(2, 3)
    members.own[1]["force-new-cluster"] = "true"
    members.start(1)
    members.wait_until_ready()
    members.wait_for_voters(1)
    members.add_again(2, asked=1)
    members.add_again(3, asked=1)
    members.wait_for_voters(3)
    assert members.value("key", 3) == "saved"

    # After a power cut, the member with the flag is up first.
    members.kill()
    members.start(1)
    members.processes[1].wait_for_output("Start the other members")
    assert members.attempt("put", "key", "alone").code != 0
    members.up().wait_for_voters(3)


def test_a_member_is_not_forced_beside_a_survivor_with_newer_writes(rig: Rig) -> None:
    members = Installation(rig, 5).up()
    members.wait_for_voters(5)
    members.stop(1)
    eventually("a write", lambda: members.attempt("put", "key", "newer", node=2).code == 0)
    # A surviving leader would pass the write on.
    survivor = 3 if members.leader() == 2 else 2
    assert members.value("key", survivor) == "newer"
    members.kill(*(node for node in members.processes if node != survivor))

    members.own[1]["force-new-cluster"] = "true"
    members.start(1)
    members.processes[1].wait_for_output(f"the member at {members.addresses[survivor]} has newer writes")
    assert members.attempt("get", "key").code != 0


def test_members_that_were_added_keep_their_data_without_the_member_folder(members: Installation) -> None:
    members.stop()
    for node in members.ids:
        members.own[node]["initial-cluster-state"] = "existing"
        shutil.rmtree(members.data(node) / "member")
    assert members.up().value("key") == "saved"


@pytest.mark.parametrize("is_damaged", [False, True])
def test_members_without_the_member_folder_join_a_forced_one(members: Installation, is_damaged: bool) -> None:
    members.kill()
    members.own[1]["force-new-cluster"] = "true"
    members.start(1)
    members.wait_until_ready()
    if is_damaged:
        for file in members.data(3).glob("JOURNAL.*"):
            file.unlink()
    for node in (2, 3):
        shutil.rmtree(members.data(node) / "member")
        members.add_again(node, asked=1)
    members.wait_for_voters(3)
    members.processes[3].wait_for_output("the data is damaged" if is_damaged else "another cluster has replaced")


def test_a_forced_member_of_a_cluster_that_serves_removes_nobody(members: Installation) -> None:
    members.stop(1)
    members.own[1]["force-new-cluster"] = "true"
    members.up().processes[1].wait_for_output("has removed no member")
    members.wait_for_voters(3)


def test_scripts_find_the_folders_of_a_member_that_has_joined(members: Installation) -> None:
    assert all((members.data(1) / "member" / name).is_dir() for name in ("snap", "wal"))
