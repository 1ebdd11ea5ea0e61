"""Messages in parts: section 6."""

from __future__ import annotations

from typing import Optional, Tuple

from .wire import HAS_HEAD, HAS_TOTAL, LANE, OF_RESPONSE, Malformed, Part

PART_SIZE = 1100


class Outgoing:
    """A large message on its way: its parts that were not sent, and those that were not acknowledged."""

    def __init__(self, call: int, flags: int, head: Tuple[int, ...], body: bytes) -> None:
        self.call, self.flags, self.head, self.body = call, flags | HAS_TOTAL, head, body
        self.lane, self.started = flags & LANE, False
        self.ends = {0: len(body)}  # of the parts that are not acknowledged, by their start
        self.to_send = [0]  # the next one is the last
        if not flags & OF_RESPONSE and len(body) > PART_SIZE:
            # The head tells the callee its deadline, which must not pass while a slow link carries the rest.
            self.ends, self.to_send = {0: PART_SIZE, PART_SIZE: len(body)}, [0, PART_SIZE]
        self.upto: Optional[int] = None  # of GRANT

    def next_part(self, size: int = PART_SIZE) -> Optional[Part]:
        """The next part that a grant allows, with at most `size` bytes."""
        if not self.to_send:
            return None
        start = self.to_send[-1]
        end = min(self.ends[start], start + size, len(self.body) if self.upto is None else self.upto)
        if end <= start:
            return None
        self.to_send.pop()
        if end < self.ends[start]:
            self.ends[start], self.ends[end] = end, self.ends[start]
            self.to_send.append(end)
        flags = self.flags if start else self.flags | HAS_HEAD
        return Part(self.call, flags, start, len(self.body), None if start else self.head, self.body[start:end])

    def acknowledged(self, start: int) -> bool:
        """Returns whether the whole message was acknowledged."""
        self.ends.pop(start, None)
        return not self.ends

    def lost(self, start: int) -> None:
        if start in self.ends and start not in self.to_send:
            self.to_send.append(start)
            self._order()

    def granted(self, upto: int) -> None:
        self.upto = max(upto, self.upto or 0)
        self._order()

    def _order(self) -> None:
        """A callee that grants only the beginning may wait for all of it."""
        if self.upto and self.upto < len(self.body):
            self.to_send.sort(reverse=True)


class Incoming:
    """A large message as it comes in, in any order and cut anyhow."""

    def __init__(self, part: Part) -> None:
        self.total, self.lane = part.total, part.flags & LANE
        self.flags = 0
        self.head: Tuple[int, ...] = ()  # until the part with offset 0 is there
        self.body, self.holes = bytearray(), [(0, part.total)]

    def add(self, part: Part) -> bool:
        """Returns whether all bytes are there."""
        if part.total != self.total:
            raise Malformed("two sizes of one message")
        if part.head is not None:
            self.flags, self.head = part.flags, part.head
        start, end = part.offset, part.offset + len(part.data)
        self.body.extend(bytes(max(0, end - len(self.body))))
        self.body[start:end] = part.data
        left = []
        for low, high in self.holes:
            left += [hole for hole in ((low, min(high, start)), (max(low, end), high)) if hole[0] < hole[1]]
        self.holes = left
        return not left
