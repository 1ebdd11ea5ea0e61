"""Updates a cluster node by node under gRPC load with its format level held, goes back, and updates it for good."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest
from rig import Cluster, Failure, Rig, eventually

from .client import connect
from .load import KEYS, Renewer, Watcher, Worker, Writer
from .messages import Message

# The format level of the latest release.
RELEASED_LEVEL = 10
NEW_LEVEL = 11
# Number of steps that each client must make after each restart.
PROGRESS = 10


class Update:
    """Cluster of released nodes, with the clients that load it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._nodes = connect(cluster)
        # Each client begins at another node.
        orders = {b"%d" % first: self._nodes[first:] + self._nodes[:first] for first in range(len(cluster.ids))}
        self._watchers = [Watcher(nodes, nodes[0].revision()) for nodes in orders.values()]
        self._renewers = [Renewer(nodes, name) for name, nodes in orders.items()]
        self._writers = [Writer(nodes, name) for name, nodes in orders.items()]
        self._workers: list[Worker] = [*self._writers, *self._renewers, *self._watchers]
        for worker in self._workers:
            worker.start(cluster.rig)

    def roll(self, title: str, programs: Path, held_at: int | None = None) -> None:
        """Restarts one node after the other with these programs."""
        self._cluster.programs = programs
        self._cluster.options = {"format-level-max": held_at} if held_at else {}
        for node in self._cluster.ids:
            self._cluster.stop(node)
            self._wait_for_progress()
            self._cluster.start(node)
            eventually("all nodes answer reads", self._all_serve)
            self._wait_for_progress()
            self._compare_states()
        self._cluster.rig.say(title)

    def expect_format(self, level: int, holds: list[str]) -> None:
        """Waits until `kv-client status` shows a level, and these reasons of the members that hold it."""

        def is_shown() -> bool:
            shown = self._cluster.status().get("format") or {}
            reasons = [member["reason"] for member in shown.get("held_by", [])]
            return shown.get("level") == level and reasons == holds

        eventually(f"the status shows level {level}, held by {holds}", is_shown)

    def finish(self) -> None:
        """Stops the load, and checks what the clients have seen."""
        eventually("the leases depend on their renewals", lambda: all(it.has_outlived_its_grant() for it in self._renewers))
        self._wait_for_progress()
        for worker in [*self._writers, *self._renewers]:
            worker.stop()
        self._compare_states()
        revision = self._nodes[0].revision()
        eventually("the watches have all events", lambda: all(it.revision >= revision for it in self._watchers))
        self._check_workers()
        for watcher in self._watchers:
            self._check_events(watcher.events)
        for node in self._nodes:
            self._check_keys(node.must("Range", KEYS))
        print(f"{sum(writer.progress for writer in self._writers)} transactions, none lost, each reported once")

    def _all_serve(self) -> bool:
        self._cluster.check()
        return all(node.serves() for node in self._nodes)

    def _wait_for_progress(self) -> None:
        goals = [worker.progress + PROGRESS for worker in self._workers]

        def has_progressed() -> bool:
            self._check_workers()
            return all(worker.progress >= goal for worker, goal in zip(self._workers, goals))

        eventually("all clients are served", has_progressed)

    def _check_workers(self) -> None:
        self._cluster.check()
        for worker in self._workers:
            if worker.failure:
                raise worker.failure

    def _compare_states(self) -> None:
        """Compares the state hashes at once. The nodes do so too, but only every ten seconds."""

        def hashes_at_one_entry() -> set[str]:
            nodes = self._cluster.status().get("nodes", [])
            is_one_entry = len({node.get("applied") for node in nodes}) == 1
            return {node["state_hash"] for node in nodes} if is_one_entry else set()

        with contextlib.ExitStack() as pauses:
            for worker in [*self._writers, *self._renewers]:
                pauses.enter_context(worker.paused())
            hashes = eventually("all nodes have applied the same entries", hashes_at_one_entry)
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


@pytest.mark.release
def test_rolling_update(rig: Rig, released: Path) -> None:
    programs = rig.programs
    cluster = Cluster(rig, programs=released).up()
    update = Update(cluster)
    update.roll("update with the level held", programs, held_at=RELEASED_LEVEL)
    update.expect_format(RELEASED_LEVEL, ["setting"] * len(cluster.ids))
    update.roll("back to the released version", released)
    update.roll("update again", programs, held_at=RELEASED_LEVEL)
    update.expect_format(RELEASED_LEVEL, ["setting"] * len(cluster.ids))
    update.roll("release of the hold", programs)
    update.expect_format(NEW_LEVEL, [])
    update.finish()
