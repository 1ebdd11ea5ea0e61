"""Errors and logs name the reason why a datagram did not get through."""

import re

import pytest
from rig import Rig, eventually, scaled

from .clients import application
from .machines import CLIENT, NAMESPACES, PORT, Machine, RoutedCluster

pytestmark = [NAMESPACES, pytest.mark.gate]

# A guess about a silent member mentions a firewall too.
REFUSAL = "firewall refuses"


def assert_both_clients_name(cause: str, machine: Machine, endpoint: str) -> None:
    rig = machine.rig
    variables = {"KV_ENDPOINTS": endpoint, "KV_TIMEOUT": f"{scaled(2000):.0f}ms"}
    python = rig.run(*machine.enter, *application(1), env=variables, matches=cause)
    rust = rig.run(*machine.enter, rig.kv_client, "get", "a", env=variables, code=5, matches=cause)
    for client in (python, rust):
        assert not re.search(r"\bkey\b", client.output), "the cause replaces the guess about the key"


def test_clients_name_a_missing_route(rig: Rig) -> None:
    client = Machine(rig, CLIENT)
    client.ip("route delete 198.18.0.0/15")
    # glibc says "Network is unreachable", and musl "Network unreachable".
    assert_both_clients_name("Network (is )?unreachable", client, f"198.18.1.1:{PORT}")


def test_clients_name_a_refusal_by_their_firewall(rig: Rig) -> None:
    client = Machine(rig, CLIENT)
    client.refuse_sends(f"udp dport {PORT}")
    assert_both_clients_name("Operation not permitted", client, f"{client.router}:{PORT}")


def test_clients_name_a_closed_port(rig: Rig) -> None:
    client = Machine(rig, CLIENT)
    assert_both_clients_name("Connection refused", client, f"{client.router}:{PORT}")


def test_the_log_and_the_status_name_a_refusal_by_the_firewall_of_a_node(rig: Rig) -> None:
    cluster = RoutedCluster(rig).up()
    node = min(set(cluster.ids) - {cluster.leader()})

    cluster.machines[node].refuse_sends(f"ip daddr != {cluster.client.address}")
    cluster.processes[node].wait_for_output("Operation not permitted", 30)
    eventually("the cause in the status", lambda: cluster.kv("status", code=None, says=REFUSAL), 30)

    cluster.machines[node].allow_sends()
    eventually("a healthy cluster", lambda: cluster.kv("status", "--check"))
    eventually("a status without the cause", lambda: not cluster.kv("status").says(REFUSAL))
