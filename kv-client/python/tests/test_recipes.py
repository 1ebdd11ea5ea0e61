"""The recipes of the README, run from its text."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import threading
import unittest
from typing import Any

from .cluster import Cluster, until

# A worker ends itself in each job that says so, if it is the first to get that job.
WORKER = """
import os, signal, sys
from kv_client import Client

def handle(task):
    if task.startswith(b"deadly") and not kv.put(b"tried/" + task, "").existed:
        os.kill(os.getpid(), signal.SIGKILL)
    if task == b"bad":
        raise ValueError("bad")
    return task.upper()

kv = Client(sys.argv[1])
work(kv, handle)
"""


def recipe(title: str) -> str:
    with open(os.environ["README"]) as file:
        (code,) = re.findall(rf"### {title}\n.*?```python\n(.*?)```", file.read(), re.DOTALL)
    assert len(code.splitlines()) < 30
    return code


class Recipes(unittest.TestCase):
    def start(self, count: int, *options: str) -> None:
        self.cluster = Cluster(count, *options)
        self.addCleanup(self.cluster.close)
        self.cluster.command("wait", "--ready")
        self.kv = self.cluster.client()
        self.addCleanup(self.kv.close)

    def test_settings_show_whole_transactions_and_survive_compaction(self) -> None:
        self.start(1, "--history-size", "1MiB")
        names: dict[str, Any] = {}
        exec(recipe("Settings that stay current in memory"), names)  # noqa: S102
        states = []
        may_continue = threading.Event()
        may_continue.set()

        class Observed(names["Settings"]):
            def __setattr__(self, name: str, value: Any) -> None:
                super().__setattr__(name, value)
                if name == "current":
                    states.append(dict(value))
                    may_continue.wait()

        def write(number: int) -> dict[bytes, bytes]:
            state = {b"config/a": b"%d" % number, b"config/%d" % number: b""}
            self.kv.txn(put=state, delete=[f"config/{number - 1}"])
            return state

        written = [write(0)]
        settings = Observed(self.kv, "config/")
        written += [write(number) for number in range(1, 20)]
        until(lambda: states, written)

        # The follower stands still until the changes after its position are compacted.
        may_continue.clear()
        written.append(write(20))
        until(lambda: states, written)
        write(21)
        last = write(22)
        revision = self.kv.get("config/a").revision
        for _ in range(4):
            self.kv.put("other", bytes(1 << 20))
        until(lambda: min(self.cluster.counters("history_oldest_rev")) > revision)
        with self.assertLogs(level="WARNING"):
            may_continue.set()
            until(lambda: states, [*written, last])
        last = write(23)
        until(lambda: settings.current, last)

    def test_each_job_is_done_although_workers_and_the_leader_are_killed(self) -> None:
        self.start(3)
        tasks = {f"jobs/{number:02}": f"task {number}" for number in range(40)}
        tasks.update({"jobs/03": "deadly 3", "jobs/25": "deadly 25"})
        results = self.kv.watch("done/", timeout=60)
        self.kv.txn(put={**tasks, "jobs/00-bad": "bad"})
        command = [sys.executable, "-c", recipe("A job queue") + WORKER, self.cluster.endpoints]
        workers = [subprocess.Popen(command, stderr=subprocess.DEVNULL) for _ in range(4)]
        for worker in workers:
            self.addCleanup(worker.wait)
            self.addCleanup(worker.kill)

        leader = self.cluster.leader()
        done = [next(results) for _ in range(5)]
        self.cluster.signal(leader, signal.SIGKILL)
        done += [next(results) for _ in range(35)]

        wanted = [(f"done/{key}".encode(), task.upper().encode()) for key, task in tasks.items()]
        self.assertEqual(sorted(change[:2] for change in done), wanted)
        until(lambda: list(self.kv.list("jobs/")), [])
        self.assertEqual(self.kv.get("failed/jobs/00-bad").value, b"ValueError('bad')")
        self.assertCountEqual([worker.poll() for worker in workers], [None, None, -signal.SIGKILL, -signal.SIGKILL])
