"""`kv-server dev` and kv-client at their default ports, as in the README."""

from __future__ import annotations

import json
import os
import random
import re
import shutil
import signal
import socket
import time
from typing import Any

import pytest
from rig import PATIENCE, Cluster, Ended, Process, Rig, eventually, scaled

from . import values

pytestmark = pytest.mark.namespaces

NODES = (1, 2, 3)
INTERRUPTED = 130


class Dev:
    """`kv-server dev`, which starts the nodes itself. Their data and logs are in the scenario's folder."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.process = rig.start("dev", rig.kv_server, "dev", "--data", rig.folder)
        self.kv("wait", "--ready")
        self.process.wait_for_output("^ready: ")
        self.wait_for_all_nodes()

    def kv(self, *arguments: object, code: int | None = 0, stdin: bytes = b"") -> Ended:
        env = {"KV_TIMEOUT": f"{PATIENCE:.0f}s"}
        return self.rig.run(self.rig.kv_client, *arguments, code=code, stdin=stdin, env=env)

    def status(self) -> Any:
        return self.kv("status", "--output=json", f"--timeout={scaled(1000):.0f}ms").json()

    def leader(self) -> int:
        return int(eventually("a leader", lambda: self.status()["leader"]))

    def wait_for_all_nodes(self) -> None:
        eventually("three ready nodes", lambda: [view.get("ready") for view in self.status()["nodes"]] == [True] * 3)

    def wait_for_writes(self, count: int) -> None:
        def revision() -> int:
            return int(max(view.get("rev", 0) for view in self.status()["nodes"]))

        goal = eventually("a revision", revision) + count
        eventually(f"{count} more writes", lambda: revision() > goal)

    def signal(self, number: int, *nodes: int) -> None:
        output = self.process.output()
        for node in nodes:
            os.kill(int(re.findall(rf"node {node} +pid (\d+)", output)[-1]), number)

    def pause_followers(self) -> tuple[list[int], list[str]]:
        """Waits until the leader refuses writes. Returns the paused nodes, and the flags that ask only the leader."""
        leader = self.leader()
        followers = [node for node in NODES if node != leader]
        self.signal(signal.SIGSTOP, *followers)
        alone = [f"--endpoints=127.0.0.1:{7300 + leader}", "--timeout=1s"]
        eventually("the leader notices the loss of its quorum", lambda: self.kv(*alone, "put", "probe", "1", code=5))
        return followers, alone

    def start_by_hand(self, node: int) -> Process:
        """Types the line that dev has printed for a stopped node."""
        line = self.process.wait_for_output(rf"node {node} ended .*\n +(.*kv-server'? run --id {node} .*)\n")[1]
        return self.rig.start(f"node{node}-by-hand", "sh", "-c", f"exec {line}")

    def start_bench(self, *options: str) -> Process:
        bench = self.rig.start("bench", self.rig.kv_client, "bench", "--seconds=5m", "--output=json", *options)
        self.wait_for_writes(200)
        return bench

    def finish_bench(self, bench: Process) -> Any:
        """Waits until the load commits again, ends it with Ctrl-C, and returns its report."""
        self.wait_for_writes(200)
        bench.signal(signal.SIGINT)
        bench.wait(INTERRUPTED)
        return json.loads(bench.wait_for_output(r"^\{.*")[0])


@pytest.fixture
def dev(rig: Rig) -> Dev:
    return Dev(rig)


@pytest.mark.gate
def test_first_commands_and_bad_input(rig: Rig, dev: Dev) -> None:
    dev.kv("put", "greeting", "hello")
    assert dev.kv("get", "greeting").stdout == "hello\n"
    assert dev.kv("list", "gr", "--values").stdout == "greeting\thello\n"
    dev.kv("cas", "greeting", "hello", "goodbye")
    dev.kv("cas", "greeting", "hello", "again", code=4)
    assert dev.kv("get", "greeting").stdout == "goodbye\n"
    dev.kv("get", "missing", code=3)

    (rig.folder / "too-large").write_bytes(bytes(values.VALUE_MAX + 1))
    dev.kv("put", "k", "@too-large", code=8)
    dev.kv("put", "", "x", code=8)
    dev.kv("put", "k" * 4097, "x", code=8)
    dev.kv("--endpoints=127.0.0.1", "get", "k", code=2)
    dev.kv("put", code=2)
    dev.kv("--endpoints", rig.address(), "--timeout=500ms", "put", "k", "v", code=5)

    run = [rig.kv_server, "run", "--id=1"]
    rig.run(*run, "--members=1=nowhere", "--data=other", code=2)
    # Node 1 has this port.
    rig.run(*run, "--members=1=127.0.0.1:7301", "--data=other", code=1)
    (rig.folder / "file").touch()
    rig.run(*run, f"--members=1={rig.address()}", "--data=file/data", code=1)


def test_garbage_at_the_port_is_dropped(dev: Dev) -> None:
    def dropped() -> int:
        views = dev.kv("status", "--output=json").json()["nodes"]
        counters = next(view["counters"] for view in views if view.get("id") == 1)
        return sum(count for name, count in counters.items() if "dropped" in name)

    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        for _ in range(2000):
            size = random.choice([0, 1, 5, 13, 29, 60, 200, 1200, 1400])
            sender.sendto(random.randbytes(size), ("127.0.0.1", 7301))

    dev.kv("put", "after", "garbage")
    eventually("node 1 counts the datagrams", lambda: dropped() > 100)


def test_the_leader_is_killed_under_load(dev: Dev) -> None:
    bench = dev.start_bench("--clients=8")
    leader = dev.leader()
    dev.signal(signal.SIGKILL, leader)
    dev.process.wait_for_output(f"node {leader} died")
    dev.wait_for_all_nodes()

    report = dev.finish_bench(bench)
    resolved = report["resolved"]
    assert report["committed"] > 100
    assert sum(resolved.values()) == report["unknown"]
    assert resolved["unresolved"] == resolved["unknowable"] == 0


def test_two_of_three_nodes_are_paused_under_load(dev: Dev) -> None:
    dev.kv("put", "steady", "1")
    # Writes that are proposed just before the pause are unknown after this timeout. bench resolves them at its end.
    bench = dev.start_bench("--clients=4", "--timeout=1s")
    followers, alone = dev.pause_followers()
    dev.kv(*alone, "put", "refused", "1", code=5)
    dev.kv(*alone, "get", "steady", code=5)
    dev.signal(signal.SIGCONT, *followers)

    report = dev.finish_bench(bench)
    assert report["committed"] > 0
    assert report["resolved"]["committed"] + report["resolved"]["rolled_back"] == report["unknown"] > 0
    dev.kv("wait", "--ready")
    assert dev.kv("get", "steady").stdout == "1\n"
    dev.kv("get", "refused", code=3)


def test_bench_reports_an_outage_that_lasts_until_its_end(dev: Dev) -> None:
    bench = dev.start_bench("--clients=4", "--timeout=2s")
    followers, _ = dev.pause_followers()

    bench.signal(signal.SIGINT)
    bench.wait_for_output("resolving unknown writes")
    dev.signal(signal.SIGCONT, *followers)
    bench.wait(INTERRUPTED)

    report = json.loads(bench.wait_for_output(r"^\{.*")[0])
    assert report["commit_gap_max_ms"] > 1_000
    assert sorted(node["id"] for node in report["nodes"] if node["role"] == "no answer") == followers
    assert report["processor_us_per_request"] is None


def test_a_second_signal_ends_the_wait_of_bench_for_unknown_writes(dev: Dev) -> None:
    bench = dev.start_bench("--clients=4", "--timeout=2s")
    followers, _ = dev.pause_followers()

    # Two signals of one kind could arrive as one.
    waiting_since = time.monotonic()
    bench.signal(signal.SIGINT)
    bench.signal(signal.SIGTERM)
    bench.wait_for_output("a write is still unknown")
    assert time.monotonic() - waiting_since < 20, "it has waited for its limit of 30 s"
    dev.signal(signal.SIGCONT, *followers)
    bench.wait(INTERRUPTED)

    assert json.loads(bench.wait_for_output(r"^\{.*")[0])["resolved"]["unresolved"] > 0


def test_bench_removes_its_keys_if_not_all_of_them_fit(rig: Rig) -> None:
    quotas = rig.folder / "quotas.toml"
    quotas.write_text('"bench/" = { keys = 100 }')
    cluster = Cluster(rig, 1, options={"quota-file": quotas}).up()

    cluster.kv("bench", "--gets", code=5, says="cannot write the keys to read")
    assert cluster.kv("list", "bench/", "--count").stdout == "0\n"


def test_a_wiped_node_is_replaced_and_then_all_are_killed(rig: Rig, dev: Dev) -> None:
    dev.kv("put", "greeting", "hello")
    lost = dev.leader() % 3 + 1
    dev.signal(signal.SIGTERM, lost)
    dev.process.wait_for_output(f"node {lost} ended")
    shutil.rmtree(rig.folder / f"node{lost}")

    by_hand = dev.start_by_hand(lost)
    by_hand.wait_for_output(f"member replace {lost}")
    dev.kv("put", "while-refused", "1")
    dev.kv("member", "replace", lost)
    dev.wait_for_all_nodes()
    assert dev.kv("get", "while-refused").stdout == "1\n"

    written = values.write(dev.kv, 50)
    dev.signal(signal.SIGKILL, *(node for node in NODES if node != lost))
    by_hand.kill()
    # dev restarts only its own nodes.
    dev.start_by_hand(lost)
    dev.kv("wait", "--ready")
    values.check(dev.kv, written | {"greeting": b"hello"})
    eventually("node 1 is healthy", lambda: dev.kv("--endpoints=127.0.0.1:7301", "health"))
