"""Updates a cluster node by node under gRPC load with its format level held, goes back, and updates it for good."""

from __future__ import annotations

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from client import Failure, Refusal, until
from load import KEYS, Renewer, Watcher, Worker, Writer
from messages import Message
from servers import NODES, Cluster

RELEASED_LEVEL = 6
NEW_LEVEL = 7
HOLD = ("--format-level-max", str(RELEASED_LEVEL))
# Number of steps that each client must make after each restart.
PROGRESS = 10


class Update:
    """Cluster of released nodes, with the clients that load it."""

    def __init__(self, cluster: Cluster, programs: Path) -> None:
        self._cluster = cluster
        self._programs = programs
        self._nodes = list(cluster.clients.values())
        # Each client begins at another node.
        orders = {b"%d" % first: self._nodes[first:] + self._nodes[:first] for first in range(len(NODES))}
        self._watchers = [Watcher(nodes, nodes[0].revision()) for nodes in orders.values()]
        self._renewers = [Renewer(nodes, name) for name, nodes in orders.items()]
        self._writers = [Writer(nodes, name) for name, nodes in orders.items()]
        self._workers: list[Worker] = [*self._writers, *self._renewers, *self._watchers]
        for worker in self._workers:
            worker.start()

    def roll(self, title: str, programs: Path, options: tuple[str, ...] = ()) -> None:
        """Restarts one node after the other with these programs."""
        begun = time.monotonic()
        for node in NODES:
            self._cluster.stop(node)
            self._wait_for_progress()
            self._cluster.start(node, programs, options)
            self._cluster.wait_until_ready()
            self._wait_for_progress()
            self._compare_states()
        print(f"{title}: {time.monotonic() - begun:.1f} s", flush=True)

    def expect_format(self, level: int, holds: list[str]) -> None:
        """Waits until `kv-client status` shows a level, and these reasons of the members that hold it."""

        def is_shown() -> bool:
            shown = self._status().get("format") or {}
            reasons = [member["reason"] for member in shown.get("held_by", [])]
            return shown.get("level") == level and reasons == holds

        until(f"the status shows level {level}, held by {holds}", is_shown)

    def finish(self) -> None:
        """Stops the load, and checks what the clients have seen."""
        until("the leases depend on their renewals", lambda: all(it.has_outlived_its_grant() for it in self._renewers))
        self._wait_for_progress()
        for worker in [*self._writers, *self._renewers]:
            worker.stop()
        self._compare_states()
        revision = self._nodes[0].revision()
        until("the watches have all events", lambda: all(it.revision >= revision for it in self._watchers))
        self._check_workers()
        for watcher in self._watchers:
            self._check_events(watcher.events)
        for node in self._nodes:
            self._check_keys(node.must("Range", KEYS))
        print(f"{sum(writer.progress for writer in self._writers)} transactions, none lost, each reported once")

    def _wait_for_progress(self) -> None:
        goals = [worker.progress + PROGRESS for worker in self._workers]

        def has_progressed() -> bool:
            self._check_workers()
            return all(worker.progress >= goal for worker, goal in zip(self._workers, goals))

        until("all clients are served", has_progressed)

    def _check_workers(self) -> None:
        self._cluster.check()
        for worker in self._workers:
            if worker.failure:
                raise worker.failure

    def _compare_states(self) -> None:
        """Compares the state hashes at once. The nodes do so too, but only every ten seconds."""

        def hashes_at_one_entry() -> set[str]:
            nodes = self._status().get("nodes", [])
            is_one_entry = len({node.get("applied") for node in nodes}) == 1
            return {node["state_hash"] for node in nodes} if is_one_entry else set()

        with contextlib.ExitStack() as pauses:
            for worker in [*self._writers, *self._renewers]:
                pauses.enter_context(worker.paused())
            hashes = until("all nodes have applied the same entries", hashes_at_one_entry)
        if len(hashes) != 1:
            raise Failure(f"the nodes have different state hashes: {hashes}")

    def _check_events(self, events: list[Message]) -> None:
        revisions = [event.kv.mod_revision for event in events]
        if revisions != sorted(revisions):
            raise Failure("a watch went back in time")
        for renewer in self._renewers:
            if [event.kv.version for event in events if event.kv.key == renewer.key] != [1]:
                raise Failure(f"{renewer.key!r} was not reported exactly once")
        for writer in self._writers:
            # Each event has the revision of a write, and the key as the write before has left it.
            expected = list(zip(writer.revisions, [0, *writer.revisions]))
            for key in (writer.counter, writer.touched):
                reported = [(it.kv.mod_revision, it.prev_kv.mod_revision) for it in events if it.kv.key == key]
                if reported != expected:
                    wrong = sorted(set(reported) ^ set(expected))[:10]
                    raise Failure(f"{len(reported)} events for {len(expected)} writes of {key!r}; see {wrong}")

    def _check_keys(self, answer: Message) -> None:
        expected = {renewer.key: (1, b"") for renewer in self._renewers}
        for writer in self._writers:
            version = len(writer.revisions)
            expected[writer.counter] = (version, b"%d" % version)
            expected[writer.touched] = (version, b"1")
        found = {kv.key: (kv.version, kv.value) for kv in answer.kvs}
        if found != expected:
            raise Failure(f"the keys are {found} instead of {expected}")

    def _status(self) -> Any:
        endpoints = ",".join(self._cluster.udp.values())
        command = [str(self._programs / "kv-client"), "--endpoints", endpoints, "--output", "json", "status"]
        # The exit code says whether all nodes are well, which the callers wait for.
        return json.loads(subprocess.run(command, capture_output=True, check=False).stdout)


def run(cluster: Cluster, programs: Path, released: Path) -> None:
    for node in NODES:
        cluster.start(node, released)
    cluster.wait_until_ready()
    # A new cluster switches its formats on a moment after it serves. Leases need them.
    until("a lease is granted", lambda: not isinstance(cluster.clients[1].ask("LeaseGrant", {"TTL": 1}), Refusal))
    update = Update(cluster, programs)
    update.roll("update with the level held", programs, HOLD)
    update.expect_format(RELEASED_LEVEL, ["setting"] * len(NODES))
    update.roll("back to the released version", released)
    update.roll("update again", programs, HOLD)
    update.expect_format(RELEASED_LEVEL, ["setting"] * len(NODES))
    update.roll("release of the hold", programs)
    update.expect_format(NEW_LEVEL, [])
    update.finish()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="folder of kv-server and kv-client")
    parser.add_argument("released", type=Path, help=f"folder of a kv-server whose last level is {RELEASED_LEVEL}")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kv-update-")))
        cluster = stack.enter_context(contextlib.closing(Cluster(folder)))
        try:
            run(cluster, options.programs, options.released)
        except Failure as failure:
            print(f"FAILED: {failure}")
            for node in NODES:
                print(cluster.log_tail(node))
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
