"""The change of the cluster's key, as the manual describes it, under clients that keep running."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import threading
import time
import unittest
from pathlib import Path
from typing import Any

from kv_client import Client, Unavailable

from .cluster import PROGRAMS, Cluster, until


class Writer(threading.Thread):
    """Writes, reads and watches a key, and holds a lease, until it is stopped or something fails."""

    def __init__(self, client: Client, key: str) -> None:
        super().__init__()
        self.client, self.key = client, key
        self.rounds = 0
        self.failure: Exception | None = None
        self.is_stopped = threading.Event()

    def run(self) -> None:
        try:
            with self.client, self.client.grant(30) as lease:
                changes = self.client.watch(self.key, after=self.client.put(self.key, "first").revision)
                while not self.is_stopped.wait(0.02):
                    value = str(self.rounds).encode()
                    self.client.put(self.key, value, lease=lease)
                    assert self.client.get(self.key).value == value
                    assert next(changes).value == value
                    self.rounds += 1
                assert not lease.is_lost
        except Exception as failure:  # noqa: BLE001 The test reports it.
            self.failure = failure


class KeyChange(unittest.TestCase):
    def setUp(self) -> None:
        scratch = tempfile.TemporaryDirectory()
        self.addCleanup(scratch.cleanup)
        self.folder = Path(scratch.name)
        self.keygen("--out", "nodes")
        for name in ("app", "old"):
            self.copy("nodes", name)
        self.cluster = Cluster(3, "--key-file", str(self.folder / "nodes"))
        self.addCleanup(self.cluster.close)
        self.kv("nodes", "wait")
        self.kv("nodes", "user", "add", "alice", "--new-key", "alice")
        self.kv("nodes", "role", "add", "own")
        self.kv("nodes", "role", "grant-permission", "own", "readwrite", "alice", "--prefix")
        self.kv("nodes", "user", "grant-role", "alice", "own")
        self.copy("alice", "old-alice")

    def keygen(self, flag: str, file: str) -> None:
        command = [f"{PROGRAMS}/kv-server", "keygen", flag, file]
        subprocess.run(command, cwd=self.folder, check=True, capture_output=True)

    def kv(self, file: str, *arguments: str, code: int = 0) -> str:
        command = [f"{PROGRAMS}/kv-client", "--endpoints", self.cluster.endpoints, "--key-file", file, *arguments]
        done = subprocess.run(command, cwd=self.folder, check=False, capture_output=True, text=True, input="")
        self.assertEqual(done.returncode, code, done)
        return done.stdout + done.stderr

    def copy(self, source: str, target: str) -> None:
        shutil.copy(self.folder / source, self.folder / "copy")
        os.replace(self.folder / "copy", self.folder / target)

    def nodes(self) -> Any:
        return self.cluster.command("--key-file", str(self.folder / "nodes"), "key", "status")["nodes"]

    def test_no_request_fails_and_the_old_key_opens_nothing(self) -> None:
        writers = [Writer(self.cluster.client(key_file=self.folder / name), name) for name in ("app", "alice")]
        for writer in writers:
            writer.start()
            self.addCleanup(writer.join)
            self.addCleanup(writer.is_stopped.set)

        def all_go_on() -> None:
            # Clients and nodes read their files every second.
            end = time.monotonic() + 1.5
            for writer in writers:
                goal = writer.rounds + 5
                until(lambda it=writer, goal=goal: not it.is_alive() or it.rounds > goal and time.monotonic() > end)
                self.assertIsNone(writer.failure)

        all_go_on()
        # A client that gets the new key before the nodes do.
        self.keygen("--add", "app")
        all_go_on()
        self.assertIn("no node has two keys", self.kv("app", "key", "wait", "--timeout", "1s", code=1))
        self.copy("app", "nodes")
        until(lambda: "alice" in str(self.nodes()))
        self.kv("nodes", "key", "wait", "--timeout", "1s", code=1)
        self.assertIn("now works", self.kv("alice", "key", "update"))
        self.kv("nodes", "key", "wait", "--timeout", "60s")

        self.keygen("--drop-old", "nodes")
        until(lambda: [len(node.get("keys", [])) for node in self.nodes()], [1, 1, 1])
        all_go_on()
        self.copy("nodes", "app")
        self.assertIn("now works", self.kv("alice", "key", "update"))
        all_go_on()
        for name in ("old", "old-alice"):
            with self.cluster.client(timeout=0.5, key_file=self.folder / name) as client:
                self.assertRaises(Unavailable, client.get, "app")
