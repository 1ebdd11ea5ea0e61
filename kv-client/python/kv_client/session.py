"""The session of a client: what makes a write that is sent again the same write."""

from __future__ import annotations

import heapq
import os
import time
from typing import Any, Mapping, Optional

from .contract import SEQUENCE_WINDOW
from .token import STAMP_BITS, STAMP_MARK, STAMPED_SESSIONS, Token


IDLE_MIN_MS = 10_000  # much longer than it takes to renew a session
NUMBER_MAX = (STAMP_MARK >> STAMP_BITS) - 2  # the last number that fits into a sequence with a stamp


class Session:
    """Numbers writes from 1. The floor tells the servers that every answer below it was received, so a write of unknown
    outcome holds it back, and with it the window.

    Copies of this process may share the session. So each sequence has a random stamp if the session takes them, and
    the floor then passes a number only if the log has given it to a write of this copy.

    The servers remove a session some time after its last use. One that was unused for half of that time is renewed
    before the next write: opening it again with the same nonce is a use.
    """

    def __init__(self, nonce: int, opened: Mapping[str, Any], asked_ms: int) -> None:
        self.nonce = nonce
        self.cluster: int = opened["c"]
        self.id: int = opened["s"]
        self.lifetime_ms: int = opened["x"]
        self.used_ms = asked_ms  # when the last request was sent that the servers answered, by `boot_ms`
        self.next = 1
        self.has_stamps = self.id in STAMPED_SESSIONS
        self.open: dict[int, bool] = {}  # numbers without an answer, ascending; whether its caller still waits
        self.unused: list[int] = []  # heap of those among them that go to the next writes
        self.has_shared_token = False  # whether a token has left the client
        self.is_retired = False

    def floor(self) -> int:
        return self._sequence(self._floor_number(), 0)

    def _floor_number(self) -> int:
        return next(iter(self.open), self.next)

    def _sequence(self, number: int, stamp: int) -> int:
        return STAMP_MARK | number << STAMP_BITS | stamp if self.has_stamps else number

    def _number(self, sequence: int) -> int:
        return (sequence & ~STAMP_MARK) >> STAMP_BITS if self.has_stamps else sequence

    def reserve(self) -> Optional[Token]:
        """Names the next write; `None` if the window is full."""
        if self.is_retired:
            return None
        if self.unused:
            number = heapq.heappop(self.unused)
        elif self.next - self._floor_number() < SEQUENCE_WINDOW and self.next <= NUMBER_MAX:
            number = self.next
            self.next += 1
        else:
            return None
        self.open[number] = True
        # Copies of a process share the state of `random`, but not that of the kernel.
        stamp = int.from_bytes(os.urandom(8), "big") % (1 << STAMP_BITS)
        left_ms = max(0, self.lifetime_ms - (boot_ms() - self.used_ms))
        return Token(self.cluster, self.id, self._sequence(number, stamp), int(time.time() * 1000) + left_ms)

    def owns(self, token: Token) -> bool:
        return (self.cluster, self.id) == (token.cluster, token.session)

    def settle(self, sequence: int) -> None:
        """The answer of the log is here."""
        self.open.pop(self._number(sequence), None)

    def take_back(self, sequence: int) -> None:
        """Each attempt was refused, or none was sent."""
        if self.has_stamps:
            heapq.heappush(self.unused, self._number(sequence))
        else:
            self.settle(sequence)

    def give_up(self, sequence: int) -> None:
        """The caller has stopped waiting, and the outcome is not known."""
        self.has_shared_token = True
        if self._number(sequence) in self.open:
            self.open[self._number(sequence)] = False

    def retire(self) -> None:
        """The session is being closed, so the next write needs another one."""
        self.is_retired = True

    def is_settled(self) -> bool:
        """Whether no token of the session can still be asked for."""
        return len(self.open) == len(self.unused)

    def is_idle(self) -> bool:
        """Whether the session must be renewed before its next use."""
        return not self.is_retired and boot_ms() - self.used_ms > max(self.lifetime_ms / 2, IDLE_MIN_MS)

    def is_held_back(self) -> bool:
        """Whether a write of unknown outcome keeps the window full, or the numbers are used up."""
        return self.is_retired or self.next > NUMBER_MAX or not next(iter(self.open.values()), True)


def boot_ms() -> int:
    """A clock that runs on while the machine is suspended, and that nobody can set."""
    boot_clock: Optional[int] = getattr(time, "CLOCK_BOOTTIME", None)  # Linux has it
    return int((time.monotonic() if boot_clock is None else time.clock_gettime(boot_clock)) * 1000)
