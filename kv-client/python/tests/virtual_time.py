"""An event loop whose time does not depend on the speed of the machine. It serves fake nodes, but no threads."""

from __future__ import annotations

import asyncio
import functools
import selectors
from collections.abc import Awaitable
from typing import Any, Callable

TURN = 1e-6  # seconds that each turn of the loop takes, so that rounding cannot keep the clock just before a deadline
DELIVERY_TIME = 0.002  # real seconds that a busy kernel may take to deliver a datagram on the loopback interface


class Clock(selectors.DefaultSelector):
    """A selector that moves its clock to the next timer instead of waiting for it."""

    now = 0.0

    def select(self, timeout: float | None = None) -> Any:
        assert timeout is not None, "all tasks wait, and no timer is set"
        self.now += timeout + TURN
        return super().select(0)


class SocketClock(Clock):
    """A clock that stands still while a socket has something to read."""

    def select(self, timeout: float | None = None) -> Any:
        ready = selectors.DefaultSelector.select(self, 0 if timeout == 0 else DELIVERY_TIME)
        return super().select(0 if ready else timeout)


class Loop(asyncio.SelectorEventLoop):
    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        super().__init__(self.clock)

    def time(self) -> float:
        return self.clock.now


def now() -> float:
    return asyncio.get_running_loop().time()


def in_virtual_time(test: Callable[[Any], Awaitable[None]], clock: type[Clock] = Clock) -> Callable[[Any], None]:
    """Runs an asynchronous test on a loop of its own."""

    @functools.wraps(test)
    def run(self: Any) -> None:
        loop = Loop(clock())
        try:
            loop.run_until_complete(test(self))
        finally:
            loop.run_until_complete(cancel_other_tasks())
            loop.close()

    return run


def in_virtual_time_with_sockets(test: Callable[[Any], Awaitable[None]]) -> Callable[[Any], None]:
    """The same for a test whose own sockets exchange datagrams."""
    return in_virtual_time(test, SocketClock)


async def cancel_other_tasks() -> None:
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)
