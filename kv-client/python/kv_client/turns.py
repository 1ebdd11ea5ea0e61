"""Limits on concurrent work. If a burst of requests were sent at once, none would be answered in time."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import heapq
import itertools
import math
from collections.abc import AsyncIterator
from typing import NamedTuple

from .outcome import Unavailable, is_outage

IN_FLIGHT_MAX = 64  # requests of one lane
WRITES_MAX = 128  # More, because each waits for the disks of a quorum.
GATE_WIDTH = 32  # less than a lane, which leaves room for the calls of the program
ANSWER_SHARE = 0.2  # of its time that a request does not spend in the queue: a write that is cut off would be unknown


class Ticket(NamedTuple):
    rank: float
    arrival: int
    turn: asyncio.Future[None]
    """Cancelled if its caller has left."""


class Turns:
    """A semaphore that serves the lowest rank first, and equal ranks in the order of their arrival."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._heap: list[Ticket] = []
        self._arrivals = itertools.count()
        self._waiting = 0

    async def take(self, seconds: float | None = None, rank: float = 0) -> bool:
        """Returns whether the caller got a turn in this time. If so, it must give it back."""
        if self._free:
            self._free -= 1
            return True

        # Callers that give up must not fill the memory while no turn comes back.
        if len(self._heap) > 2 * self._waiting:
            self._heap = sorted(ticket for ticket in self._heap if not ticket.turn.cancelled())

        turn = asyncio.get_running_loop().create_future()
        heapq.heappush(self._heap, Ticket(rank, next(self._arrivals), turn))
        self._waiting += 1
        try:
            await asyncio.wait([turn], timeout=seconds)
        except asyncio.CancelledError:
            if turn.done():
                self.give_back()
            raise
        finally:
            self._waiting -= 1
            turn.cancel()
        return not turn.cancelled()

    def give_back(self) -> None:
        while self._heap:
            turn = heapq.heappop(self._heap).turn
            if not turn.cancelled() and not turn.get_loop().is_closed():
                turn.set_result(None)
                return
        self._free += 1


class Lane(Turns):
    """The turns of one class of requests. The earliest deadline goes first, such as the renewal of a short lease."""

    async def enter(self, deadline: float) -> None:
        """Takes a turn, or raises Unavailable."""
        left = deadline - asyncio.get_running_loop().time()
        if not await self.take(left * (1 - ANSWER_SHARE), rank=deadline):
            raise Unavailable("deadline", "the request was not sent: it timed out behind others of this client")


class Gate:
    """Paces work that has no timeout as a whole. The time of its requests begins once it has passed the gate."""

    def __init__(self) -> None:
        self._turns = Turns(GATE_WIDTH)
        self._outage: Unavailable | None = None

    @contextlib.asynccontextmanager
    async def passing(self) -> AsyncIterator[None]:
        """Raises Unavailable if others found no node while this caller queued. Otherwise timeouts would add up."""
        earlier_outage = self._outage
        await self._turns.take()
        if self._outage and self._outage is not earlier_outage:
            self._turns.give_back()
            raise copy.copy(self._outage)

        try:
            yield
        except Unavailable as error:
            if is_outage(error):
                self._outage = error
            raise
        finally:
            self._turns.give_back()


class Lanes:
    """The lanes of a client. A request only queues behind others of its own lane."""

    def __init__(self) -> None:
        self.writes = Lane(WRITES_MAX)
        self._reads = Lane(IN_FLIGHT_MAX)
        self._polls = Lane(IN_FLIGHT_MAX)
        self._upkeep = Lane(IN_FLIGHT_MAX)

    async def end_writes(self, deadline: float) -> None:
        """Waits until no write has a turn, and keeps all turns."""
        for _ in range(WRITES_MAX):
            if not await self.writes.take(deadline - asyncio.get_running_loop().time(), rank=math.inf):
                return

    def of(self, method: str) -> Lane:
        """Returns the lane of a method that is not a write."""
        if method in ("renew", "open_session", "close_session"):
            return self._upkeep
        if method in ("changes", "wait"):
            return self._polls
        return self._reads
