"""Clients that write, renew and watch while nodes come and go. They check each answer, and move on after a failure."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator

from rig import Failure, Rig

from .client import Client, Refusal, WatchStream
from .messages import Fields, Message, prefix

# Keys of all clients.
KEYS = prefix(b"load/")
# Time to live of the leases in seconds.
TTL = 10
# Codes with which a request may end while a node stops or the cluster has no leader.
PASSING_CODES = {"UNAVAILABLE", "UNKNOWN", "CANCELLED"}


class Worker(ABC):
    """Thread that repeats a step until it is stopped or fails."""

    def __init__(self, nodes: list[Client]) -> None:
        self.failure: Failure | None = None
        # Number of steps that have succeeded.
        self.progress = 0
        self._nodes = itertools.cycle(nodes)
        self._stopped = threading.Event()
        self._stepping = threading.Lock()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self, rig: Rig) -> None:
        self._thread.start()
        rig.cleanup.callback(self.stop)

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        with self._stepping:
            yield

    @abstractmethod
    def step(self) -> None: ...

    def _run(self) -> None:
        try:
            # The pause bounds the load, and lets `paused` take the lock.
            while not self._stopped.wait(0.005):
                with self._stepping:
                    self.step()
        except Failure as failure:
            self.failure = failure
        except Exception as error:
            self.failure = Failure(f"a worker has crashed: {error!r}")
            raise


class Writer(Worker):
    """Counts up a key. Each transaction also rewrites a second key with `ignore_value`, in a nested one."""

    def __init__(self, nodes: list[Client], name: bytes) -> None:
        super().__init__(nodes)
        self.counter = b"load/counter/" + name
        self.touched = b"load/touched/" + name
        first = [{"request_put": {"key": key, "value": b"1"}} for key in (self.counter, self.touched)]
        # Revision of each version of the two keys, from version 1 on.
        self.revisions: list[int] = [nodes[0].must("Txn", {"success": first}).header.revision]
        # Whether an attempt to write the next version may have been applied.
        self._is_in_doubt = False

    def step(self) -> None:
        version = len(self.revisions)
        answer = next(self._nodes).ask("Txn", self._increment(version))
        if isinstance(answer, Refusal):
            _must_be_passing(answer)
            was_not_applied = answer.code == "UNAVAILABLE" and answer.text.startswith("etcdserver:")
            self._is_in_doubt |= not was_not_applied
            return
        if answer.succeeded:
            counter = answer.responses[0].response_put.prev_kv
            touched = answer.responses[1].response_txn.responses[0].response_put.prev_kv
            found = [(kv.value, kv.mod_revision) for kv in (counter, touched)]
            if found != [(b"%d" % version, self.revisions[-1]), (b"1", self.revisions[-1])]:
                raise Failure(f"wrong previous values after version {version} of {self.counter!r}: {answer}")
            self.revisions.append(answer.header.revision)
        else:
            kvs = answer.responses[0].response_range.kvs
            if not self._is_in_doubt or [kv.version for kv in kvs] != [version + 1]:
                raise Failure(f"version {version} of {self.counter!r} was the last acknowledged one: {answer}")
            self.revisions.append(kvs[0].mod_revision)
        self._is_in_doubt = False
        self.progress += 1

    def _increment(self, version: int) -> Fields:
        count = {"key": self.counter, "value": b"%d" % (version + 1), "prev_kv": True}
        touch = {"key": self.touched, "ignore_value": True, "prev_kv": True}
        return {
            "compare": [{"key": self.counter, "target": "VERSION", "result": "EQUAL", "version": version}],
            "success": [{"request_put": count}, {"request_txn": {"success": [{"request_put": touch}]}}],
            "failure": [{"request_range": {"key": self.counter}}],
        }


class Renewer(Worker):
    """Keeps a lease with one key alive."""

    def __init__(self, nodes: list[Client], name: bytes) -> None:
        super().__init__(nodes)
        self.key = b"load/leased/" + name
        self._lease = nodes[0].must("LeaseGrant", {"TTL": TTL}).ID
        self._granted = time.monotonic()
        nodes[0].must("Put", {"key": self.key, "lease": self._lease})

    def has_outlived_its_grant(self) -> bool:
        return time.monotonic() > self._granted + TTL * 1.2

    def step(self) -> None:
        answer = next(self._nodes).ask("LeaseKeepAlive", {"ID": self._lease})
        if isinstance(answer, Refusal):
            _must_be_passing(answer)
        elif answer.TTL != TTL:
            raise Failure(f"the lease of {self.key!r} has ended: {answer}")
        else:
            self.progress += 1


class Watcher(Worker):
    """Collects all events after a revision. When its stream ends, it continues at the next node."""

    def __init__(self, nodes: list[Client], revision: int) -> None:
        super().__init__(nodes)
        self.events: list[Message] = []
        # Revision of the last event.
        self.revision = revision
        self._stream: WatchStream | None = None

    def step(self) -> None:
        if self._stream is None:
            self._stream = WatchStream(next(self._nodes))
            self._stream.send(create_request=KEYS | {"start_revision": self.revision + 1, "prev_kv": True})
        while (answer := self._stream.receive(0)) is not None:
            if isinstance(answer, Refusal) or answer.canceled:
                self._stream.close()
                self._stream = None
                return
            if answer.events:
                self.events.extend(answer.events)
                self.revision = answer.events[-1].kv.mod_revision
                self.progress += 1


def _must_be_passing(refusal: Refusal) -> None:
    if refusal.code not in PASSING_CODES:
        raise Failure(f"a request was refused: {refusal}")
