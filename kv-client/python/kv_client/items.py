"""Listings and watches: items that come several at a time and are given one by one."""

from __future__ import annotations

from collections import deque
from typing import Any, Callable, Coroutine, Deque, Generic, Mapping, TypeVar

from .contract import Change, Entry
from .outcome import Compacted, NoSuchMethod, Revision
from .waiting import Cursor

PAGE_KEYS = 1000

Item = TypeVar("Item")
Ask = Callable[[Any], Coroutine[Any, Any, Mapping[str, Any]]]
Wait = Callable[[Cursor], Coroutine[Any, Any, Mapping[str, Any]]]
"""Returns the next reply that has changes after a cursor."""


class Source(Generic[Item]):
    """`ask` sends a request to the cluster. `revision`: a watch after it misses nothing that the items do not tell."""

    def __init__(self, ask: Ask, keys: Mapping[str, Any], revision: int) -> None:
        self.ask, self.keys, self.revision = ask, keys, revision
        self.waiting: Deque[Item] = deque()

    async def fetch(self) -> bool:
        """Puts the next items into `waiting`; returns whether there are any."""
        raise NotImplementedError

    def seen(self) -> int:
        return self.revision


class Pages(Source[Entry]):
    """The keys of a range, in their order. `revision` is that of the first page."""

    def __init__(self, ask: Ask, keys: Mapping[str, Any], values: bool, stale: bool) -> None:
        super().__init__(ask, keys, -1)
        self.request = {"k": keys, "n": PAGE_KEYS, "v": values, "c": "s" if stale else "l"}

    async def fetch(self) -> bool:
        while self.request and not self.waiting:
            page = await self.ask(self.request)
            self.revision = page["r"] if self.revision < 0 else self.revision
            self.waiting.extend(Entry(entry["k"], entry.get("v"), Revision(entry["m"])) for entry in page["k"])
            remaining = {"f": page.get("n"), "t": self.keys["t"]}
            self.request = {**self.request, "k": remaining} if remaining["f"] is not None else {}
        return bool(self.waiting)


class Changes(Source[Change]):
    """The changes of a range after a revision, in the order of revisions. There is always a next one."""

    def __init__(self, wait: Wait, ask_part: Ask, keys: Mapping[str, Any], revision: int) -> None:
        super().__init__(ask_part, keys, revision)
        self._wait = wait
        self._cursor = Cursor(keys, {"c": None, "r": revision})
        self.offset = 0
        """The place within the next revision, if a part of it was fetched."""

    async def fetch(self) -> bool:
        while not self.waiting:
            if self.offset:
                await self._fetch_part()
            else:
                await self._fetch_whole()
        return True

    async def _fetch_whole(self) -> None:
        try:
            news = await self._wait(self._cursor)
        except Compacted as compacted:
            # A node also says so if the next revision is too large for one answer.
            try:
                await self._fetch_part()
            except NoSuchMethod:
                raise compacted from None
            return
        self.waiting.extend(Change(change["k"], change.get("v"), Revision(change["r"])) for change in news["c"])
        self._cursor.advance(news["r"])

    async def _fetch_part(self) -> None:
        part = await self.ask({"k": self.keys, "r": self._cursor.at, "o": self.offset, "p": False})
        for change in part["c"]:
            item = change.get("i")
            self.waiting.append(Change(change["k"], item["v"] if item else None, Revision(change["r"])))
        self._cursor.advance(part["r"])
        self.offset = part["o"]

    def seen(self) -> int:
        # What waits was not given yet, and may be the rest of a transaction.
        return self.waiting[0].revision - 1 if self.waiting else self._cursor.revision


class AsyncItems(Generic[Item]):
    """Items for `async for`. After an exception it can be asked for more, and nothing is missing."""

    def __init__(self, source: Source[Item]) -> None:
        self.source = source

    @property
    def revision(self) -> int:
        """`watch(.., after=revision)` misses nothing that these items have not told."""
        return self.source.seen()

    def __aiter__(self) -> AsyncItems[Item]:
        return self

    async def __anext__(self) -> Item:
        if not self.source.waiting and not await self.source.fetch():
            raise StopAsyncIteration
        return self.source.waiting.popleft()


class Items(Generic[Item]):
    """Items for `for`. After an exception it can be asked for more, and nothing is missing."""

    def __init__(self, source: Source[Item], run: Callable[[Coroutine[Any, Any, bool]], bool]) -> None:
        self.source, self._run = source, run

    @property
    def revision(self) -> int:
        """`watch(.., after=revision)` misses nothing that these items have not told."""
        return self.source.seen()

    def __iter__(self) -> Items[Item]:
        return self

    def __next__(self) -> Item:
        if not self.source.waiting and not self._run(self.source.fetch()):
            raise StopIteration
        return self.source.waiting.popleft()
