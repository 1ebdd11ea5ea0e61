"""Watchers of all keys that move between the sides, and the check that they miss and repeat nothing."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Sequence

from etcd.client import Client, Refusal, WatchStream
from etcd.load import Worker
from etcd.messages import ALL_KEYS, Message
from rig import Failure


class Watcher(Worker):
    """Collects all events after a revision. It goes on at the next member when its stream ends, or after `stay` s."""

    def __init__(self, members: list[Client], revision: int, stay: float = math.inf) -> None:
        super().__init__(members)
        self.events: list[Message] = []
        # Revision of the last event.
        self.revision = revision
        # Ids of the clusters that have sent events.
        self.clusters: set[int] = set()
        self._stay = stay
        self._stream: WatchStream | None = None
        self._leaves_at = 0.0

    def step(self) -> None:
        if self._stream is None:
            self._stream = WatchStream(next(self._nodes))
            self._stream.send(create_request=ALL_KEYS | {"start_revision": self.revision + 1})
            self._leaves_at = time.monotonic() + self._stay
        answer = self._stream.receive(0.05)
        while answer is not None and not isinstance(answer, Refusal) and not answer.canceled:
            self._add(answer)
            answer = self._stream.receive(0)
        if answer is not None or time.monotonic() > self._leaves_at:
            self._stream.close()
            self._stream = None

    def _add(self, answer: Message) -> None:
        if not answer.events:
            return
        # Each revision changes a key, and an answer has whole revisions.
        revisions = sorted({event.kv.mod_revision for event in answer.events})
        if revisions != list(range(self.revision + 1, self.revision + 1 + len(revisions))):
            raise Failure(f"after revision {self.revision}, {answer.header} has sent {revisions[:20]}")
        self.events.extend(answer.events)
        self.revision = revisions[-1]
        self.clusters.add(answer.header.cluster_id)
        self.progress += 1


def check_events(before: Iterable[Message], watchers: Sequence[Watcher], after: Message) -> None:
    """Checks that all watchers have the same events, which lead from the keys `before` to the range `after`."""
    seen = [[it for it in watcher.events if it.kv.mod_revision <= after.header.revision] for watcher in watchers]
    for events in seen[1:]:
        assert len(events) == len(seen[0]), f"one watcher has {len(events)} events, and another {len(seen[0])}"
        for one, other in zip(events, seen[0]):
            assert one == other, f"watchers differ: {one} and {other}"

    keys = {key.key: key for key in before}
    for event in seen[0]:
        old = keys.pop(event.kv.key, None)
        if event.type == event.DELETE:
            assert old, f"a key that does not exist is deleted: {event}"
            continue
        expected = (old.create_revision, old.version + 1) if old else (event.kv.mod_revision, 1)
        assert (event.kv.create_revision, event.kv.version) == expected, f"{event} does not follow from {old}"
        keys[event.kv.key] = event.kv
    assert [keys[name] for name in sorted(keys)] == list(after.kvs), "the events do not lead to the present keys"
