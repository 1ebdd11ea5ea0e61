"""The client's side of `kv.wait`: one call that watches any number of ranges, like epoll."""

from __future__ import annotations

import asyncio
import copy
import itertools
import math
import os
from collections.abc import Awaitable, Mapping
from typing import Any, Callable, NamedTuple

from ..contract import WATCH_WAIT_MS
from ..nodes import as_value, is_over, shared, unwrap
from ..outcome import Compacted, Unavailable
from .cursor import Cursor, Progress
from .long_polls import LongPolls

ADDS_MAX = 256  # in one request
DROPS_MAX = 4_096
REOPEN_PAUSE = 0.05  # seconds after a node lacked the set
REFUSAL_PAUSE = 60.0  # seconds after which a cluster that refused the set is asked again: it may have room by then

Poll = Callable[[str, Mapping[str, Any]], Awaitable[Any]]
"""Calls a method with the client's retries and timeout. The wait `w` of the request is added to that time."""


class Parked(NamedTuple):
    cursor: Cursor
    woken: asyncio.Future[Exception | None]


class WaitSet:
    """The parked waiters of a client. One task keeps the node's copy of the set up to date, and waits on it."""

    def __init__(self, poll: Poll, long_polls: LongPolls) -> None:
        self._poll = poll
        self._long_polls = long_polls
        self._ids = itertools.count()
        self._parked: dict[int, Parked] = {}
        self._task: asyncio.Task[None] | None = None
        self._idle_call: asyncio.Task[Any] | None = None
        self._refused_until = -math.inf
        self._accepted = 0  # number of waiters at the last refusal
        self._reopen()

    def _reopen(self) -> None:
        """Begins a new set. Each cursor keeps the progress of the old one until the node has accepted its range."""
        self._set_id = int.from_bytes(os.urandom(8), "big")
        self._version = 0
        self._progress = Progress()
        self._to_add = set(self._parked)
        self._to_drop: set[int] = set()

    def is_refused(self) -> bool:
        """Returns whether a further waiter must do without the set."""
        return len(self._parked) >= self._accepted and asyncio.get_running_loop().time() < self._refused_until

    def _turn_away(self, ids: list[int]) -> None:
        """Wakes waiters for which the node has no room, and keeps the set from growing for a while."""
        for id in ids:
            self._wake(id)
        self._accepted = len(self._parked)
        self._refused_until = asyncio.get_running_loop().time() + REFUSAL_PAUSE

    async def park(self, cursor: Cursor) -> None:
        """Advances a cursor until its range is ready, or the set is refused. Raises Unavailable."""
        id = next(self._ids)
        parked = self._parked[id] = Parked(cursor, asyncio.get_running_loop().create_future())
        self._to_add.add(id)
        self._interrupt()
        if is_over(self._task):
            self._task = shared(self._run())
        try:
            error = await parked.woken
        except asyncio.CancelledError:
            self._wake(id)
            self._interrupt()
            raise
        if error:
            raise copy.copy(error)  # A shared exception would collect the tracebacks of all waiters.

    def _interrupt(self) -> None:
        if self._idle_call:
            self._idle_call.cancel()

    def _wake(self, id: int, error: Exception | None = None) -> None:
        """Removes a waiter, if it is still parked."""
        parked = self._parked.pop(id, None)
        if not parked:
            return
        parked.cursor.detach()
        if id in self._to_add:
            self._to_add.remove(id)
        else:
            self._to_drop.add(id)
        if not parked.woken.done():
            parked.woken.set_result(error)

    async def _run(self) -> None:
        try:
            while self._parked or self._to_drop:
                is_known = await (self._update() if self._to_add or self._to_drop else self._wait())
                if not is_known:
                    self._reopen()
                    await asyncio.sleep(REOPEN_PAUSE)
        except Exception as error:  # noqa: BLE001 The waiters raise it.
            if _is_refusal(error):
                self._turn_away(list(self._parked))
            for id in list(self._parked):
                self._wake(id, error)
            self._reopen()

    async def _update(self) -> bool:
        """Adds and drops some ranges. Returns whether the node has the set."""
        added = {id: self._parked[id].cursor for id in _take(self._to_add, ADDS_MAX)}
        ranges = [{"i": id, "k": cursor.keys, "r": cursor.at} for id, cursor in added.items()]
        dropped = _take(self._to_drop, DROPS_MAX)
        try:
            reply = await self._poll("wait", self._request(ranges, dropped, 0))
        except Unavailable as error:
            if not added or not _is_refusal(error):
                raise
            # The node keeps the ranges that it has accepted before.
            self._to_drop.update(dropped)
            self._to_add.update(added.keys() & self._parked.keys())
            self._turn_away(list(self._to_add))
            return True

        if reply is None:
            return False

        if not self._to_drop and len(self._to_add) == len(self._parked):
            self._reopen()  # The node has ended the set, because it is empty.
            return True

        self._version += 1
        self._note(reply)
        for id, cursor in added.items():
            if id in self._parked:
                cursor.attach(self._progress)
        return True

    async def _wait(self) -> bool:
        """Waits for a ready range, or for something to add or drop. Returns whether the node has the set."""
        request = self._request([], [], WATCH_WAIT_MS)
        call = self._idle_call = shared(as_value(lambda: self._long_polls.ask("wait", request)))
        await asyncio.wait([call])
        if call.cancelled():
            return True

        reply = unwrap(call.result()) or await self._poll("wait", request)
        if reply is None:
            return False
        self._note(reply)
        return True

    def _request(self, add: list[Any], drop: list[int], wait_ms: int) -> Mapping[str, Any]:
        return {"s": self._set_id, "v": self._version, "a": add, "d": drop, "w": wait_ms}

    def _note(self, reply: Mapping[str, Any]) -> None:
        # The ready cursors leave first: the new revision would carry them past their changes.
        for id in reply["c"]:
            self._wake(id)
        self._progress.revision = reply["r"]
        self._progress.cluster = reply["u"]


def _take(ids: set[int], count: int) -> list[int]:
    return [ids.pop() for _ in range(min(count, len(ids)))]


def _is_refusal(error: Exception) -> bool:
    """Returns whether ordinary long polls may work where the set does not."""
    if isinstance(error, Compacted):
        return True
    return isinstance(error, Unavailable) and error.reason in ("denied", "busy", "too_large", "too_many_keys")
