"""A volume that is not mounted looks like an empty folder. That is no order to serve old or empty data."""

import random
from functools import partial

import pytest
from rig import Cluster, Rig, eventually, flags

pytestmark = pytest.mark.gate


def refuses(cluster: Cluster, cause: str, *nodes: int) -> None:
    cluster.start(*nodes)
    for node in nodes:
        process = cluster.processes.pop(node)
        process.wait(7)
        assert cause in process.output()


def have_applied_the_same(cluster: Cluster) -> bool:
    applied = [view["applied"] for view in cluster.status().get("nodes", []) if "applied" in view]
    return len(applied) == len(cluster.ids) and len(set(applied)) == 1


def recover_node_2(rig: Rig, cluster: Cluster) -> None:
    cluster.kv("put", "key", "old")
    # A member that has missed the only write is blank, and gives way to the new cluster instead of refusing.
    eventually("all members have the write", partial(have_applied_the_same, cluster))
    cluster.stop()
    cluster.data(2).rename(rig.folder / "survivor")
    identity = flags({name: cluster.settings(2)[name] for name in ("id", "members", "data")})
    rig.run(rig.kv_server, "recover", "survivor", *identity)
    cluster.start(2)
    cluster.kv("put", "key", "new")


def test_an_unmounted_survivor_does_not_bring_the_old_cluster_back(rig: Rig, cluster: Cluster) -> None:
    recover_node_2(rig, cluster)
    for node in (1, 3):
        refuses(cluster, "a restore has replaced", node)

    cluster.wipe(2)
    cluster.start(2)
    cluster.processes[2].wait_for_output("no cluster yet")
    refuses(cluster, "check that its volume is mounted", 1, 3)


def test_nodes_that_wait_to_be_added_bootstrap_no_cluster_with_an_unmounted_survivor(rig: Rig, cluster: Cluster) -> None:
    recover_node_2(rig, cluster)
    rig.run(rig.kv_server, "set-aside", cluster.data(1))
    cluster.wipe(3)
    cluster.start(1, 3)
    for node in (1, 3):
        cluster.processes[node].wait_for_output("member add")

    cluster.kill()
    cluster.wipe(2)
    cluster.start()
    cluster.processes[1].wait_for_output("node 3 at .* is empty, but has met cluster")


def test_a_blank_cluster_gives_way_when_the_survivor_has_its_volume_again(rig: Rig, cluster: Cluster) -> None:
    recover_node_2(rig, cluster)
    cluster.stop(2)
    cluster.data(2).rename(rig.folder / "volume")
    cluster.wipe(1, 3)
    cluster.up()

    cluster.wipe(2)
    (rig.folder / "volume").replace(cluster.data(2))
    cluster.start(2)
    for node in cluster.ids:
        eventually(f"node {node} has the key", partial(has_new_value, cluster, node))


def has_new_value(cluster: Cluster, node: int) -> bool:
    return cluster.kv("get", "key", f"--endpoints={cluster.addresses[node]}").stdout.strip() == "new"


def test_a_node_that_knows_of_its_loss_bootstraps_only_on_an_order(rig: Rig, cluster: Cluster) -> None:
    cluster.kv("put", "key", "precious")
    cluster.wipe(3)
    cluster.start(3)
    cluster.processes[3].wait_for_output("this node's data is lost")
    cluster.kill()
    cluster.wipe(1, 2)
    cluster.start()
    cluster.processes[1].wait_for_output("node 3 at .* is empty, but has met cluster")

    cluster.stop(3)
    rig.run(rig.kv_server, "set-aside", cluster.data(3))
    cluster.up().kv("get", "key", code=3)


def boot_without_volume(cluster: Cluster) -> None:
    cluster.stop(3)
    cluster.data(3).rename(cluster.rig.folder / "volume")
    cluster.start(3)


def mount_volume(cluster: Cluster) -> None:
    cluster.wipe(3)
    (cluster.rig.folder / "volume").rename(cluster.data(3))


def is_whole(cluster: Cluster) -> None:
    eventually("a healthy cluster", lambda: cluster.kv("status", "--check", "--timeout=2s"))
    eventually("node 3 has the key", partial(has_new_value, cluster, 3))


def test_a_member_that_has_replaced_itself_rejoins_when_its_volume_returns(rig: Rig) -> None:
    cluster = Cluster(rig, options={"replace-lost": "true"}).up()
    boot_without_volume(cluster)
    cluster.processes[3].wait_for_output("this member is rebuilt")
    cluster.kv("put", "key", "new")
    mount_volume(cluster)

    cluster.node_options[3] = {"replace-lost": None}
    refusal = rig.run(*cluster.command(3), code=7, matches="was replaced by node .* kv-server set-aside")
    assert not refusal.says("recover")

    cluster.node_options[3] = {}
    cluster.start(3)
    cluster.processes[3].wait_for_output("this member is rebuilt")
    is_whole(cluster)
    assert (cluster.data(3) / "set-aside-1/files/identity").exists()


def test_a_volume_that_returns_during_the_replacement_calls_it_off(rig: Rig) -> None:
    cluster = Cluster(rig, options={"replace-lost": "true", "enable-faults": "true"}).up()
    cluster.kv("put", "key", "new")
    # The result must be the same if the new node gets its vote first. Values and distance make that unlikely.
    for number in range(8):
        cluster.kv("put", f"large/{number}", "-", stdin=random.randbytes(500_000))
    cluster.kv("fault", "delay", "200ms", "3")
    boot_without_volume(cluster)
    cluster.processes[3].wait_for_output("was founded")
    mount_volume(cluster)
    cluster.start(3)
    cluster.kv("fault", "heal", code=None)
    is_whole(cluster)
    eventually("no learner is left", lambda: not cluster.kv("status").says("has no vote yet"))
