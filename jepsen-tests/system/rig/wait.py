"""Time limits, and the one way to wait."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import TypeVar

from .errors import CommandFailed, Failure

T = TypeVar("T")


def scaled(seconds: float) -> float:
    """Multiplies a time limit by SLOW_FACTOR. The rig does this itself with each parameter `seconds`."""
    return seconds * float(os.environ.get("SLOW_FACTOR", "1"))


# Time limit in seconds for one request that must be answered.
PATIENCE = scaled(60)


def eventually(
    what: str,
    ask: Callable[[], T | None],
    seconds: float = 90,
    *,
    ignore: tuple[type[Exception], ...] = (OSError, CommandFailed),
    pause_max: float = 0.2,
) -> T:
    """Asks until the answer is true, and returns it. The exceptions in `ignore` count as a false answer."""
    __tracebackhide__ = True
    deadline = time.monotonic() + scaled(seconds)
    pause = 0.01
    while True:
        try:
            if answer := ask():
                return answer
            last = repr(answer)
        except ignore as error:
            last = f"{type(error).__name__}: {error}"

        if time.monotonic() > deadline:
            raise Failure(f"not within {scaled(seconds):.0f} s: {what}\nlast answer: {last}")
        pause = min(pause * 1.5, pause_max)
        time.sleep(pause)
