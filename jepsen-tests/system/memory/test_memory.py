"""Whatever nodes have accepted, they can restart with, send to a member and delete, in the same memory."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack

import pytest
from rig import Rig, eventually

from .confined import Confined
from .loads import FULL, PREFIX, Loads

pytestmark = [pytest.mark.timeout(1800), pytest.mark.parametrize("mebibytes", [256, 512])]

NOT_COMMITTED = 7
KINDS: dict[str, Callable[[Loads], None]] = {
    "short_keys": lambda loads: loads.keys(20, 6),
    "long_keys": lambda loads: loads.keys(3000, 6),
    "values": lambda loads: loads.keys(200, 1500),
    "leased_keys": Loads.leased_keys,
}


def loads_at(cluster: Confined, node: int) -> Loads:
    return Loads(cluster.http[node], cluster.addresses[node])


def follower(cluster: Confined) -> int:
    return cluster.leader() % 3 + 1


def wait_for_keys(cluster: Confined, count: int, step: str) -> None:
    def has_keys() -> bool:
        cluster.check()
        counts = (loads_at(cluster, node).count() for node in cluster.ids)
        return all(found == count for found in counts)

    eventually(f"all nodes have {count} keys", has_keys, 300, pause_max=2)
    cluster.report(step)


def has_equal_keys(cluster: Confined) -> bool:
    charges = [view.get("counters", {}).get("charged_keys_bytes") for view in cluster.status().get("nodes", [])]
    return len(charges) == len(cluster.ids) and all(charge and charge == charges[0] for charge in charges)


def live_through_everything(cluster: Confined, count: int) -> None:
    """Restarts a full cluster in both ways, replaces a member, deletes all keys, and writes again."""
    cluster.kill()
    cluster.start()
    wait_for_keys(cluster, count, "killed and started")
    cluster.stop()
    cluster.start()
    wait_for_keys(cluster, count, "stopped and started")

    lost = follower(cluster)
    cluster.wipe(lost)
    cluster.node_options[lost] = {"replace-lost": "true"}
    cluster.start(lost)
    wait_for_keys(cluster, count, "replaced a member")

    eventually("the delete", lambda: cluster.kv("delete", "--prefix", PREFIX))
    wait_for_keys(cluster, 0, "deleted")
    loads = loads_at(cluster, cluster.leader())
    loads.keys(200, 6)
    assert loads.key_count > 100_000
    wait_for_keys(cluster, loads.key_count, f"filled again with {loads.key_count} keys")


@pytest.mark.parametrize("kind", KINDS)
def test_keys(rig: Rig, mebibytes: int, kind: str) -> None:
    cluster = Confined(rig, mebibytes).up()
    leader = cluster.leader()
    loads = loads_at(cluster, leader)
    KINDS[kind](loads)
    cluster.report(f"full with {loads.key_count} keys")

    cluster.kv("put", "new", "key", code=NOT_COMMITTED, says=FULL)
    cluster.processes[leader].wait_for_output("the memory for keys is (almost )?full")
    live_through_everything(cluster, loads.key_count)


def test_everything_at_once(rig: Rig, mebibytes: int) -> None:
    cluster = Confined(rig, mebibytes).with_backups().up()
    loads = loads_at(cluster, cluster.leader())
    other = follower(cluster)
    with ExitStack() as held:
        # This node cannot refuse the keys, so it must take its memory back from the watches.
        cluster.report(f"{loads_at(cluster, other).watches(held)} watches")
        loads.keys(200, 6)
        # The remaining watches may still fill its HTTP port, which then refuses new connections.
        eventually("all nodes are charged for the same keys", lambda: has_equal_keys(cluster), 300, pause_max=2)
        cluster.report("keys and watches")
    wait_for_keys(cluster, loads.key_count, f"{loads.key_count} keys")

    cluster.kill(other)
    cluster.report(f"{loads.leases()} leases")
    loads.versions(mebibytes * 1000, 200, 1200)
    cluster.report("versions")
    cluster.report(f"{loads.sessions()} sessions")

    # The log has moved on too far, so the node gets a snapshot while it has a full index.
    with ExitStack() as held:
        loads.unread_lists(held)
        cluster.start(other)
        wait_for_keys(cluster, loads.key_count, "unread lists, and a member that has caught up")
    eventually("verified backups", lambda: cluster.status().get("backup", {}).get("problems") == [], 300, pause_max=2)
    cluster.report("verified backups")
    live_through_everything(cluster, loads.key_count)
