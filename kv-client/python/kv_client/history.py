"""Reads of the past (MVCC): the versions of a key."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import Any, NamedTuple

from .contract import to_limit
from .items import Ask, Source
from .outcome import Revision
from .pages import PAGE_KEYS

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

    `history` calls the method of that name.
    """

    def __init__(self, history: Ask, key: bytes, limit: int | None) -> None:
        super().__init__()
        self._history = history
        self._key = key
        self._left = (1 << 64) if limit is None else to_limit(limit)
        self._before: Mapping[str, int] | None = None

    async def fetch(self) -> None:
        reply = await self._history({"k": self._key, "b": self._before, "n": min(self._left, PAGE_KEYS)})
        page, writers = reply["v"], reply["w"]
        if self.revision is None:
            self.revision = page["r"]
        self.waiting.extend(map(_version, page["v"], writers))
        self._left -= len(page["v"])

        if page["v"]:
            self._before = {"c": page["c"], "r": page["v"][-1]["r"]}
        self.has_more = bool(page["x"] and page["v"] and self._left)


def _version(version: Mapping[str, Any], user: str | None) -> Version:
    item = version.get("i")
    time = to_time(version["t"]) if version["t"] else None
    return Version(Revision(version["r"]), item.get("v") if item else None, time, user)
