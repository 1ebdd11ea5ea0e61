"""Notices that this process may be a copy of the one that made a connection (section 9.7).

Another copy may have used the connection since, and with it the nonces of the encryption. Only a pause of the
whole process is a sign of that. An event loop that is blocked or busy is not.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import time
import weakref

from .. import native

JUMP_MAX = 1.0  # seconds by which the wall clock may jump against the monotonic one
LOOK_INTERVAL = 1.0  # seconds between looks at the clocks, without which a pause would resemble idle time
PAUSE_MAX = 2.0  # seconds between two looks


class Pauses:
    """Watches the clock from a thread of its own, which also runs while an event loop is blocked."""

    _shared: weakref.ref[Pauses] | None = None

    def __init__(self) -> None:
        self._process = os.getpid()
        self._looked = self._last_end = time.monotonic()

    @classmethod
    def shared(cls) -> Pauses:
        """Returns the instance of this process. Its thread ends when nothing refers to it any more."""
        pauses = cls._shared() if cls._shared else None
        if not pauses or pauses._process != os.getpid():
            pauses = cls()
            watched = cls._shared = weakref.ref(pauses)
            # Without the thread, every gap between two looks counts. That is the safe side.
            with contextlib.suppress(RuntimeError):
                native.start_thread(lambda: _watch(watched))
        return pauses

    def look(self) -> float:
        """Returns when the last pause ended, even if the thread has not woken from it yet."""
        now = time.monotonic()
        if now - self._looked > PAUSE_MAX:
            self._last_end = now
        self._looked = now
        return self._last_end


def _watch(watched: weakref.ref[Pauses]) -> None:
    while pauses := watched():
        pauses.look()
        del pauses
        native.original(time, "sleep")(LOOK_INTERVAL)


class RestoreWatch:
    """Watches the clocks for one connection or setup. A pause counts only with encryption."""

    def __init__(self, is_encrypted: bool) -> None:
        self._loop = asyncio.get_running_loop()
        self._pauses = Pauses.shared() if is_encrypted else None
        self._pause_end = self._pauses.look() if self._pauses else 0.0
        self._cpu_time = _cpu_time()
        self._process = os.getpid()
        self._wall_offset = _wall_offset()
        self._looked = self._loop.time()
        self._is_restored = False

    def next_look(self) -> float:
        """The time of the loop at which `is_restored` must be called again."""
        return self._looked + LOOK_INTERVAL if self._pauses else math.inf

    def is_restored(self) -> bool:
        """Once this is true, it stays so."""
        now = self._loop.time()
        wall_offset = _wall_offset()
        has_jumped = abs(wall_offset - self._wall_offset) > JUMP_MAX
        self._is_restored |= has_jumped or self._has_paused(now) or os.getpid() != self._process

        self._looked = now
        self._wall_offset = wall_offset
        return self._is_restored

    def _has_paused(self, now: float) -> bool:
        """Whether the process has stood still since the last look."""
        if not self._pauses:
            return False
        pause_end, cpu_time = self._pauses.look(), _cpu_time()
        # Native code that computes with the interpreter's lock held stops the other thread too.
        idle = now - self._looked - max(0.0, cpu_time - self._cpu_time)
        has_paused = idle > PAUSE_MAX and pause_end != self._pause_end

        self._pause_end = pause_end
        self._cpu_time = cpu_time
        return has_paused


def _cpu_time() -> float:
    """Seconds for which this thread has computed, if the system tells."""
    return time.thread_time() if hasattr(time, "thread_time") else 0.0


def _wall_offset() -> float:
    return time.time() - time.monotonic()
