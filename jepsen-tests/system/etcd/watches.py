"""Watches on both stores. How events are grouped into messages depends on timing, so their sequences are compared."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable

from rig import PATIENCE, Failure

from .canonical import differences, hide_ids
from .client import Client, Refusal, WatchStream
from .messages import CLASSES, Fields, Message
from .pair import Login, Pair

PUT = 0
DELETE = 1


class Log:
    """All that one stream has received."""

    def __init__(self, name: str, client: Client, token: str) -> None:
        self.stream = WatchStream(client, token)
        # Answers to creations, in the order of the requests.
        self.created: deque[Message] = deque()
        # By watch: one answer that has all its events, and the reason of its end if it was canceled.
        self.merged: dict[int, Message] = defaultdict(CLASSES["WatchResponse"])
        self._name = name
        # By watch: the last revision that is complete.
        self._revisions: dict[int, int] = defaultdict(int)

    def read_until(self, what: str, is_done: Callable[[], object]) -> None:
        while not is_done():
            answer = self.stream.receive()
            if answer is None or isinstance(answer, Refusal):
                raise Failure(f"{self._name}, waiting for {what}: {answer or f'nothing for {PATIENCE:.0f} s'}")
            self._take(answer)

    def wait_for(self, watch: int, revision: int) -> None:
        """Reads until a watch has reported a revision or was canceled."""
        self.read_until(
            f"revision {revision} in watch {watch}",
            lambda: self.merged[watch].canceled or self._revisions[watch] >= revision,
        )

    def _take(self, answer: Message) -> None:
        if answer.created:
            hide_ids(answer)
            self.created.append(answer)
            return
        watch = answer.watch_id
        if answer.events:
            if answer.events[0].kv.mod_revision <= self._revisions[watch]:
                raise Failure(f"{self._name}: watch {watch} repeats a revision, or splits it without fragments")
            if answer.header.revision < answer.events[-1].kv.mod_revision:
                raise Failure(f"{self._name}: watch {watch} has events that are newer than their header")
            if not answer.fragment:
                self._revisions[watch] = answer.events[-1].kv.mod_revision
        answer.ClearField("header")
        answer.ClearField("fragment")
        # A progress notice, which has nothing else, leaves no trace.
        answer.ClearField("watch_id")
        self.merged[watch].MergeFrom(answer)


class Watches:
    """One stream to one of our nodes, and one to etcd, which get the same requests."""

    def __init__(self, pair: Pair, login: Login | None = None) -> None:
        self._pair = pair
        self._login = login or pair.root
        self._node = pair.random.choice(pair.nodes)
        self._logs = [Log("ours", self._node, self._login.ours), Log("etcd", pair.etcd, self._login.etcd)]
        # Requests of the watches that both stores have created, by id.
        self.requests: dict[int, Fields] = {}

    def create(self, *requests: Fields) -> None:
        # A watch without a start begins at the revision of its node.
        self._node.revision(self._pair.root.ours)
        for log in self._logs:
            for request in requests:
                log.stream.send(create_request=request)
        for request in requests:
            ours, etcd = (self._next_creation(log) for log in self._logs)
            if etcd.canceled:
                # `Known.DENIED_WATCH`: etcd 3.5.1 sends the id from the request, and later versions -1.
                etcd.watch_id = -1
            lines = differences(ours, etcd)
            self._pair.note("creation of a watch", request, self._login, lines)
            if not ours.canceled and not etcd.canceled and ours.watch_id == etcd.watch_id:
                self.requests[etcd.watch_id] = request

    def cancel(self, watch: int) -> None:
        for log in self._logs:
            log.stream.send(cancel_request={"watch_id": watch})
        if watch in self.requests:
            self.wait_for(watch, 2**63)

    def wait_for(self, watch: int, revision: int) -> None:
        for log in self._logs:
            log.wait_for(watch, revision)

    def finish(self, compacted: int = 0) -> None:
        """Compares all that has been read, and closes the streams. `compacted` is the last compaction's revision."""
        for log in self._logs:
            log.stream.close()
        for watch in sorted({watch for log in self._logs for watch in log.merged}):
            ours, etcd = (self._comparable(log.merged[watch], compacted) for log in self._logs)
            self._pair.note("events of a watch", self.requests.get(watch, {}), self._login, differences(ours, etcd))

    @staticmethod
    def _next_creation(log: Log) -> Message:
        log.read_until("the creation of a watch", lambda: log.created)
        return log.created.popleft()

    def _comparable(self, merged: Message, compacted: int) -> Message:
        """Removes the events of `Known.PUT_AND_DELETED`, and what `Known.EVENTS_AT_COMPACTION` loses."""
        for index in reversed(range(len(merged.events))):
            event = merged.events[index]
            revision = event.kv.mod_revision
            if revision in self._pair.overlapping or (revision == compacted and event.type == DELETE):
                del merged.events[index]
            elif revision == compacted:
                event.ClearField("prev_kv")
        return merged
