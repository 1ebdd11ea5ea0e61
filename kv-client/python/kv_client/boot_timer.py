"""Sleeps that end when the machine resumes. The timers of an event loop stand still while it is suspended."""

from __future__ import annotations

import asyncio

from .session import boot_ms

TICK = 1.0  # seconds between two looks at the clock, however many tasks sleep
LATE = 0.1  # seconds by which a tick may be late without waking them


class BootTimer:
    def __init__(self) -> None:
        self._sleepers: set[asyncio.Future[None]] = set()
        self._is_ticking = False
        self.late_ms = 0.0
        """Delay of the last tick."""

    async def sleep(self, seconds: float, unless: asyncio.Future[None]) -> None:
        """Sleeps at most this long, or until `unless` is done. The caller must check the time afterwards."""
        resumed = asyncio.get_running_loop().create_future()
        self._sleepers.add(resumed)
        if not self._is_ticking:
            self._tick(boot_ms())
        try:
            await asyncio.wait([resumed, unless], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._sleepers.discard(resumed)

    def _tick(self, previous_ms: int) -> None:
        now_ms = boot_ms()
        self.late_ms = max(0.0, now_ms - previous_ms - TICK * 1000)
        if self.late_ms > LATE * 1000:
            while self._sleepers:
                self._sleepers.pop().set_result(None)

        self._is_ticking = bool(self._sleepers)
        if self._is_ticking:
            asyncio.get_running_loop().call_later(TICK, self._tick, now_ms)
