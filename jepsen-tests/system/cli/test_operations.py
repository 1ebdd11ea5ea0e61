"""An operator's commands for leaders, sessions, snapshots and data folders."""

import pytest
from rig import Cluster, Rig, eventually, flags

from . import values


@pytest.mark.gate
def test_a_snapshot_becomes_a_new_cluster(rig: Rig, cluster: Cluster) -> None:
    written = values.write(cluster.kv)
    cluster.kv("snapshot", "save", "backup")
    cluster.kv("snapshot", "save", "backup", code=1)
    rig.run(rig.kv_server, "verify", "backup")

    restored = Cluster(rig, 1, name="restored")
    identity = flags({name: restored.settings(1)[name] for name in ("id", "members", "data")})
    rig.run(rig.kv_server, "restore", "backup", *identity)
    rig.run(rig.kv_server, "restore", "backup", *identity, code=1)
    restored.start()
    restored.kv("wait", "--ready")
    values.check(restored.kv, written)


def test_the_leader_moves(cluster: Cluster) -> None:
    old = cluster.leader()
    eventually("the leader moves", lambda: cluster.kv("leader", "move"))
    assert cluster.leader() != old


def test_unknown_members_and_sessions_are_not_found(rig: Rig, cluster: Cluster) -> None:
    cluster.kv("member", "remove", 99, code=3)
    cluster.kv("admin", "sessions")
    cluster.kv("admin", "sessions", "--close", rig.address(), code=3)


def test_a_folder_can_be_inspected_once_its_node_stops(rig: Rig, cluster: Cluster) -> None:
    values.write(cluster.kv)
    rig.run(rig.kv_server, "inspect", cluster.data(1), code=1)

    cluster.stop(1)
    rig.run(rig.kv_server, "inspect", cluster.data(1))
    assert "Nothing was changed" in rig.run(rig.kv_server, "recover", cluster.data(1), "--dry-run").stdout


def test_the_folder_of_another_node_is_refused(rig: Rig, cluster: Cluster) -> None:
    cluster.stop(1)
    cluster.node_options[2] = {"data": cluster.data(1), "listen": rig.address(), "http": None}
    rig.run(*cluster.command(2), code=7)
    rig.run(rig.kv_server, "inspect", cluster.data(1))


def test_a_failed_restore_on_a_new_volume_starts_no_empty_cluster(rig: Rig) -> None:
    new = Cluster(rig, 1)
    identity = flags({name: new.settings(1)[name] for name in ("id", "members", "data")})
    rig.run(rig.kv_server, "restore", "no-such-file", *identity, code=1)
    new.start()
    new.processes[1].wait_for_output("expects the data of a restore", 20)
    for command in (["get", "key"], ["put", "key", "value"], ["status", "--check"]):
        new.kv("--timeout=1s", *command, code=5, says="waiting for restored data")

    new.stop()
    rig.run(rig.kv_server, "set-aside", new.data(1))
    new.up().kv("get", "key", code=3)


def test_the_check_misses_a_voter_that_has_just_died(cluster: Cluster) -> None:
    eventually("a healthy cluster", lambda: cluster.kv("status", "--check"))
    cluster.kill(cluster.leader() % 3 + 1)
    assert cluster.kv("status", "--check", code=None).code in (4, 5)
