"""Machines around a router, and a cluster on them. Needs the marker `NAMESPACES`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
from rig import Cluster, Ended, Rig, namespaces, tools

NAMESPACES = pytest.mark.namespaces(tools=[tools.nft])
# Number of the machine for clients. Node N runs on machine N.
CLIENT = 9
PORT = 7301
# Time limit for service to resume once the network has changed.
RECOVERY_SECONDS = 10


class Machine:
    """A network namespace with the subnet 198.18.N.0/24. Its router is the scenario's own namespace."""

    def __init__(self, rig: Rig, number: int) -> None:
        assert namespaces.is_inside()
        self.rig = rig
        self.number = number
        self.router = f"198.18.{number}.254"
        # Prefix of a command that runs on this machine.
        self.enter = ["nsenter", f"--net=/run/netns/m{number}"]
        self._host = 0

        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        for words in (
            f"netns add m{number}",
            f"link add wire{number} up type veth peer name eth0 netns m{number}",
            f"address add {self.router}/24 dev wire{number}",
        ):
            rig.run("ip", *words.split())
        self.ip("link set lo up")
        self.ip("link set eth0 up")
        self.renumber()

    @property
    def address(self) -> str:
        return f"198.18.{self.number}.{self._host}"

    def renumber(self) -> None:
        """Replaces the machine's address, as recreating a container does."""
        self._host += 1
        self.ip("-4 address flush dev eth0")
        self.ip(f"address add {self.address}/24 dev eth0")
        self.ip(f"route add 198.18.0.0/15 via {self.router}")

    def ip(self, words: str) -> None:
        self.rig.run(*self.enter, "ip", *words.split())

    def refuse_sends(self, match: str) -> None:
        """Makes the machine's firewall drop the outgoing UDP packets that satisfy an nftables expression."""
        rules = chain("firewall", "filter hook output priority filter", [f"meta l4proto udp {match} drop"])
        self.rig.run(*self.enter, "nft", "--file=-", stdin=rules)

    def allow_sends(self) -> None:
        self.rig.run(*self.enter, "nft", "delete table firewall")


def chain(table: str, kind: str, rules: Sequence[str]) -> str:
    """Returns the nftables script that replaces all rules of a table with one chain."""
    lines = [f"add table {table}", f"add chain {table} rules {{ type {kind}; }}", f"flush table {table}"]
    lines += [f"add rule {table} rules {rule}" for rule in rules]
    return "\n".join(lines) + "\n"


def translate(rig: Rig, targets: Mapping[str, str]) -> None:
    """Sets the router's DNAT rules, from and to `IP:PORT`. Existing NAT entries keep their earlier targets."""
    rules = []
    for outer, inner in targets.items():
        address, port = outer.split(":")
        rules.append(f"ip daddr {address} udp dport {port} dnat to {inner}")
    rig.run("nft", "--file=-", stdin=chain("translation", "nat hook prerouting priority dstnat", rules))


def filter_forwarded(rig: Rig, *rules: str) -> None:
    """Sets the router's rules for packets between machines, in the table `forwarded`."""
    rig.run("nft", "--file=-", stdin=chain("forwarded", "filter hook forward priority filter", rules))


class RoutedCluster(Cluster):
    """Nodes on machines of their own. `kv` runs on the machine `client`."""

    def __init__(
        self, rig: Rig, size: int = 3, *, options: Mapping[str, object] | None = None, key_file: Path | None = None
    ) -> None:
        reachable = {"listen": f"0.0.0.0:{PORT}", "http": None, "insecure": None if key_file else "true"}
        super().__init__(rig, size, options={**reachable, **(options or {})}, key_file=key_file)
        self.machines = {node: Machine(rig, node) for node in self.ids}
        self.client = Machine(rig, CLIENT)
        self.addresses = {node: self.inner_address(node) for node in self.ids}

    def inner_address(self, node: int) -> str:
        return f"{self.machines[node].address}:{PORT}"

    def command(self, node: int) -> Sequence[object]:
        return [*self.machines[node].enter, *super().command(node)]

    def kv(
        self, *arguments: object, code: int | None = 0, says: str = "", matches: str = "", stdin: str | bytes = b""
    ) -> Ended:
        __tracebackhide__ = True
        command = [*self.client.enter, self.rig.kv_client, *arguments]
        return self.rig.run(*command, code=code, says=says, matches=matches, stdin=stdin, env=self.variables())
