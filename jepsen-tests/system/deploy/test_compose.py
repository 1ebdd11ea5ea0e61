"""The cluster of docker-compose.yml."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from readme.commands import BUILD_SECONDS, commands
from rig import TOP, Rig, eventually

from .compose import NODES, Compose

pytestmark = pytest.mark.timeout(BUILD_SECONDS)


@pytest.mark.gate
def test_the_readme_starts_three_nodes_that_keep_their_data(rig: Rig) -> None:
    compose = Compose(rig)
    for command in commands("Three containers"):
        program, *arguments = command.text.split()
        assert program == "docker-compose"
        compose.run(*arguments)

    compose.up()
    assert compose.cli("get", "a") == "1"
    for port in (7380, 7381, 7382):
        assert rig.run("curl", "-fsS", f"http://127.0.0.1:{port}/kv/a").stdout == "1"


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
