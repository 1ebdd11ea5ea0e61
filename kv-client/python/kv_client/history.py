"""Reads of the past (MVCC): the versions of a key, and keys as they were at a revision."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import Any, NamedTuple

from .contract import Entry, Found, to_revision
from .items import PAGE_KEYS, Ask, Source
from .outcome import NoSuchMethod, Revision, Unavailable, is_denial

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


class Version(NamedTuple):
    """One write of a key."""

    revision: Revision
    value: bytes | None
    """`None` if the write removed the key."""
    time: datetime | None
    """Wall clock of the leader, in UTC; `None` if the write is older than the clock of the cluster."""
    user: str | None
    """Writer; `None` if the store does not know one."""


def to_time(ms: int) -> datetime:
    """Converts milliseconds since the Unix epoch."""
    return EPOCH + timedelta(milliseconds=ms)


class Versions(Source[Version]):
    """The kept versions of a key, newest first. `revision` is that of the first page.

    `history` and `versions` call the methods of these names.
    """

    def __init__(self, history: Ask, versions: Ask, key: bytes, limit: int | None) -> None:
        if limit is not None and (isinstance(limit, bool) or not isinstance(limit, int)):
            raise TypeError(f"limit must be an int, not {type(limit).__name__}")
        if limit is not None and limit < 1:
            raise ValueError(f"limit must be at least 1, not {limit}")
        super().__init__(history, {}, -1)
        self._without_writers = versions
        self._key = key
        self._left = (1 << 64) if limit is None else limit
        self._before: Mapping[str, int] | None = None

    async def fetch(self) -> bool:
        if self._left and not self.waiting:
            page, writers = await self._page({"k": self._key, "b": self._before, "n": min(self._left, PAGE_KEYS)})
            self.revision = page["r"] if self.revision < 0 else self.revision
            self.waiting.extend(map(_version, page["v"], writers))
            if page["x"] and self.waiting:
                self._left -= len(self.waiting)
                self._before = {"c": page["c"], "r": self.waiting[-1].revision}
            else:
                self._left = 0
        return bool(self.waiting)

    async def _page(self, request: Mapping[str, Any]) -> tuple[Mapping[str, Any], list[str | None]]:
        try:
            reply = await self.ask(request)
            return reply["v"], reply["w"]
        except Unavailable as error:
            is_older_node = isinstance(error, NoSuchMethod) or (error.reason == "denied" and not is_denial(error))
            if not is_older_node:
                raise
        page = await self._without_writers(request)
        return page, [None] * len(page["v"])


def _version(version: Mapping[str, Any], user: str | None) -> Version:
    item = version.get("i")
    time = to_time(version["t"]) if version["t"] else None
    return Version(Revision(version["r"]), item.get("v") if item else None, time, user)


class PastPages(Source[Entry]):
    """The keys of a range as they were at one revision, in their order. `ask` calls `kv.read`."""

    def __init__(self, ask: Ask, keys: Mapping[str, Any], values: bool, stale: bool, revision: int) -> None:
        super().__init__(ask, keys, to_revision("revision", revision))
        wanted = "v" if values else "k"
        self._request = {"k": keys, "r": {"r": self.revision}, "n": PAGE_KEYS, "w": wanted, "c": "s" if stale else "l"}

    async def fetch(self) -> bool:
        while self._request and not self.waiting:
            page = await self.ask(self._request)
            self.waiting.extend(Entry(item["k"], item.get("v"), Revision(item["m"])) for item in page["k"])
            rest = {"f": page.get("x"), "t": self.keys["t"]}
            at = {"c": page["c"], "r": self.revision}
            self._request = {} if rest["f"] is None else {**self._request, "k": rest, "r": at}
        return bool(self.waiting)

    async def found(self) -> Found:
        """Reads a range that has one key."""
        if not await self.fetch():
            return Found(None, None, self.revision, 0.0)
        entry = self.waiting.popleft()
        return Found(entry.value, entry.mod_revision, self.revision, 0.0)
