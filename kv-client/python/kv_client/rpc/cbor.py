"""CBOR as bodies use it (RFC 8949; section 9.2 of the protocol).

Written: integers of any size, floats, byte strings, texts, truth, null, lists and maps, each in its shortest form.
Read: every well-formed item; tags other than those of big integers are skipped, unless the caller takes them.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import Any, Callable, Optional

DEPTH_MAX = 64
FLOATS = {25: (">e", 2), 26: (">f", 4), 27: (">d", 8)}
SIMPLE = {20: False, 21: True, 22: None, 23: None}
BREAK = object()

Untag = Optional[Callable[[int, Any], Any]]
"""Gives the value for a tag and its item."""


@dataclass(frozen=True)
class Tagged:
    """An item to write with a tag."""

    tag: int
    item: Any


def write(value: Any, other: Optional[Callable[[Any], Any]] = None) -> bytes:
    """One item. `other` gives for each value of another type one that can be written."""
    out: list[bytes] = []
    _write(value, other, out)
    return b"".join(out)


def read(data: bytes, untag: Untag = None) -> Any:
    """One item and nothing after it.

    Raises ValueError for anything else.
    """
    value, end = read_at(data, 0, untag)
    if end != len(data):
        raise ValueError("bytes after the item")
    return value


def read_at(data: bytes, at: int, untag: Untag = None) -> tuple[Any, int]:
    """The item that begins at `at`, and where it ends."""
    try:
        value, end = _read(data, at, 0, untag)
    except (IndexError, TypeError, struct.error) as error:  # TypeError: a key of a map that is a list or a map
        raise ValueError("not one item of CBOR") from error
    if value is BREAK or end > len(data):
        raise ValueError("not one item of CBOR")
    return value, end


def _head(major: int, number: int) -> bytes:
    if number < 24:
        return bytes((major << 5 | number,))
    for code, size in ((24, 1), (25, 2), (26, 4), (27, 8)):
        if number < 1 << 8 * size:
            return bytes((major << 5 | code,)) + number.to_bytes(size, "big")
    raise ValueError("a number is above 64 bits")


def _write(value: Any, other: Optional[Callable[[Any], Any]], out: list[bytes]) -> None:
    if value is None:
        out.append(b"\xf6")
    elif value is True or value is False:
        out.append(b"\xf5" if value else b"\xf4")
    elif isinstance(value, int):
        major, number = (0, value) if value >= 0 else (1, -1 - value)
        if number >> 64:
            digits = number.to_bytes((number.bit_length() + 7) // 8, "big")
            out.append(bytes((0xC2 + major,)) + _head(2, len(digits)) + digits)
        else:
            out.append(_head(major, number))
    elif isinstance(value, float):
        out.append(_float(value))
    elif isinstance(value, bytes):
        out += _head(2, len(value)), value
    elif isinstance(value, str):
        text = value.encode()
        out += _head(3, len(text)), text
    elif isinstance(value, (list, tuple)):
        out.append(_head(4, len(value)))
        for item in value:
            _write(item, other, out)
    elif isinstance(value, dict):
        out.append(_head(5, len(value)))
        for key, item in value.items():
            _write(key, other, out)
            _write(item, other, out)
    elif isinstance(value, Tagged):
        out.append(_head(6, value.tag))
        _write(value.item, other, out)
    elif other:
        _write(other(value), other, out)
    else:
        raise TypeError(f"a {type(value).__name__} cannot be encoded")


def _float(value: float) -> bytes:
    for code, (layout, _) in FLOATS.items():
        try:
            written = struct.pack(layout, value)
        except OverflowError:
            continue
        if value != value or struct.unpack(layout, written)[0] == value:
            break
    return bytes((0xE0 | code,)) + written


def _read(data: bytes, at: int, depth: int, untag: Untag) -> tuple[Any, int]:
    if depth > DEPTH_MAX:
        raise ValueError(f"an item nested deeper than {DEPTH_MAX}")
    major, info = data[at] >> 5, data[at] & 31
    at += 1
    if major == 7:
        if info in FLOATS:
            layout, size = FLOATS[info]
            return struct.unpack_from(layout, data, at)[0], at + size
        return (BREAK if info == 31 else SIMPLE[info]) if info in SIMPLE or info == 31 else _bad(), at
    number: Optional[int] = info
    if 24 <= info < 28:
        size = 1 << info - 24
        number, at = int.from_bytes(data[at : at + size], "big"), at + size
    elif info == 31 and major in (2, 3, 4, 5):
        number = None
    elif info >= 28:
        _bad()
    if major == 0:
        return number, at
    if major == 1:
        return -1 - (number or 0), at
    if major == 6:
        value, at = _read(data, at, depth + 1, untag)
        if number in (2, 3) and isinstance(value, bytes):
            value = int.from_bytes(value, "big")
            return (value if number == 2 else -1 - value), at
        return (untag(number or 0, value) if untag else value), at
    if major in (2, 3) and number is not None:
        end = at + number
        if end > len(data):
            _bad()
        return (data[at:end] if major == 2 else data[at:end].decode()), end
    items, at = _read_items(data, at, depth + 1, number if major != 5 or number is None else 2 * number, untag)
    if major == 4:
        return items, at
    if major == 5:
        return dict(zip(items[::2], items[1::2])), at
    return (b"" if major == 2 else "").join(items), at


def _read_items(data: bytes, at: int, depth: int, count: Optional[int], untag: Untag) -> tuple[list[Any], int]:
    """So many items, or all up to a break."""
    items: list[Any] = []
    while count is None or len(items) < count:
        value, at = _read(data, at, depth, untag)
        if value is BREAK:
            if count is None:
                break
            _bad()
        items.append(value)
    return items, at


def _bad() -> Any:
    raise ValueError("not one item of CBOR")
