"""The callers of one client that want the same lock.

Each candidate in the store costs a lease with its renewals, and makes every read of the queue longer. So only the first
few callers become candidates, and the others wait here, in order.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
from collections.abc import Iterator
from typing import NamedTuple

from .outcome import Unavailable, is_outage
from .turns import Turns

CANDIDATES_MAX = 8  # of one client for one name, including the holder


class Outage(NamedTuple):
    """A period in which no caller could become a candidate."""

    start: float
    end: float
    error: Unavailable


class LocalQueue(Turns):
    def __init__(self) -> None:
        super().__init__(CANDIDATES_MAX)
        self._outage: Outage | None = None

    @contextlib.contextmanager
    def entering(self, asked: float, patience: float) -> Iterator[None]:
        """Surrounds the first request of a caller that has a turn, and gives the turn back if that fails.

        Raises Unavailable at once if the callers ahead have reached no node for `patience` seconds since the time
        `asked`. Otherwise their timeouts would add up.
        """
        if self._outage and self._outage.end - max(self._outage.start, asked) >= patience:
            self.give_back()
            raise copy.copy(self._outage.error)

        loop = asyncio.get_running_loop()
        begun = loop.time()
        try:
            yield
        except BaseException as error:
            if isinstance(error, Unavailable) and is_outage(error):
                self._outage = Outage(self._outage.start if self._outage else begun, loop.time(), error)
            self.give_back()
            raise
        self._outage = None
