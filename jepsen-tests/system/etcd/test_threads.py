"""Lists, watches and backups on more threads than cores, while files are reused and a member's state is replaced.

Seeds do not reach what real threads can break. So each value tells its key and its transaction, and every reader checks that.
"""

from __future__ import annotations

import functools
import hashlib
import itertools
from collections.abc import Iterable

from rig import Cluster, Failure, Rig, eventually

from .client import Client, Refusal, WatchStream, connect
from .load import Worker
from .messages import Message, prefix

KEYS = prefix(b"stress/")
GROUP_COUNT = 32
# Sizes of the values that one transaction writes: in the index, in a row, and in pieces.
SIZES = (96, 4_800, 9_600, 32_000, 160_000)
# Number of transactions that exceed the log which a leader keeps for a member, 256 MiB.
BEYOND_THE_LOG = 1_500


def value_of(key: bytes, stamp: int) -> bytes:
    size = SIZES[int(key[-1:])]
    return stamp.to_bytes(8, "big") + hashlib.shake_128(b"%s %d" % (key, stamp)).digest(size)


def stamp_of(kv: Message) -> int:
    """Returns the number of the transaction that has written a value, after checking all its bytes."""
    stamp = int.from_bytes(kv.value[:8], "big")
    if kv.value != value_of(kv.key, stamp):
        raise Failure(f"{kv.key!r} has {len(kv.value)} bytes that were never written to it")
    return stamp


def check_state(kvs: Iterable[Message]) -> None:
    for group, members in itertools.groupby(kvs, lambda kv: kv.key[:-1]):
        stamps = [stamp_of(kv) for kv in members]
        if stamps != stamps[:1] * len(SIZES):
            raise Failure(f"{group!r} has the values of the transactions {stamps}")


class Writer(Worker):
    def __init__(self, nodes: list[Client], first: int) -> None:
        super().__init__(nodes)
        self._stamps = itertools.count(first)

    def step(self) -> None:
        stamp = next(self._stamps)
        keys = [b"stress/%02d/%d" % (stamp % GROUP_COUNT, index) for index in range(len(SIZES))]
        puts = [{"request_put": {"key": key, "value": value_of(key, stamp)}} for key in keys]
        if not isinstance(next(self._nodes).ask("Txn", {"success": puts}), Refusal):
            self.progress += 1


class Lister(Worker):
    """Lists the present state of one node, and one from which the first values have left the memory."""

    def step(self) -> None:
        node = next(self._nodes)
        present = node.ask("Range", KEYS | {"serializable": True})
        if isinstance(present, Refusal):
            return
        check_state(present.kvs)
        earlier = node.ask("Range", KEYS | {"serializable": True, "revision": max(1, present.header.revision - 100)})
        if not isinstance(earlier, Refusal):
            check_state(earlier.kvs)
        self.progress += 1


class Watcher(Worker):
    """Watches one group. It begins again if its node has skipped changes."""

    _stream: WatchStream | None = None

    def step(self) -> None:
        if self._stream is None:
            self._stream = WatchStream(next(self._nodes))
            self._stream.send(create_request=prefix(b"stress/00/") | {"prev_kv": True})
        answer = self._stream.receive(1)
        if answer is None:
            return
        if isinstance(answer, Refusal) or answer.canceled:
            self._stream.close()
            self._stream = None
            return
        for _, events in itertools.groupby(answer.events, lambda event: event.kv.mod_revision):
            changes = list(events)
            check_state(event.kv for event in changes)
            check_state(event.prev_kv for event in changes if event.prev_kv.key)
            self.progress += 1


def test_readers_on_many_threads_get_whole_states(rig: Rig) -> None:
    cluster = Cluster(rig, options={"threads": 16, "memory": "256MiB", "history-size": "32MiB"}).up()
    nodes = dict(zip(cluster.ids, connect(cluster)))
    lagging = next(node for node in cluster.ids if node != cluster.leader())
    others = [client for node, client in nodes.items() if node != lagging]
    writers = [Writer(others, first) for first in (0, 1 << 32)]
    readers = [kind([client]) for client in nodes.values() for kind in (Lister, Watcher)]
    for worker in [*writers, *readers]:
        worker.start(rig)

    def advance(workers: Iterable[Worker], steps: int) -> None:
        for _ in range(0, steps, 10):
            goals = {worker: worker.progress + min(steps, 10) for worker in workers}
            eventually("the clients are served", functools.partial(have_reached, goals))

    def have_reached(goals: dict[Worker, int]) -> bool:
        cluster.check()
        for worker in [*writers, *readers]:
            if worker.failure:
                raise worker.failure
        return all(worker.progress >= goal for worker, goal in goals.items())

    advance(readers, 3)
    with cluster.paused(lagging):
        advance(writers, BEYOND_THE_LOG // len(writers))
    for number in range(3):
        cluster.kv("snapshot", "save", cluster.data(lagging).parent / f"backup{number}")
        advance(readers, 3)
    for writer in writers:
        writer.stop()

    states = [client.must("Range", KEYS).kvs for client in nodes.values()]
    check_state(states[0])
    if len(states[0]) != GROUP_COUNT * len(SIZES) or any(state != states[0] for state in states):
        raise Failure("the nodes end with different keys")
