"""A restored or recovered member meets its former cluster (kv-server/design/recovery.md, "Diverged clusters")."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from rig import Cluster, Process, Rig, eventually

LEASE = {"ID": 77}


def call(cluster: Cluster, method: str, request: object) -> None:
    cluster.rig.run("curl", "-fsS", "--json", json.dumps(request), f"{cluster.url(1)}/v3/{method}")


def meet_trial(cluster: Cluster, change: Callable[[], None], programs: Path, pause_seconds: int = 0) -> Process:
    """Restores member 3 alone from a snapshot before `change`, and gives it a write while the others are paused."""
    rig = cluster.rig
    call(cluster, "auth/role/add", {"name": "old"})
    call(cluster, "lease/grant", {**LEASE, "TTL": 600})
    cluster.kv("put", "key", "value")
    cluster.kv("snapshot", "save", "snapshot")
    change()
    cluster.wipe(3)
    cluster.wait_until_ready()

    alone = ["--id=3", f"--members=3={cluster.addresses[3]}", "--data", cluster.data(3)]
    there = f"--endpoints={cluster.addresses[3]}"
    rig.run(programs / "kv-server", "restore", "snapshot", *alone)
    with cluster.paused(1, 2):
        trial = rig.start("trial", programs / "kv-server", "run", *alone)
        cluster.kv("put", "probe", "value", there)
        if pause_seconds:
            cluster.kv("bench", "--gets", "--keys=1", "--clients=1", "--rate=1", f"--seconds={pause_seconds}", there)
    return trial


@pytest.mark.parametrize(
    ("method", "body", "pause_seconds"),
    [
        pytest.param("auth/role/delete", {"role": "old"}, 0, marks=pytest.mark.gate),
        ("auth/role/delete", {"role": "old"}, 7),
        ("lease/revoke", LEASE, 0),
        ("lease/grant", {"TTL": 600}, 0),
    ],
)
def test_a_quorum_outlasts_a_restore_that_lacks_a_change(
    cluster: Cluster, rig: Rig, method: str, body: object, pause_seconds: int
) -> None:
    trial = meet_trial(cluster, lambda: call(cluster, method, body), rig.programs, pause_seconds)
    trial.wait(7)
    extent = r"\d+ keys? at revision \d+, last written at \d{4}-"
    trial.wait_for_output(f"This node has {extent}.*; 127.* has {extent}.*kv-server recover")
    trial.wait_for_output("also lacks changes of users, roles or leases")
    rig.run(*cluster.command(3), code=7, matches=f"This node has {extent}")
    cluster.wait_until_ready()


def test_a_quorum_yields_if_it_has_only_renewed_a_lease(cluster: Cluster, rig: Rig) -> None:
    trial = meet_trial(cluster, lambda: call(cluster, "lease/keepalive", LEASE), rig.programs)
    for node in (1, 2):
        cluster.processes.pop(node).wait(7)
    trial.check()


@pytest.mark.release
@pytest.mark.parametrize("earlier", [[1], [1, 2], [3]])
def test_all_choose_the_same_survivor_beside_the_latest_release(rig: Rig, released: Path, earlier: list[int]) -> None:
    cluster = Cluster(rig, options={"format-level-max": 10}).up()
    cluster.programs = released
    for node in {1, 2}.intersection(earlier):
        cluster.stop(node)
        cluster.up()
    programs = released if 3 in earlier else rig.programs
    trial = meet_trial(cluster, lambda: call(cluster, "auth/role/delete", {"role": "old"}), programs)
    trial.wait(7)
    cluster.wait_until_ready()


def test_an_old_majority_does_not_replace_the_recovered_member(rig: Rig) -> None:
    rig.run(rig.kv_server, "keygen", "--out=backup.key")
    (rig.folder / "backups").mkdir()
    options = {"replace-lost": "true", "backup-to": rig.folder / "backups", "backup-key-file": "backup.key"}
    cluster = Cluster(rig, options=options).up()

    def back_up(key: str) -> None:
        revision = cluster.kv("put", key, "value", "--output=json").json()["rev"]
        eventually(f"a backup of {key}", lambda: (cluster.status()["backup"]["rev"] or 0) >= revision)

    back_up("old")
    cluster.kill()
    data = cluster.data(1)
    rig.run(rig.kv_server, "set-aside", data)
    members = f"--members={cluster.settings(1)['members']}"
    rig.run(rig.kv_server, "recover", data / "set-aside-1", "--id=1", members, "--data", data)
    cluster.start(1)
    back_up("new")

    cluster.wipe(1)
    cluster.start()
    cluster.processes[1].wait_for_output("does not take its old place: .* has backups of cluster")
    cluster.kv("status", "--check", "--timeout=2s", code=4)

    successor = cluster.processes[1].wait_for_output("backups of cluster ([0-9a-f]+)")[1]
    shutil.rmtree(rig.folder / "backups" / successor)
    cluster.processes[1].wait_for_output("this member is rebuilt")


def test_old_volumes_give_way_to_a_restored_member_without_a_quorum(rig: Rig, cluster: Cluster) -> None:
    cluster.kv("put", "key", "old")
    cluster.kv("snapshot", "save", "snapshot")
    cluster.stop()
    for node in cluster.ids:
        cluster.data(node).rename(rig.folder / f"volume{node}")
        member = [f"--id={node}", f"--members={cluster.settings(node)['members']}", "--data", cluster.data(node)]
        rig.run(rig.kv_server, "restore", "snapshot", *member)
    cluster.up().kv("put", "key", "new")
    cluster.stop()

    cluster.wipe(2, 3)
    cluster.start(1)
    cluster.processes[1].wait_for_output("no leader")
    for node in (2, 3):
        (rig.folder / f"volume{node}").rename(cluster.data(node))
    cluster.start(2, 3)
    # The other one then has no quorum, whether it has stopped yet or not.
    eventually("an old member stops", lambda: any(cluster.processes[node].poll() == 7 for node in (2, 3)))
    old = [cluster.processes.pop(node) for node in (2, 3)]
    assert any("a restore has replaced" in process.output() for process in old)
