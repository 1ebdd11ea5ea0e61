"""Watches: the changes of a range, through any outage."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Coroutine, Iterator, Mapping
from typing import Any, Callable

from .awaitables import Deferred
from .contract import Change, to_revision
from .items import Ask, AsyncItems, Items, Reader, Run, Source
from .outcome import Compacted, Revision, Unavailable
from .waiting import Cursor

RETRY_PAUSE = 0.2  # seconds after a request that failed: the client has already looked for a node for its whole time

Wait = Callable[[Cursor], Coroutine[Any, Any, Mapping[str, Any]]]
"""Returns the next reply that has changes after a cursor."""

log = logging.getLogger("kv_client")


async def outlast_outages(source: Source[Any], fetch: Callable[[], Awaitable[None]]) -> None:
    """Repeats a request until it is served, or refused for good. Logs each outage once."""
    try:
        while True:
            try:
                return await fetch()
            except Unavailable as error:
                if error.is_final:
                    raise
                if not source.outage:
                    log.warning("a watch waits for the cluster: %s", error)
                source.outage = error
            await asyncio.sleep(RETRY_PAUSE)
    finally:
        source.outage = None


class Changes(Source[Change]):
    """The changes of a range after a revision, or from now on. There is always a next one.

    `read` and `changes_part` call the methods of these names.
    """

    def __init__(self, wait: Wait, read: Ask, changes_part: Ask, keys: Mapping[str, Any], after: int | None) -> None:
        super().__init__()
        self._wait = wait
        self._read = read
        self._changes_part = changes_part
        self._keys = keys
        self._cursor = None if after is None else Cursor(keys, {"c": None, "r": to_revision("after", after)})
        self._offset = 0
        """The place within the next revision, if a part of it was fetched."""

    async def open(self) -> None:
        if not self._cursor:
            page = await self._read({"k": self._keys, "r": None, "n": 1, "w": "k", "c": "l"})
            self._cursor = self._cursor or Cursor(self._keys, page)

    async def fetch(self) -> None:
        # An outage at the start is an error: the watch could not tell from when on it reports changes.
        await self.open()
        await outlast_outages(self, self._fetch_once)

    async def _fetch_once(self) -> None:
        assert self._cursor
        reply = await (self._part(self._cursor) if self._offset else self._whole(self._cursor))
        # The cursor moves last, because other threads conclude from it that a transaction is complete.
        self.waiting.extend([_change(change) for change in reply["c"]])
        self._offset = reply.get("o", 0)
        self._cursor.advance(reply)

    async def _whole(self, cursor: Cursor) -> Mapping[str, Any]:
        try:
            return await self._wait(cursor)
        except Compacted:
            # A node also says so if the next revision is too large for one answer.
            return await self._part(cursor)

    async def _part(self, cursor: Cursor) -> Mapping[str, Any]:
        return await self._changes_part({"k": self._keys, "r": cursor.at, "o": self._offset, "p": False})

    def seen(self) -> int | None:
        if not self._cursor:
            return None
        # Read first: in the loop's thread, the cursor may pass changes that arrive now.
        fetched = self._cursor.revision
        # The waiting changes were not given yet, and may be the rest of a transaction.
        return self.waiting[0].revision - 1 if self.waiting else fetched

    def has_transaction(self) -> bool:
        """Returns whether all changes of the next revision have arrived."""
        return bool(self._cursor and self.waiting and self.waiting[0].revision <= self._cursor.revision)

    def take_transaction(self) -> list[Change]:
        changes = [self.waiting.popleft()]
        while self.waiting and self.waiting[0].revision == changes[0].revision:
            changes.append(self.waiting.popleft())
        return changes


def _change(change: Mapping[str, Any]) -> Change:
    item = change.get("i")
    return Change(change["k"], item["v"] if item else None, Revision(change["r"]))


def _changes_of(reader: Reader[Change]) -> Changes:
    assert isinstance(reader.source, Changes)
    return reader.source


class AsyncWatch(AsyncItems[Change]):
    """Changes for `async for`. In `async with`, the watch is closed at the end."""

    def transactions(self) -> AsyncIterator[list[Change]]:
        """Yields the same changes as one list for each write, so no transaction is seen in part."""
        return _AsyncTransactions(self.reader)


class DeferredWatch(AsyncWatch, Deferred[AsyncWatch]):
    """A watch that begins with `await`, with `async with`, or with the first step of `async for`."""

    def __init__(self, reader: Reader[Change]) -> None:
        AsyncWatch.__init__(self, reader)
        Deferred.__init__(self, AsyncWatch(reader).__aenter__)


class Watch(Items[Change]):
    """Changes for `for`. In `with`, the watch is closed at the end."""

    def transactions(self) -> Iterator[list[Change]]:
        """Yields the same changes as one list for each write, so no transaction is seen in part."""
        return _Transactions(self._reader, self._run)


# These two are no generators, which would end with their first timeout.


class _AsyncTransactions(AsyncIterator[list[Change]]):
    def __init__(self, reader: Reader[Change]) -> None:
        self._reader = reader

    async def __anext__(self) -> list[Change]:
        changes = _changes_of(self._reader)
        if not await self._reader.wait(changes.has_transaction):
            raise StopAsyncIteration
        return changes.take_transaction()


class _Transactions(Iterator[list[Change]]):
    def __init__(self, reader: Reader[Change], run: Run) -> None:
        self._reader = reader
        self._run = run

    def __next__(self) -> list[Change]:
        changes = _changes_of(self._reader)
        if not self._reader.block(changes.has_transaction, self._run):
            raise StopIteration
        return changes.take_transaction()
