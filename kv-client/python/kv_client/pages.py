"""Lists: the keys of a range at one revision."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from .contract import to_limit, to_revision
from .items import Ask, Source
from .outcome import Entry, Found, Revision

PAGE_KEYS = 1000


class Pages(Source[Entry]):
    """The keys of a range in their order, at `revision` or else at that of the first page. `read` calls `kv.read`."""

    def __init__(
        self,
        read: Ask,
        keys: Mapping[str, Any],
        *,
        values: bool = True,
        stale: bool = False,
        revision: int | None = None,
        limit: int | None = None,
    ) -> None:
        super().__init__()
        self._read = read
        self._left = math.inf if limit is None else to_limit(limit)
        at = None if revision is None else {"r": to_revision("revision", revision)}
        self._request: dict[str, Any] = {"k": keys, "r": at, "w": "v" if values else "k", "c": "s" if stale else "l"}

    async def fetch(self) -> None:
        page = await self._read({**self._request, "n": min(self._left, PAGE_KEYS)})
        self.revision = page["r"]
        self.waiting.extend(to_entries(page["k"]))
        self._left -= len(page["k"])

        self._request["k"] = {"f": page.get("x"), "t": self._request["k"]["t"]}
        self._request["r"] = {"c": page["c"], "r": page["r"]}
        self.has_more = page.get("x") is not None and self._left > 0

    async def all(self) -> list[Entry]:
        while self.has_more:
            await self.fetch()
        return list(self.waiting)


def to_entries(items: list[Mapping[str, Any]]) -> list[Entry]:
    new = tuple.__new__  # `Entry(..)` would run a function of Python for each key.
    return [new(Entry, (item["k"], item.get("v"), Revision(item["m"]))) for item in items]


def to_found(entries: list[Entry], revision: int) -> Found:
    """Converts the entries of a range that has one key."""
    if not entries:
        return Found(None, None, revision, 0.0)
    return Found(entries[0].value, entries[0].mod_revision, revision, 0.0)
