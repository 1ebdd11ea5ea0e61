"""The cluster of docker-compose.yml."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any

import pytest
from network.clients import RunningClients
from readme.commands import BUILD_SECONDS, commands
from readme.rollback import HEADING
from rig import TOP, Rig, eventually

from .compose import NODES, USER, Compose

pytestmark = pytest.mark.timeout(BUILD_SECONDS)

# The engine would give recreated containers the addresses that they had.
OTHER_ADDRESSES = {f"node{node}": {"networks": {"cluster": {"ipv4_address": f"198.18.77.1{node}"}}} for node in NODES}


@pytest.mark.gate
def test_the_readme_starts_three_nodes_that_keep_their_data(rig: Rig) -> None:
    compose = Compose(rig)
    for command in commands("Three containers"):
        compose.type(command)
    # The scenario of a checkout on Windows has the other command, which builds a second image.
    _, down = commands("Test it")
    compose.type(down)

    compose.up()
    assert compose.cli("get", "a") == "1"
    for port in (7380, 7381, 7382):
        assert rig.run("curl", "-fsS", f"http://127.0.0.1:{port}/kv/a").stdout == "1"

    outside = [[f"http://127.0.0.1:{port}"] for port in (7380, 7381, 7382)]
    inside = [[f"http://node{node}:7380"] for node in NODES]
    eventually("the published names", lambda: member_urls(rig, "node1:7380") == inside)
    assert member_urls(rig, "198.18.77.2:7380") == inside
    for host in ("127.0.0.1:7380", "localhost:7380", "[::1]:7380"):
        assert member_urls(rig, host) == outside
    assert member_urls(rig, "placeholder")[0] == outside[0] + inside[0]

    # Scenarios of their own would cost the gate further clusters. The rollback comes first: any write would begin its cut.
    for command in commands(HEADING):
        compose.type(command)
    assert (compose.files / "put.token").stat().st_uid == USER
    recreate_under_running_clients(compose)


def recreate_under_running_clients(compose: Compose) -> None:
    rig = compose.rig
    published = {"KV_ENDPOINTS": ",".join(f"127.0.0.1:730{node}" for node in NODES)}
    clients = RunningClients(rig, published)
    rig.run(rig.kv_client, "put", "greeting", "before", "--timeout=60s", env=published)
    clients.wait_for("before")

    compose.override(json.dumps({"services": OTHER_ADDRESSES}))
    compose.run("up", "-d", "--force-recreate")
    rig.run(rig.kv_client, "put", "greeting", "afterwards", "--timeout=60s", env=published)
    clients.wait_for("afterwards")
    assert rig.run(rig.kv_client, "get", "a", env=published).stdout.strip() == "1"


def member_urls(rig: Rig, host: str) -> list[list[str]]:
    """Returns the URLs of each member, as listed to a client that has dialled `host`."""
    listed = rig.run("curl", "-fsS", "-d{}", f"-HHost: {host}", "http://127.0.0.1:7380/v3/cluster/member/list")
    return sorted(member.get("clientURLs", []) for member in listed.json()["members"])


def test_the_three_uses_from_a_checkout_on_windows(rig: Rig) -> None:
    checkout = rig.folder / "checkout"
    rig.run("git", "clone", "--config=core.autocrlf=true", "--config=core.symlinks=false", TOP, checkout)
    compose = Compose(rig, checkout)
    compose.up("--build")
    compose.cli("put", "a", "1")
    compose.cli("snapshot", "save", "backup")

    compose.run("build", "tests")
    refusal = compose.run("run", "--rm", "-T", "tests", code=10).output
    advice = re.search(r"`docker compose (.*?)`", refusal)
    assert advice, refusal
    compose.run(*advice[1].split())
    tests, _ = commands("Test it")
    compose.type(replace(tests, text=f"{tests.text} --seed={rig.seed}"))

    for file in ("backup", f"jepsen-run-{rig.seed}/report.html"):
        assert (compose.files / file).stat().st_uid == USER
    assert len(compose.cli("export").splitlines()) == 1, "the run has left keys"
    assert compose.cli("fault", "show") == "no faults"


def test_a_node_without_its_volume_is_unhealthy_until_it_has_rejoined(rig: Rig) -> None:
    compose = Compose(rig)
    compose.override("services: {node3: {healthcheck: {retries: 2}}}")
    compose.up("--build")
    compose.cli("put", "a", "1")

    # Node 1 alone cannot admit the empty node.
    compose.run("rm", "--stop", "--force", "node2", "node3")
    rig.run("docker", "volume", "rm", f"{compose.env['COMPOSE_PROJECT_NAME']}_data3")
    compose.run("up", "-d", "node3")
    eventually("an unhealthy node", lambda: compose.inspect(3)["State"]["Health"]["Status"] == "unhealthy")
    eventually("the reason", lambda: "not a member" in compose.inspect(3)["State"]["Health"]["Log"][-1]["Output"])
    compose.run("restart", "node1")
    _, *check = compose.inspect(1)["Config"]["Healthcheck"]["Test"]
    eventually("a healthy member without a quorum", lambda: compose.run("exec", "-T", "node1", *check))

    compose.up()
    compose.run("stop", "node2")
    compose.cli("put", "b", "2", "--timeout=60s")
    assert compose.cli("get", "a", "--endpoints=node3:7301") == "1"


def test_the_log_explains_a_bind_mount_of_root_and_too_little_memory(rig: Rig) -> None:
    compose = Compose(rig)
    compose.override("services: {node1: {volumes: ['./data:/data'], restart: 'no'}, node2: {mem_limit: 128m}}")
    compose.run("up", "-d", "--build")

    eventually("the right owner", lambda: "chown 65532 /data" in compose.run("logs", "node1").stdout)
    eventually("a warning", lambda: "memory limit is 128 MiB" in compose.run("logs", "node2").stdout)
    assert "memory limit" not in compose.run("logs", "node3").stdout


def test_every_fault_that_containers_know(rig: Rig) -> None:
    compose = Compose(rig)
    compose.up("--build")
    compose.cli("put", "a", "1")

    options = ["--cluster=compose", "--faults=all", "--time=60s", f"--seed={rig.seed}", f"--out={rig.folder}"]
    rig.run(rig.jepsen_tests(), "run", *options, env=compose.env, cwd=TOP, seconds=600)

    compose.run("down", "--timeout=20")
    compose.up()
    assert compose.cli("get", "a") == "1"


def test_the_name_of_a_killed_container_does_not_slow_its_neighbours(rig: Rig) -> None:
    def puts(node: int) -> Any:
        # Longer than the lookup of such a name takes.
        bench = ["bench", "--seconds=12", f"--endpoints=127.0.0.1:730{node}"]
        return rig.run(rig.kv_client, "--output=json", *bench).json()

    compose = Compose(rig)
    compose.up("--build")
    leader = eventually("a leader", lambda: rig.run(rig.kv_client, "--output=json", "status").json()["leader"])
    neighbour, victim = (node for node in NODES if node != leader)
    before = puts(neighbour)

    rig.run("docker", "kill", compose.container(victim))
    with ThreadPoolExecutor() as pool:
        for after in pool.map(puts, (neighbour, leader)):
            # Two clients run now, and the machine may have other work. A lookup in the way would cost seconds.
            assert after["put_latency_us"]["p99"] < 3 * before["put_latency_us"]["p99"] + 50_000
            assert after["commit_gap_max_ms"] < 2_000
            assert after["unknown"] == after["not_committed"] == 0
