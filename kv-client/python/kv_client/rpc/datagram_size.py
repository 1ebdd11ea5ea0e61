"""The size of the datagrams that carry large messages: section 5.2."""

from __future__ import annotations

from .wire import SETUP_SIZE

SIZE_MAX = 32 << 10  # bytes. The congestion window must hold several.
LOSSES_MAX = 12  # large datagrams in a row


class DatagramSize:
    """Probes with the largest size that has come from the other side, which searches for it anyway."""

    def __init__(self, their_limit: int) -> None:
        self.current = SETUP_SIZE
        self._limit = min(their_limit, SIZE_MAX)
        self._received = self._probed = SETUP_SIZE
        self._losses = 0

    def on_received(self, size: int) -> None:
        self._received = max(self._received, size)

    def next_probe(self) -> int | None:
        """Returns a size that is worth a probe. Each is tried once."""
        size = min(self._received, self._limit)
        if size <= self._probed:
            return None
        self._probed = size
        return size

    def on_acknowledged(self, size: int) -> None:
        if SETUP_SIZE < size <= self._limit:
            self.current = max(self.current, size)
            self._losses = 0

    def on_lost(self, size: int) -> None:
        self._losses += size > SETUP_SIZE
        if self._losses >= LOSSES_MAX:
            self.fall_back()

    def fall_back(self) -> None:
        """Returns to the size that every path carries, for the rest of the connection."""
        if self.current > SETUP_SIZE:
            self.current = self._limit = SETUP_SIZE
