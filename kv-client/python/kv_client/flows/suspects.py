"""Flows that may end the process of their worker.

A worker runs all code of its flows through `guard`. So it can stop the others for a moment while it runs a flow that
may have ended earlier workers. Their requests to the store continue meanwhile (`pausing`).
"""

from __future__ import annotations

import asyncio
import inspect
import logging
import types
from typing import Any, Awaitable, Callable, Coroutine, Generator, Optional

from ..pausing import MAY_PAUSE
from .outcome import NeedsOperator

REST = 0.1  # seconds in which all flows run before one runs alone
ALONE_TIME_MAX = 4.0  # seconds after which the others continue in any case: less than `replay.STILL_MAX`

log = logging.getLogger("kv_client")


class Suspects:
    def __init__(self) -> None:
        self._turn = asyncio.Lock()  # held while a flow runs alone
        self._alone: Optional[str] = None
        self._deadline: Optional[asyncio.TimerHandle] = None  # of the flow that runs alone
        self._released: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def guard(self, id: str, function: Callable[[], Awaitable[Any]]) -> Any:
        """Runs a function of a flow, except while another flow runs alone. Needs a task of its own."""
        MAY_PAUSE.set(True)

        async def run() -> Any:
            result = function()
            if not inspect.isawaitable(result):
                raise NeedsOperator(f"the call returned {type(result).__name__}, which cannot be awaited: use `async def`")
            return await result

        return await self._guarded(id, run())

    @types.coroutine
    def _guarded(self, id: str, running: Coroutine[Any, Any, Any]) -> Generator[Any, Any, Any]:
        thrown: Optional[BaseException] = None
        while True:
            try:
                while self._alone not in (None, id):
                    yield from asyncio.shield(self._released)
            except BaseException as error:  # It is cancelled.
                thrown = error
            try:
                waited = running.throw(thrown) if thrown else running.send(None)
            except StopIteration as ended:
                return ended.value
            thrown = None
            try:
                yield waited
            except BaseException as error:
                thrown = error

    async def isolate(self, id: str) -> None:
        """Stops all other flows until `release`, but at most for ALONE_TIME_MAX. One at a time can run alone, and the
        others wait for it here."""
        await self._turn.acquire()
        try:
            await asyncio.sleep(REST)
        except asyncio.CancelledError:
            self._turn.release()
            raise
        loop = asyncio.get_running_loop()
        self._alone, self._released = id, loop.create_future()
        self._deadline = loop.call_later(ALONE_TIME_MAX, self._expire, id)

    def _expire(self, id: str) -> None:
        log.warning("flow %s no longer runs alone, because the store did not answer in time", id)
        self.release(id)

    def release(self, id: str) -> None:
        """Continues the other flows if this one runs alone."""
        if self._alone == id:
            assert self._deadline, "a flow runs alone only with a deadline"
            self._deadline.cancel()
            self._alone, self._deadline = None, None
            self._released.set_result(None)
            self._turn.release()

    def runs_alone(self, id: str) -> bool:
        return self._alone == id
