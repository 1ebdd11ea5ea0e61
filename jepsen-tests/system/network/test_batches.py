"""A network card that accepts batches of datagrams (GSO) and loses them.

A batch crosses a veth link as one packet above the MTU, so the router can count and drop batches by their length.
"""

import random

import pytest
from rig import Rig, scaled

from .machines import CLIENT, NAMESPACES, RECOVERY_SECONDS, RoutedCluster, filter_forwarded

pytestmark = NAMESPACES

BATCHES = "meta l4proto udp meta length > 1500"
BATCHES_OF_NODES = f'iifname != "wire{CLIENT}" {BATCHES}'
SIZES = (20_000, 100_000, 1_000_000)


def counted_packets(rig: Rig) -> int:
    listed = rig.run("nft", "--json", "list table forwarded").json()["nftables"]
    (rule,) = [it["rule"] for it in listed if "rule" in it]
    return sum(it["counter"]["packets"] for it in rule["expr"] if "counter" in it)


def put_and_get_large_values(cluster: RoutedCluster) -> None:
    timeout = f"--timeout={scaled(RECOVERY_SECONDS):.0f}s"
    file = cluster.rig.folder / "value"
    for size in SIZES:
        value = random.randbytes(size // 2).hex()
        file.write_text(value)
        cluster.rig.say(f"writing {size} bytes")
        cluster.kv("put", "large", f"@{file}", timeout)
        cluster.rig.say("committed")
        is_intact = cluster.kv("get", "large", timeout).stdout.strip() == value
        assert is_intact


def terms(cluster: RoutedCluster) -> set[int]:
    return {view["term"] for view in cluster.status()["nodes"]}


# Not in the gate: a busy machine can cause an election too.
@pytest.mark.parametrize("dropped", [BATCHES_OF_NODES, BATCHES], ids=["nodes", "nodes_and_client"])
def test_large_values_commit_without_an_election(rig: Rig, dropped: str) -> None:
    cluster = RoutedCluster(rig)
    filter_forwarded(rig, f"{dropped} counter drop")
    cluster.up()
    before = terms(cluster)

    put_and_get_large_values(cluster)

    assert counted_packets(rig) > 0, "no batch was sent, so the scenario shows nothing"
    assert terms(cluster) == before


@pytest.mark.gate
def test_a_node_without_batching_sends_no_batch(rig: Rig) -> None:
    cluster = RoutedCluster(rig, options={"no-udp-batching": "true"})
    filter_forwarded(rig, f"{BATCHES_OF_NODES} counter")
    cluster.up()

    put_and_get_large_values(cluster)

    assert counted_packets(rig) == 0
