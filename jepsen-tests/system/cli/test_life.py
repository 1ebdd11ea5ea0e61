"""Restores, lost folders and copies end in one cluster or in a refusal, and the printed commands lead out of it."""

import shlex
import shutil

import pytest
from rig import Cluster, Process, Rig, eventually, flags


def restore(cluster: Cluster, node: int, file: str) -> str:
    identity = flags({name: cluster.settings(node)[name] for name in ("id", "members", "data")})
    return cluster.rig.run(cluster.rig.kv_server, "restore", file, *identity).output


def type_advice(rig: Rig, process: Process, words: str) -> None:
    # A refusal is one line, so its first command stands in backticks.
    printed = process.wait_for_output(rf"(?::\s+|run `(?=kv-server set-aside /))(kv-[^\n`]*{words}[^\n`]*)[\n`]")
    program, *arguments = shlex.split(printed.group(1))
    eventually("the printed command works", lambda: rig.run(rig.programs / program, *arguments))


def refusal(cluster: Cluster, node: int, cause: str) -> Process:
    process = cluster.processes.pop(node)
    process.wait(7)
    assert cause in process.output()
    return process


def is_one_cluster(cluster: Cluster, value: str) -> None:
    def all_vote() -> bool:
        views = cluster.status().get("nodes", [])
        voting = [view for view in views if view.get("ready") and view["role"] in ("leader", "follower")]
        return len(voting) == len(cluster.ids) and len({view["cluster"] for view in voting}) == 1

    eventually("all members vote in one cluster", all_vote)
    for address in cluster.addresses.values():
        cluster.kv("get", "key", f"--endpoints={address}", says=value)


def grown(rig: Rig) -> Cluster:
    """Returns a cluster whose first member lists only itself. `alone` is a copy of its folder from before it grew."""
    cluster = Cluster(rig)
    cluster.node_options = {1: {"members": f"1={cluster.addresses[1]}"}, 2: {"join": "true"}, 3: {"join": "true"}}
    cluster.start(1)
    cluster.kv("put", "key", "old")
    cluster.stop(1)
    shutil.copytree(cluster.data(1), rig.folder / "alone")

    cluster.start()
    for node in (2, 3):
        type_advice(rig, cluster.processes[node], "member add")
    cluster.kv("put", "key", "precious")
    is_one_cluster(cluster, "precious")
    return cluster


@pytest.mark.gate
def test_members_restored_from_one_snapshot_become_one_cluster(rig: Rig, cluster: Cluster) -> None:
    cluster.kv("put", "key", "saved")
    cluster.kv("snapshot", "save", "backup")
    cluster.wipe()
    for node in cluster.ids:
        assert "kv-client" not in restore(cluster, node, "backup"), "no command is needed"

    cluster.start(3)
    cluster.processes[3].wait_for_output("not served yet: node 1 at .* does not answer")
    cluster.kv("status", "--check", code=5, says="not served yet")
    cluster.start(2, 1)
    is_one_cluster(cluster, "saved")

    cluster.stop(3)
    rig.run(rig.kv_server, "inspect", cluster.data(3), says="restored from revision 2 of cluster")


@pytest.mark.gate
def test_members_that_start_empty_beside_a_restored_one_log_their_command(rig: Rig, cluster: Cluster) -> None:
    cluster.kv("put", "key", "saved")
    cluster.kv("snapshot", "save", "backup")
    cluster.wipe()
    assert "logs the command" in restore(cluster, 2, "backup")

    cluster.start()
    for node in (1, 3):
        type_advice(rig, cluster.processes[node], "member add")
    is_one_cluster(cluster, "saved")


def test_another_state_is_refused_by_name(rig: Rig, cluster: Cluster) -> None:
    for value in ("first", "second"):
        cluster.kv("put", "key", value)
        cluster.kv("snapshot", "save", value)
    cluster.wipe()
    for node, file in ((1, "first"), (2, "first"), (3, "second")):
        restore(cluster, node, file)
    cluster.start(1, 2)
    cluster.kv("get", "key", says="first")
    eventually("it misses node 3", lambda: cluster.kv("status", "--check", code=4, says="2 of its 3 listed members"))

    cluster.start(3)
    type_advice(rig, refusal(cluster, 3, "this node from revision 3 of cluster"), "set-aside")
    restore(cluster, 3, "first")
    cluster.start(3)
    is_one_cluster(cluster, "first")


