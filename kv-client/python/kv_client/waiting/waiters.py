"""Chooses how each waiter waits: the first few have a long poll each, and all others share a wait set."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, NamedTuple

from ..contract import WATCH_WAIT_MS
from ..nodes import Nodes
from ..turns import Gate
from .cursor import Cursor
from .long_polls import LongPolls
from .wait_set import Poll, WaitSet

LONG_POLLS_MAX = 16

Reply = Mapping[str, Any]


class Query(NamedTuple):
    """A wait with `kv.changes`. With `before`, it also returns the states before the changes."""

    cursor: Cursor
    before: bool

    def request(self, wait_ms: int = WATCH_WAIT_MS) -> Mapping[str, Any]:
        return {"k": self.cursor.keys, "r": self.cursor.at, "w": wait_ms, "p": self.before}


class Waiters:
    """All tasks of a client that wait for changes."""

    def __init__(self, nodes: Nodes, poll: Poll) -> None:
        self._poll = poll
        self._long_polls = LongPolls(nodes)
        self._set = WaitSet(poll, self._long_polls)
        self._polling = 0
        self._fetches = Gate()

    async def changes(self, cursor: Cursor, before: bool) -> Reply:
        """Returns the next reply that has changes. Raises Unavailable or Compacted.

        The cursor advances only over revisions without changes, so a caller that is cancelled misses nothing.
        """
        query = Query(cursor, before)
        while True:
            if self._polling < LONG_POLLS_MAX:
                reply = await self._wait_alone(query)
            elif self._set.is_refused():
                reply = await self._wait_without_set(query)
            else:
                reply = await self._wait_in_set(query)
            if reply:
                if reply["c"]:
                    return reply
                cursor.advance(reply)

    async def _wait_alone(self, query: Query) -> Reply | None:
        self._polling += 1
        try:
            # The short poll finds a node.
            reply: Reply | None = await self._poll("changes", query.request())
            while reply and not reply["c"]:
                reply = await self._long_poll_after(reply, query)
            return reply
        finally:
            self._polling -= 1

    async def _wait_in_set(self, query: Query) -> Reply | None:
        await self._set.park(query.cursor)
        return None if self._set.is_refused() else await self._fetch(query, WATCH_WAIT_MS)

    async def _wait_without_set(self, query: Query) -> Reply | None:
        reply: Reply | None = await self._fetch(query, 0)
        while reply and not reply["c"] and self._set.is_refused():
            reply = await self._long_poll_after(reply, query)
        if not reply:
            await asyncio.sleep(WATCH_WAIT_MS / 1000)  # The node may have no room for another long poll.
        return reply

    async def _long_poll_after(self, empty: Reply, query: Query) -> Reply | None:
        query.cursor.advance(empty)
        return await self._long_polls.ask("changes", query.request())

    async def _fetch(self, query: Query, wait_ms: int) -> Reply:
        """Polls once. The timeout begins with the caller's turn, so any number of waiters may wake together."""
        async with self._fetches.passing():
            reply: Reply = await self._poll("changes", query.request(wait_ms))
        return reply
