"""Flows that wait for keys without a worker (kv-client/FLOW-RECORDS.md, "Waits for keys").

Such a flow leaves a wait in the store. Each worker knows the waits of its kinds, and follows their keys. When a key
exists, it removes the wait and the claim of the flow, and a worker takes the flow.

No key is missed: a worker reads the key once after it has noted a wait, and follows it from before that read on.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Container, Coroutine
from typing import Any

from ..contract import TXN_KEYS_MAX
from ..nodes import shared
from ..outcome import NotCommitted, Unavailable, is_denial
from ..transaction import Attach, Transaction, absent, delete, nested, of_key, put, unchanged
from ..waiting import Cursor
from .cover import Cover, Span
from .journal import Journal
from .records import Wait, pack, unpack
from .retention import Retention
from .store import FAILURES, RETRY_PAUSE, At, Item, ItemChange, Store

PARKED = 3_600.0  # seconds after which the lease of a wait ends, and its function runs again
TIMER_NEAR_MS = 2 * 3_600_000  # A timer that ends within this time may end before that lease.
PERIOD = 600.0  # seconds after which all waits are read again, so that the watches shrink to the present ones
READS_MAX = 32  # at the same time
REMOVED_MAX = TXN_KEYS_MAX // 3  # keys in one transaction: each is a nested one with a condition and an operation

log = logging.getLogger("kv_client")


class WaitLeases:
    """Leaves flows to their waits. Many flows share one lease, which is not renewed."""

    def __init__(self) -> None:
        self._retention = Retention(PARKED)
        self._granting = asyncio.Lock()  # Flows that begin to wait at once must not get a lease each.

    async def leave(self, journal: Journal, step: str, key: bytes, timer: int | None) -> None:
        """Raises one of FAILURES if this is not known to be done, for example because the key exists now.

        `timer`: the lease that ends at the timeout of the step.
        """
        store = journal.store
        if timer is not None and await store.left_ms(timer) <= TIMER_NEAR_MS:
            await store.commit(_leaving(journal, step, key, timer))
            return
        async with self._granting:
            attach, grant_ms = self._retention.next()
            leave = _leaving(journal, step, key, attach)
            if grant_ms is not None:
                leave.grant_ms = grant_ms
                self._retention.committed(await store.commit(leave))
                return
        try:
            await store.commit(leave)
        except NotCommitted as error:
            self._retention.refused(error)
            raise


def _leaving(journal: Journal, step: str, key: bytes, lease: Attach) -> Transaction:
    keys = journal.store.keys
    wait: Wait = {"kind": journal.flow["kind"], "key": key}
    then = [
        put(keys.wait(key, journal.id, step), pack(wait), lease),
        put(keys.claim(journal.id), f"{step}/".encode(), lease),
        # The flow has not ended this worker, although it may wake without progress.
        delete(keys.losses(journal.id)),
    ]
    return Transaction([journal.fence, absent(key)], then)


async def wake(store: Store, kinds: Container[str]) -> None:
    """Wakes the flows of these kinds until it is cancelled. Raises a denial of a request for the keys of flows."""
    while True:
        try:
            await _Period(store, kinds).run()
        except FAILURES as error:
            if is_denial(error):
                raise
            log.debug("the waits of flows are read again: %s", error)
        await asyncio.sleep(RETRY_PAUSE)


class _Follower:
    """Watch of one span of keys."""

    task: asyncio.Task[None]

    def __init__(self, cursor: Cursor) -> None:
        self.cursor = cursor


class _Period:
    """The time between two reads of all waits. It ends early if a request fails."""

    def __init__(self, store: Store, kinds: Container[str]) -> None:
        self._store = store
        self._kinds = kinds
        self._waits: dict[bytes, dict[bytes, int]] = {}  # by awaited key: the keys of its waits, with their revisions
        self._due: set[bytes] = set()  # awaited keys that may exist
        self._has_due = asyncio.Event()
        self._denied: set[bytes] = set()  # awaited keys that this user may not read
        self._cover: Cover[_Follower] = Cover()
        self._denied_spans: set[Span] = set()  # This user may not watch them as a whole.
        self._singles: dict[bytes, asyncio.Task[None]] = {}  # the watches of the awaited keys in those spans
        self._tasks: set[asyncio.Task[None]] = set()
        self._failure: asyncio.Future[BaseException] = asyncio.get_running_loop().create_future()

    async def run(self) -> None:
        try:
            async for waits, at in self._store.pages(self._store.keys.group("waits")):
                for wait in waits:
                    self._add(wait, at)
            self._start(self._follow_waits(at))
            self._start(self._check_due())
            await asyncio.wait([self._failure], timeout=PERIOD)
            if self._failure.done():
                raise self._failure.result()
        finally:
            for task in self._tasks:
                task.cancel()

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = shared(work)
        self._tasks.add(task)
        task.add_done_callback(self._note_end)
        return task

    def _note_end(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error and not self._failure.done():
            self._failure.set_result(error)

    # --- waits -------------------------------------------------------------------------------------------------------

    async def _follow_waits(self, after: At) -> None:
        cursor = Cursor(self._store.keys.group("waits"), after)
        while True:
            for change in await self._store.changes(cursor):
                self._note(change, cursor.at)

    def _note(self, change: ItemChange, at: At) -> None:
        if change.item:
            self._add(change.item, at)
        elif change.before:
            self._remove(change.before)

    def _add(self, wait: Item, at: At) -> None:
        """Follows the key of a wait. `at` is any revision that has passed, because the key is also read."""
        key = self._awaited(wait)
        if key is None:
            return
        self._waits.setdefault(key, {})[wait.key] = wait.modified
        self._mark_due(key)
        if any(span.contains(key) for span in self._denied_spans):
            self._follow_single(key, at)
            return

        def follow(span: Span, replaced: list[_Follower]) -> _Follower:
            oldest = min([at, *(old.cursor.at for old in replaced)], key=lambda after: after["r"])
            follower = _Follower(Cursor(span.range(), oldest))
            follower.task = self._start(self._follow_span(span, follower.cursor))
            for old in replaced:
                old.task.cancel()
            return follower

        self._cover.add(key, follow)

    def _remove(self, wait: Item) -> None:
        key = self._awaited(wait)
        if key is None or key not in self._waits:
            return
        self._waits[key].pop(wait.key, None)
        if not self._waits[key]:
            del self._waits[key]
            if key in self._singles:
                self._singles.pop(key).cancel()
            follower = self._cover.remove(key)
            if follower:
                follower.task.cancel()

    def _awaited(self, wait: Item) -> bytes | None:
        """Returns the key for which a flow waits, if this worker serves its kind."""
        try:
            record = unpack(Wait, wait.value)
        except ValueError:
            return None
        return record["key"] if record["kind"] in self._kinds else None

    # --- awaited keys ------------------------------------------------------------------------------------------------

    async def _follow_span(self, span: Span, cursor: Cursor) -> None:
        await self._follow_until_denied(cursor)
        self._denied_spans.add(span)
        for key in filter(span.contains, self._waits):
            self._follow_single(key, cursor.at)

    def _follow_single(self, key: bytes, after: At) -> None:
        if key not in self._singles:
            self._singles[key] = self._start(self._follow_until_denied(Cursor(of_key(key), after)))

    async def _follow_until_denied(self, cursor: Cursor) -> None:
        try:
            while True:
                for change in await self._store.changes(cursor, before=False):
                    if change.item and change.key in self._waits:
                        self._mark_due(change.key)
        except Unavailable as error:
            if not is_denial(error):
                raise

    def _mark_due(self, key: bytes) -> None:
        if key not in self._denied:
            self._due.add(key)
            self._has_due.set()

    async def _check_due(self) -> None:
        while True:
            await self._has_due.wait()
            self._has_due.clear()
            while self._due:
                keys = [self._due.pop() for _ in range(min(len(self._due), READS_MAX))]
                await asyncio.gather(*map(self._check, keys))

    async def _check(self, key: bytes) -> None:
        """Wakes the flows that wait for a key, if it exists."""
        # Only the waits from before the read: for a later one, the key may have been removed again.
        waits = dict(self._waits.get(key, {}))
        try:
            if not waits or not await self._store.has_keys(of_key(key)):
                return
        except Unavailable as error:
            if not is_denial(error):
                raise
            # This must not hold up the other flows. This one is stuck when the lease of its wait has ended.
            self._denied.add(key)
            return
        # By key, because a transaction may change each one only once.
        removed: dict[bytes, int] = {}
        for wait, revision in waits.items():
            claim = self._store.keys.claim(self._store.keys.waiting_flow(wait))
            removed[wait] = revision
            removed[claim] = max(revision, removed.get(claim, 0))
            if len(removed) + 2 > REMOVED_MAX:
                await self._remove_unchanged(removed)
                removed = {}
        if removed:
            await self._remove_unchanged(removed)

    async def _remove_unchanged(self, revisions: dict[bytes, int]) -> None:
        removals = [Transaction([unchanged(key, revision)], [delete(key)], []) for key, revision in revisions.items()]
        await self._store.commit(Transaction(then=[nested(removal) for removal in removals]))
