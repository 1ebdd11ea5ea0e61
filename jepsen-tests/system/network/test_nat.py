"""NAT entries that outlive the address behind them, and flows that a middlebox stops forwarding."""

import re

import pytest
from rig import Rig, eventually, namespaces

from .clients import RunningClients
from .machines import NAMESPACES, PORT, RECOVERY_SECONDS, RoutedCluster, filter_forwarded, translate

pytestmark = [NAMESPACES, pytest.mark.gate]


class PublishedCluster(RoutedCluster):
    """Containers that know each other by name. Clients reach only the ports that the router publishes."""

    def __init__(self, rig: Rig, is_encrypted: bool) -> None:
        super().__init__(rig, key_file=rig.keygen() if is_encrypted else None)
        self.addresses = {node: f"node{node}:{PORT}" for node in self.ids}
        self._published = {node: f"{self.client.router}:{PORT + node}" for node in self.ids}
        self.client.ip("route delete 198.18.0.0/15")
        namespaces.add_hosts(rig, {})
        self.publish()

    def publish(self) -> None:
        """Points the names and the published ports at the machines' current addresses."""
        with (self.rig.folder / "hosts").open("w") as hosts:
            hosts.writelines(f"{machine.address} node{node}\n" for node, machine in self.machines.items())
        translate(self.rig, {self._published[node]: self.inner_address(node) for node in self.ids})

    def variables(self) -> dict[str, object]:
        return super().variables() | {"KV_ENDPOINTS": ",".join(self._published.values())}

    def wait_until_ready(self) -> None:
        # Only the router reaches the members by their names.
        self.rig.run(self.rig.kv_client, "wait", "--ready", env=super().variables())


@pytest.mark.parametrize("is_encrypted", [False, True], ids=["insecure", "encrypted"])
def test_running_clients_follow_recreated_containers_behind_published_ports(rig: Rig, is_encrypted: bool) -> None:
    cluster = PublishedCluster(rig, is_encrypted).up()
    clients = RunningClients(rig, cluster.variables() | {"KV_TIMEOUT": "3s"}, cluster.client.enter)
    cluster.kv("put", "greeting", "before")
    clients.wait_for("before")

    # A failed request has tried every node, so each published port has an entry that is about to go stale.
    failures = clients.python.output().count("failed")
    cluster.stop()
    eventually("a failed request", lambda: clients.python.output().count("failed") > failures)
    for machine in cluster.machines.values():
        machine.renumber()
    cluster.publish()
    cluster.up()

    rig.say("the nodes are back")
    cluster.kv("put", "greeting", "afterwards")
    clients.wait_for("afterwards", RECOVERY_SECONDS)
    rig.say("both clients are served")


def test_open_calls_survive_a_dropped_flow_and_run_once(rig: Rig) -> None:
    cluster = RoutedCluster(rig, 1, key_file=rig.keygen())
    filter_forwarded(rig, "ct mark set 1")
    cluster.up()
    clients = RunningClients(rig, cluster.variables(), cluster.client.enter)
    cluster.kv("put", "greeting", "before")
    clients.wait_for("before")

    # Only flows that begin after this have no mark.
    filter_forwarded(rig, "ct mark 1 drop")
    rig.say("the flows are dropped")
    cluster.kv("put", "greeting", "afterwards")
    clients.wait_for("afterwards", RECOVERY_SECONDS)
    rig.say("both clients are served")

    output = clients.python.output()
    counts = [int(count) for count in re.findall(r"^served (\d+) ", output, re.MULTILINE)]
    assert "failed" not in output
    assert counts == list(range(1, len(counts) + 1))


def test_a_member_behind_a_virtual_address_comes_back_and_obeys_faults(rig: Rig) -> None:
    def route_virtual_addresses() -> None:
        translate(rig, {cluster.addresses[node]: cluster.inner_address(node) for node in cluster.ids})

    def is_served() -> bool:
        cluster.kv("status", "--check", "--timeout=1s")
        return cluster.kv("get", "greeting", *only_member).stdout.strip() == greeting

    cluster = RoutedCluster(rig, options={"enable-faults": "true"}, key_file=rig.keygen())
    cluster.addresses = {node: f"198.19.0.{node}:{PORT}" for node in cluster.ids}
    route_virtual_addresses()
    cluster.up()
    member = min(set(cluster.ids) - {cluster.leader()})
    only_member = [f"--endpoints={cluster.addresses[member]}", "--timeout=2s"]

    # The others keep sending to the member, and so keep their NAT entries with its old address.
    cluster.kill(member)
    greeting = "recreated"
    cluster.kv("put", "greeting", greeting)
    cluster.machines[member].renumber()
    route_virtual_addresses()
    cluster.start(member)
    rig.say("the member is recreated")
    eventually("the member serves", is_served, RECOVERY_SECONDS)
    rig.say("the member serves")

    cluster.kv("fault", "isolate", member)
    greeting = "isolated"
    cluster.kv("put", "greeting", greeting)
    # This lasts long enough for the nodes to try their other paths.
    cluster.kv("get", "greeting", only_member[0], "--timeout=5s", "--output=json", code=5, says="no_quorum")
    applied = {view["id"]: view["applied"] for view in cluster.status()["nodes"]}
    assert applied[member] < max(applied.values())

    cluster.kv("fault", "heal")
    rig.say("the fault is healed")
    eventually("the member serves again", is_served, RECOVERY_SECONDS)
    rig.say("the member serves")
