"""Transfers between two banks, and flows in Python, while workers, banks and leaders are killed (docs/guides/flows.md).

FLOWS_COUNT is the number of transfers of the long scenario. EARLIER_BANKS is the absolute path of the example of the
latest release, which then runs one of the workers, and asks again at the end.
"""

from __future__ import annotations

import itertools
import os
from pathlib import Path

import pytest
from rig import PATIENCE, TOP, Cluster, Missing, Process, Rig, eventually, tools

VICTIMS = ("worker1", "a", "python", "leader", "worker2", "b")
CLIENTS = 16
# Cents in each bank at the beginning.
OPENING = 3_000_000
# Cents that are moved between two kills: about ten transfers.
PROGRESS = 40


def example(rig: Rig) -> Path:
    for folder in (rig.programs, TOP / "target/debug"):
        if (program := folder / "examples/banks").is_file():
            return program
    raise Missing("needs the example: cargo build --example banks")


class Banks:
    """The banks, the workers, and a client that asks for `batch` transfers."""

    def __init__(self, cluster: Cluster, batch: int) -> None:
        self.cluster = cluster
        self.rig = cluster.rig
        self.program = example(self.rig)
        self.earlier = os.environ.get("EARLIER_BANKS") or self.program
        a = self.rig.address()
        b = self.rig.address()
        self.commands: dict[str, list[object]] = {
            "a": [self.program, "bank", "a", a],
            "b": [self.program, "bank", "b", b],
            "worker1": [self.program, "work", a, b],
            "worker2": [self.earlier, "work", a, b],
            "python": ["env", f"PYTHONPATH={TOP}/kv-client/python", tools.python(), "-m", "tests.flow_worker"],
        }
        self.processes = {name: self._start(name) for name in self.commands}
        self.batch = batch
        self.batches: list[Process] = []

    def balance(self) -> list[int]:
        command = [self.program, "balance", self.cluster.endpoints]
        return list(eventually("the balance", lambda: self.rig.run(*command)).json())

    def is_busy(self) -> bool:
        return any(batch.is_running() for batch in self.batches)

    def wait_for_progress(self) -> None:
        """Waits until more money has arrived, or all transfers have ended."""
        goal = self.balance()[1] + PROGRESS
        eventually("more transfers", lambda: self.balance()[1] >= goal or not self.is_busy())

    def kill(self, name: str) -> None:
        """Kills a process, and starts it again."""
        self.rig.say(f"kill -9 {name}")
        if name == "leader":
            self.cluster.kill(self.cluster.leader())
            self.cluster.start()
        else:
            self.processes[name].kill()
            self.processes[name] = self._start(name)

    def kill_each_once(self) -> None:
        """Asks for as many batches as it takes to kill each process during one."""
        for name in VICTIMS:
            self._keep_busy()
            self.wait_for_progress()
            self._keep_busy()
            self.kill(name)

    def check(self) -> None:
        """Checks that each transfer took effect once, that no flow is left, and that the outcomes do not change."""
        moved = 0
        for batch in self.batches:
            batch.wait()
            moved += int(batch.wait_for_output(r"^\d+$")[0])
        assert self.balance() == [OPENING - moved, OPENING + moved]
        assert self.cluster.kv("flow", "list").stdout == ""

        count = len(self.batches) * self.batch
        assert self.rig.run(self.earlier, "transfer", 0, count, CLIENTS, self.cluster.endpoints).json() == moved
        self.rig.say(f"{count} transfers took effect once")

    def _start(self, name: str) -> Process:
        return self.rig.start(name, *self.commands[name], self.cluster.endpoints)

    def _keep_busy(self) -> None:
        if not self.is_busy():
            first = len(self.batches) * self.batch
            command = [self.program, "transfer", first, self.batch, CLIENTS, self.cluster.endpoints]
            self.batches.append(self.rig.start(f"transfer{first}", *command))


def start_trips(cluster: Cluster, count: int) -> dict[str, bool]:
    """Starts flows of the worker in Python. Returns for each id whether the flow must fail."""
    trips = {f"trip-{number}": number % 2 == 1 for number in range(count)}
    for trip, fails in trips.items():
        cluster.kv("flow", "start", "trip/1", trip, str(fails).lower())
    return trips


def check_trips(cluster: Cluster, trips: dict[str, bool]) -> None:
    for trip, fails in trips.items():
        result = cluster.kv("flow", "result", trip, f"--wait={PATIENCE:.0f}s", code=None)
        steps = ["seat", "room"]
        if fails:
            assert result.code != 0
            steps += ["no seat", "no room"]
        else:
            assert result.expect().json() == trip

        for step in steps:
            assert cluster.kv("get", f"{trip}/{step}").stdout == "1\n"


@pytest.mark.gate
def test_flows_survive_one_kill_of_each_process(cluster: Cluster) -> None:
    banks = Banks(cluster, batch=100)
    trips = start_trips(cluster, 4)
    banks.kill_each_once()

    check_trips(cluster, trips)
    banks.check()


@pytest.mark.timeout(170)
def test_flows_survive_kills_until_they_end(cluster: Cluster) -> None:
    banks = Banks(cluster, batch=int(os.environ.get("FLOWS_COUNT", "400")))
    trips = start_trips(cluster, 20)
    banks.kill_each_once()
    for name in itertools.cycle(VICTIMS):
        banks.wait_for_progress()
        if not banks.is_busy():
            break
        banks.kill(name)

    check_trips(cluster, trips)
    banks.check()
