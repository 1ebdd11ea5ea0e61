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
from typing import NamedTuple

from .. import native

JUMP_MAX = 1.0  # seconds by which the wall clock may jump against the monotonic one
LOOK_INTERVAL = 1.0  # seconds between looks at the clocks, without which a pause would resemble idle time
PAUSE_MAX = 2.0  # seconds between two looks in which the process has not computed
# Work of other threads before a pause hides as much of it, so the thread looks more often than a connection.
THREAD_INTERVAL = 0.25  # seconds


class Look(NamedTuple):
    cpu_time: float
    time: float


class Pauses:
    """Watches the clock from a thread of its own, which also runs while an event loop is blocked."""

    _shared: weakref.ref[Pauses] | None = None

    def __init__(self) -> None:
        self._process = os.getpid()
        self._looked = Look(time.process_time(), time.monotonic())
        self._last_end = self._looked.time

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
        last = self._looked
        now = Look(time.process_time(), time.monotonic())
        gap = now.time - last.time
        # Native code that keeps the interpreter's lock stops all other threads, but the process still computes.
        # The CPU time is read again, because such code may also have run between the two clocks above.
        if gap > PAUSE_MAX and gap - max(0.0, time.process_time() - last.cpu_time) > PAUSE_MAX:
            self._last_end = now.time
        self._looked = now
        return self._last_end


def _watch(watched: weakref.ref[Pauses]) -> None:
    while pauses := watched():
        pauses.look()
        del pauses
        native.original(time, "sleep")(THREAD_INTERVAL)


class RestoreWatch:
    """Watches the clocks for one connection or setup. A pause counts only with encryption."""

    def __init__(self, is_encrypted: bool) -> None:
        self._loop = asyncio.get_running_loop()
        self._pauses = Pauses.shared() if is_encrypted else None
        self._pause_end = self._pauses.look() if self._pauses else 0.0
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
        pause_end = self._pauses.look()
        has_paused = now - self._looked > PAUSE_MAX and pause_end != self._pause_end
        self._pause_end = pause_end
        return has_paused


def _wall_offset() -> float:
    return time.time() - time.monotonic()
