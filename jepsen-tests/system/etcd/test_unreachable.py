"""A member that cannot reach another one names the likely cause."""

from __future__ import annotations

import pytest
from rig import Process, Rig, eventually, flags
from rig.namespaces import add_hosts

from .network import NUMBERS, Network

pytestmark = pytest.mark.namespaces

# Commands that cut machine 3 off, and the cause that the others must name.
FAULTS = {
    "firewall": ("ip rule add to 198.18.0.0/24 ipproto udp blackhole", "a firewall blocks UDP"),
    "MTU": ("ip link set eth0 mtu 1000", "raise the MTU"),
    "key": ("", "with another key"),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_the_log_and_the_status_name_the_cause(rig: Rig, fault: str) -> None:
    command, cause = FAULTS[fault]
    network = Network(rig)
    key = rig.keygen()
    options = {
        "initial-cluster": ",".join(f"m{it}=http://m{it}:2380" for it in NUMBERS),
        "listen-peer-urls": "http://0.0.0.0:2380",
    }
    members = {it: network.start(it, f"--name=m{it}", *flags(options), env={"KV_KEY_FILE": key}) for it in NUMBERS}
    status = [rig.kv_client, "status", "--endpoints=m1:2380", f"--key-file={key}"]
    eventually("a healthy cluster", lambda: network.run(1, *status, "--check"))

    members[3].kill()
    if command:
        network.run(3, *command.split())
    network.start(3, "--name=m3", *flags(options), env={"KV_KEY_FILE": key if command else rig.keygen("other.key")})

    eventually("a log names the cause", lambda: any(cause in members[it].output() for it in (1, 2)))
    eventually("the status names it", lambda: network.run(1, *status, code=None).says(cause))


def test_a_member_that_waits_for_dns_advises_no_new_cluster(rig: Rig) -> None:
    add_hosts(rig, {"198.18.0.1": "m1", "198.18.0.2": "m2"})
    command = [rig.kv_server, "run", "--insecure", "--members=1=m1:7301,2=m2:7301"]

    def start(node: int) -> Process:
        return rig.start(f"m{node}", *command, f"--id={node}", f"--data=m{node}", f"--listen=198.18.0.{node}:7301")

    members = [start(1), start(2)]
    eventually("a write", lambda: rig.run(rig.kv_client, "--endpoints=m1:7301", "put", "key", "value"))
    for member in members:
        member.kill()

    (rig.folder / "hosts").write_text("198.18.0.1 m1\n")
    member = start(1)
    member.wait_for_output("waiting for DNS, which has no address for m2:7301")
    assert "recover" not in member.output()
