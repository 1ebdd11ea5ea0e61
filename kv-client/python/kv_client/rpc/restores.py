"""Notices that this process may be a copy of the one that made a connection (section 9.7).

Another copy may have used the connection since, and with it the nonces of the encryption.
"""

from __future__ import annotations

import asyncio
import math
import os
import time

JUMP_MAX = 1.0  # seconds by which the wall clock may jump against the monotonic one
LOOK_INTERVAL = 1.0  # seconds between looks at the clocks, without which a pause would resemble idle time
PAUSE_MAX = 2.0  # seconds between two looks


class RestoreWatch:
    """Watches the clocks for one connection or setup. A pause counts only with encryption."""

    def __init__(self, is_encrypted: bool) -> None:
        self._loop = asyncio.get_running_loop()
        self._is_encrypted = is_encrypted
        self._process = os.getpid()
        self._wall_offset = _wall_offset()
        self._looked = self._loop.time()
        self._is_restored = False

    def next_look(self) -> float:
        """The time of the loop at which `is_restored` must be called again."""
        return self._looked + LOOK_INTERVAL if self._is_encrypted else math.inf

    def is_restored(self) -> bool:
        """Once this is true, it stays so."""
        now = self._loop.time()
        wall_offset = _wall_offset()
        has_jumped = abs(wall_offset - self._wall_offset) > JUMP_MAX
        has_paused = self._is_encrypted and now - self._looked > PAUSE_MAX
        self._is_restored |= has_jumped or has_paused or os.getpid() != self._process

        self._looked = now
        self._wall_offset = wall_offset
        return self._is_restored


def _wall_offset() -> float:
    return time.time() - time.monotonic()
