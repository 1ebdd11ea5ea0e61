"""Integers, packets and frames: sections 1, 2 and 4."""

from __future__ import annotations

from typing import Any, Callable, Dict, NamedTuple, Optional, Tuple, Union

from .crc import crc32c

VERSION = 1
INIT, RETRY, REPLY, VERSIONS = range(4)
SETUP_SIZE = 1200  # of every INIT with dcid 0 and every REPLY; also what every path carries
SHORT_HEADER, LONG_HEADER, TAG = 13, 21, 16
ACKNOWLEDGED_SIZE = 40  # the least size of a packet that wants an acknowledgement
RESET_SIZE = 39


class Malformed(Exception):
    """Bytes of a peer that break the protocol."""


# --- section 1: integers ---------------------------------------------------------------------------------------------


def v(number: int) -> bytes:
    if number < 1 << 6:
        return number.to_bytes(1, "big")
    if number < 1 << 14:
        return (1 << 14 | number).to_bytes(2, "big")
    if number < 1 << 30:
        return (2 << 30 | number).to_bytes(4, "big")
    if number < 1 << 62:
        return (3 << 62 | number).to_bytes(8, "big")
    raise ValueError(f"{number} is above 2^62-1")


def u(number: int, size: int) -> bytes:
    return number.to_bytes(size, "big")


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, size: int) -> bytes:
        end = self.at + size
        if end > len(self.data):
            raise Malformed("the bytes end too early")
        taken, self.at = self.data[self.at : end], end
        return taken

    def u(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big")

    def v(self) -> int:
        if self.at >= len(self.data):
            raise Malformed("the bytes end too early")
        first = self.data[self.at]
        if first < 1 << 6:
            self.at += 1
            return first
        size = 1 << (first >> 6)
        return int.from_bytes(self.take(size), "big") & (1 << 8 * size - 2) - 1

    def more(self) -> bool:
        return self.at < len(self.data)


# --- section 2: packets ----------------------------------------------------------------------------------------------


def tagged(data: bytes) -> bytes:
    """Section 2.1: the tag of the insecure mode and of every setup packet."""
    return data + u(crc32c(data), 4) + bytes(12)


def untagged(datagram: bytes) -> Optional[bytes]:
    """The bytes before the tag; `None` if the tag is another."""
    data = datagram[:-TAG]
    return data if datagram[-TAG:] == u(crc32c(data), 4) + bytes(12) else None


def short_header(phase: int, dcid: int, number: int) -> bytes:
    return u(0x40 | (phase & 1) << 5, 1) + u(dcid, 8) + u(number & 0xFFFFFFFF, 4)


def full_number(low: int, expected: int) -> int:
    """The 64-bit number with these low 32 bits that is nearest to `expected`."""
    base = expected - (expected & 0xFFFFFFFF) + low
    if abs(base - expected) < 1 << 31:
        return base
    around = (base - (1 << 32), base, base + (1 << 32))
    return min((number for number in around if number >= 0), key=lambda number: abs(number - expected))


class Long(NamedTuple):
    """A setup packet; `body` is what follows its header."""

    kind: int
    version: int
    dcid: int
    scid: int
    body: Reader


def setup_packet(kind: int, version: int, dcid: int, scid: int, body: bytes, padded: bool = False) -> bytes:
    data = u(0xC0 | kind << 4, 1) + u(version, 4) + u(dcid, 8) + u(scid, 8) + body
    return tagged(data.ljust(SETUP_SIZE - TAG, b"\0") if padded else data)


def read_long(datagram: bytes) -> Long:
    """Header and body. The tag is not looked at."""
    reader = Reader(datagram[:-TAG])
    kind = reader.u(1) >> 4 & 3
    return Long(kind, reader.u(4), reader.u(8), reader.u(8), Reader(reader.data[reader.at :]))


def insecure_reset_token(data: bytes) -> bytes:
    """Section 2.2, without a key."""
    return u(crc32c(data), 4) + b"\xff" * 12


# --- section 4: frames -----------------------------------------------------------------------------------------------

LANE, IDEMPOTENT, OF_RESPONSE, HAS_TOTAL, HAS_HEAD, META, COMPRESSED = 3, 4, 8, 16, 32, 64, 128
NORMAL_LANE = 1


class Ping(NamedTuple):
    pass


class Ack(NamedTuple):
    ranges: Tuple[Tuple[int, int], ...]  # (lowest, highest) of received numbers, descending
    delay_us: int
    marks: Optional[Tuple[int, int, int]] = None  # of ACK_ECN


class Req(NamedTuple):
    call: int
    method: int
    flags: int
    left_us: int
    sent_us: int
    body: bytes


class Resp(NamedTuple):
    call: int
    status: int
    flags: int
    body: bytes


class Part(NamedTuple):
    call: int
    flags: int
    offset: int
    total: int
    head: Optional[Tuple[int, ...]]  # with offset 0: (method, left_us, sent_us) of a request, (status,) of a response
    data: bytes


class Cancel(NamedTuple):
    call: int
    code: int


class Seen(NamedTuple):
    floor: int


class MaxData(NamedTuple):
    bytes: int


class Grant(NamedTuple):
    call: int
    upto: int


class Drain(NamedTuple):
    last_call: int
    after_ms: int


class Close(NamedTuple):
    code: int
    reason: bytes


class PathChallenge(NamedTuple):
    data: int


class PathResponse(NamedTuple):
    data: int


Frame = Union[Ping, Ack, Req, Resp, Part, Cancel, Seen, MaxData, Grant, Drain, Close, PathChallenge, PathResponse]

# By id: the type, and its fields as the page draws them: `v`, `1` for u8, `8` for u64, `b` for `len v | bytes`.
LAYOUTS: Dict[int, Tuple[Callable[..., Frame], str]] = {
    1: (Ping, ""),
    4: (Req, "vv1vvb"),
    5: (Resp, "vv1b"),
    8: (Cancel, "vv"),
    9: (Seen, "v"),
    12: (MaxData, "v"),
    13: (Grant, "vv"),
    15: (Drain, "vv"),
    16: (Close, "vb"),
    17: (PathChallenge, "8"),
    18: (PathResponse, "8"),
}
IDS: Dict[Any, int] = {kind: number for number, (kind, _) in LAYOUTS.items()}


def write_frame(frame: Frame) -> bytes:
    if isinstance(frame, Ack):
        (low, largest), *others = frame.ranges
        out = [b"\x03" if frame.marks else b"\x02", v(largest), v(frame.delay_us), v(len(others)), v(largest - low)]
        for start, end in others:
            out += v(low - end - 2), v(end - start)
            low = start
        return b"".join(out + [v(count) for count in frame.marks or ()])
    if isinstance(frame, Part):
        head = b"".join(map(v, frame.head or ()))
        sizes = v(frame.offset) + v(frame.total)
        return b"\x06" + v(frame.call) + u(frame.flags, 1) + sizes + head + v(len(frame.data)) + frame.data
    if isinstance(frame, Req):
        times = v(frame.left_us) + v(frame.sent_us)
        return b"\x04" + v(frame.call) + v(frame.method) + u(frame.flags, 1) + times + v(len(frame.body)) + frame.body
    number = IDS[type(frame)]
    written = v(number)
    values: Tuple[Any, ...] = frame
    for field, value in zip(LAYOUTS[number][1], values):
        written += v(len(value)) + value if field == "b" else v(value) if field == "v" else u(value, int(field))
    return written


def read_frames(data: bytes) -> list[Frame]:
    """All frames but PADDING; every packet has at least one frame."""
    reader, frames = Reader(data), []
    if not data:
        raise Malformed("a packet without frames")
    while reader.more():
        number = reader.v()
        if number in (2, 3):
            frames.append(_read_ack(reader, number == 3))
        elif number == 6:
            frames.append(_read_part(reader))
        elif number in LAYOUTS:
            frames.append(_read_fields(reader, *LAYOUTS[number]))
        elif number >= 64:
            reader.take(reader.v())
        elif number == 0:
            reader.at = len(data) - len(data[reader.at :].lstrip(b"\0"))
        else:
            raise Malformed(f"unknown frame {number}")
    return frames


def _read_fields(reader: Reader, kind: Callable[..., Frame], layout: str) -> Frame:
    values: list[Any] = []
    for field in layout:
        if field == "b":
            values.append(reader.take(reader.v()))
        else:
            values.append(reader.v() if field == "v" else reader.u(int(field)))
    frame = kind(*values)
    if isinstance(frame, (Req, Resp)) and frame.flags & LANE == 3:
        raise Malformed("lane 3")
    return frame


def _read_ack(reader: Reader, ecn: bool) -> Frame:
    largest, delay_us, count, first = reader.v(), reader.v(), reader.v(), reader.v()
    ranges = [(largest - first, largest)]
    for _ in range(count):
        end = ranges[-1][0] - reader.v() - 2
        ranges.append((end - reader.v(), end))
    if ranges[-1][0] < 0:
        raise Malformed("an acknowledgement below 0")
    return Ack(tuple(ranges), delay_us, (reader.v(), reader.v(), reader.v()) if ecn else None)


def _read_part(reader: Reader) -> Frame:
    call, flags, offset = reader.v(), reader.u(1), reader.v()
    if flags & LANE == 3 or not flags & HAS_TOTAL or bool(flags & HAS_HEAD) != (offset == 0):
        raise Malformed("flags of a part")
    total = reader.v()
    head = None
    if flags & HAS_HEAD:
        head = tuple(reader.v() for _ in range(1 if flags & OF_RESPONSE else 3))
    data = reader.take(reader.v())
    if not data or offset + len(data) > total:
        raise Malformed("bounds of a part")
    return Part(call, flags, offset, total, head, data)