@pytest.mark.gate
def test_a_mistaken_founder_rejoins_by_itself_unless_it_has_writes(rig: Rig) -> None:
    cluster = grown(rig)
    cluster.wipe(1)
    with cluster.paused(2, 3):
        cluster.start(1)
        cluster.kv("get", "key", f"--endpoints={cluster.addresses[1]}", code=3)
    cluster.processes[1].wait_for_output("is rebuilt: it votes")
    is_one_cluster(cluster, "precious")

    cluster.wipe(1)
    with cluster.paused(2, 3):
        cluster.start(1)
        cluster.kv("put", "key", "mistake", f"--endpoints={cluster.addresses[1]}")
    refusal(cluster, 1, "has served a second cluster")
    with cluster.paused(2, 3):
        cluster.start(1)
        type_advice(rig, refusal(cluster, 1, "has served a second cluster"), "set-aside")
        cluster.start(1)
        cluster.processes[1].wait_for_output("this node is empty and belongs to cluster")
    is_one_cluster(cluster, "precious")

    salvage = Cluster(rig, 1, name="salvage")
    identity = flags({name: salvage.settings(1)[name] for name in ("id", "members", "data")})
    rig.run(rig.kv_server, "recover", cluster.data(1) / "set-aside-1", *identity)
    salvage.up().kv("get", "key", says="mistake")


@pytest.mark.parametrize("was_replaced", [False, True])
def test_a_copy_from_before_the_cluster_grew_stops(rig: Rig, was_replaced: bool) -> None:
    cluster = grown(rig)
    if was_replaced:
        cluster.wipe(1)
        cluster.start(1)
        is_one_cluster(cluster, "precious")
    cluster.wipe(1)
    shutil.copytree(rig.folder / "alone", cluster.data(1))
    with cluster.paused(2, 3):
        cluster.start(1)
        cluster.kv("put", "key", "fork", f"--endpoints={cluster.addresses[1]}")
    type_advice(rig, refusal(cluster, 1, "older copy that has served apart"), "set-aside")
    cluster.start(1)
    is_one_cluster(cluster, "precious")


def test_leftovers_do_not_stop_a_recovered_cluster(rig: Rig, cluster: Cluster) -> None:
    cluster.kv("put", "key", "kept")
    is_one_cluster(cluster, "kept")
    cluster.stop()
    cluster.data(2).rename(rig.folder / "survivor")
    identity = flags({name: cluster.settings(2)[name] for name in ("id", "members", "data")})
    rig.run(rig.kv_server, "recover", "survivor", *identity)
    cluster.start(2)
    cluster.kv("get", "key", says="kept")

    cluster.start(1, 3)
    for process in [refusal(cluster, node, "a restore has replaced") for node in (1, 3)]:
        type_advice(rig, process, "set-aside")
    for node in (1, 3):
        cluster.start(node)
        type_advice(rig, cluster.processes[node], "member add")
    is_one_cluster(cluster, "kept")


def test_a_clone_does_not_run_beside_its_original(rig: Rig, cluster: Cluster) -> None:
    cluster.stop(3)
    shutil.copytree(cluster.data(3), rig.folder / "clone")
    cluster.up()
    cluster.node_options[3] = {"data": "clone", "listen": rig.address(), "http": None}
    rig.run(*cluster.command(3), code=7, says=f"a copy of the folder of the member that runs at {cluster.addresses[3]}")
    cluster.wait_until_ready()


def test_a_lost_member_is_replaced_as_it_says(rig: Rig, cluster: Cluster) -> None:
    cluster.kv("put", "key", "kept")
    cluster.wipe(2)
    cluster.start(2)
    type_advice(rig, cluster.processes[2], "member replace")
    is_one_cluster(cluster, "kept")
