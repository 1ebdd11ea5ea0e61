"""A steady load of native clients, whose live data stays the same."""

from __future__ import annotations

import random
import time
from dataclasses import dataclass

from kv_client import Client
from rig import Cluster

SETTINGS = 2_000
JOBS = 200


@dataclass(frozen=True)
class Pace:
    """Writes of each second."""

    # Overwrites of a large key, and its size in bytes.
    count: int
    size: int


class Load:
    """Overwrites one key, and leaves a few small values that last long in each journal file."""

    def __init__(self, cluster: Cluster, client: Client, pace: Pace, seed: int) -> None:
        self.cluster = cluster
        self.client = client
        self.pace = pace
        self.random = random.Random(seed)
        self.expected: dict[str, bytes] = {}
        self.written = 0
        self.turn = 0
        self.next_turn_at = 0.0

    def run_one_second(self) -> None:
        self.turn += 1
        # At most one late turn is made up for. A burst would enlarge the history, and the disk with it.
        self.next_turn_at = max(self.next_turn_at + 1, time.monotonic())
        for _ in range(self.pace.count):
            self._put("data/status", self.pace.size)
        self._put(f"data/settings/{self.random.randrange(SETTINGS)}", self.random.randrange(100, 2_000))
        self._put(f"data/jobs/{self.turn}", 3_000)
        if self.expected.pop(done := f"data/jobs/{self.turn - JOBS}", None):
            self.client.delete(done)
        self._check(self.random.choice(list(self.expected)))

        # Each command has a connection of its own, and most have a session.
        if self.turn % 3 == 0:
            commands = [
                ["incr", "count"],
                ["put", f"workers/{self.turn}", "ready", "--ttl", "30s"],
                ["lock", f"locks/{self.turn}", "--", "true"],
                ["du", "data/"],
            ]
            self.cluster.kv(*self.random.choice(commands))
        if self.turn % 200 == 0:
            self.cluster.kv("snapshot", "save", "-")

    def fill(self) -> None:
        for number in range(SETTINGS):
            self._put(f"data/settings/{number}", 1_000)

    def check_all(self) -> None:
        for key in self.expected:
            self._check(key)

    def live_size(self) -> int:
        """Returns the size of the live data, counted as in the manual."""
        return sum(len(value) + 2 * len(key) + 200 for key, value in self.expected.items())

    def _put(self, key: str, size: int) -> None:
        self.expected[key] = self.random.randbytes(size)
        self.client.put(key, self.expected[key])
        self.written += size

    def _check(self, key: str) -> None:
        found = self.client.get(key)
        assert found and found.value == self.expected[key], key
