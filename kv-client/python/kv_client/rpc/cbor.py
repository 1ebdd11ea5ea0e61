"""CBOR as bodies use it (RFC 8949; section 9.2 of the protocol). This module narrows cbor2 to that subset.

Written: integers of any size, floats, byte strings, texts, truth, null, lists and maps, each in its shortest form.
Maps keep their order. Digests cover these bytes, so they must never change.
Read: every well-formed item. Tags other than those of big integers are skipped, unless the caller takes them.
"""

from __future__ import annotations

import contextlib
import io
import itertools
import math
import struct
import sys
from dataclasses import dataclass
from typing import Any, Callable, Optional

import cbor2

if sys.version_info >= (3, 10):
    from cbor2 import CBORDecoder
else:
    from .cbor2_5 import CBORDecoder

DEPTH_MAX = 64
POSITIVE_BIGNUM, NEGATIVE_BIGNUM = 2, 3  # tags
SHORT_FLOATS = {b"\xf9": ">e", b"\xfa": ">f"}  # head and layout
SCALARS = frozenset({type(None), bool, int, bytes, str})
"""The types that need no change in either direction."""

Untag = Optional[Callable[[int, Any], Any]]
"""Gives the value for a tag and its item. May raise ValueError."""
Convert = Optional[Callable[[Any], Any]]
"""Gives for a value of another type one that can be written."""


@dataclass(frozen=True)
class Tagged:
    """An item to write with a tag."""

    tag: int
    item: Any


def write(value: Any, other: Convert = None) -> bytes:
    """Returns one item. Raises TypeError for a value of another type, unless `other` converts it."""
    return cbor2.dumps(_writable(value, other), default=_write_encoded)


def read(data: bytes, untag: Untag = None) -> Any:
    """Reads one item. Raises ValueError for anything else, also for bytes after it."""
    value, end = read_at(data, 0, untag)
    if end != len(data):
        raise ValueError("bytes after the item")
    return value


def read_at(data: bytes, at: int, untag: Untag = None) -> tuple[Any, int]:
    """Returns the item that begins at `at`, and where it ends."""
    stream = io.BytesIO(data)
    stream.seek(at)
    tags = _TagDecoders(untag)
    try:
        value = CBORDecoder(stream, semantic_decoders=tags, max_depth=DEPTH_MAX).decode()
    except Exception as error:  # noqa: BLE001 Its type depends on the release, and its text may quote the data.
        why = f"an item nested deeper than {DEPTH_MAX}" if "nesting depth" in str(error) else "not one item of CBOR"
        raise tags.refusal or ValueError(why) from None
    return _plain(value), stream.tell()


class _Encoded:
    """An item that is written as it is."""

    def __init__(self, data: bytes) -> None:
        self.data = data


def _write_encoded(encoder: cbor2.CBOREncoder, encoded: _Encoded) -> None:
    encoder.write(encoded.data)


def _writable(value: Any, other: Convert) -> Any:
    """Keeps from cbor2 the many types for which it has tags of its own, such as sets and dates."""
    if isinstance(value, dict):
        return {
            key if type(key) in SCALARS else _Encoded(write(key, other)): (
                item if type(item) in SCALARS else _writable(item, other)
            )
            for key, item in value.items()
        }
    if isinstance(value, (list, tuple)):
        return [item if type(item) in SCALARS else _writable(item, other) for item in value]
    if value is None or isinstance(value, (int, bytes, str)):
        return value
    if isinstance(value, float):
        return _Encoded(_shortest_float(value))
    if isinstance(value, Tagged):
        return cbor2.CBORTag(value.tag, _Encoded(write(value.item, other)))
    if other:
        return _writable(other(value), other)
    raise TypeError(f"a {type(value).__name__} cannot be encoded")


def _shortest_float(value: float) -> bytes:
    """cbor2 shortens floats only in its canonical mode, and not in the same way in every release."""
    for head, layout in SHORT_FLOATS.items():
        with contextlib.suppress(OverflowError):
            packed = struct.pack(layout, value)
            if math.isnan(value) or struct.unpack(layout, packed)[0] == value:
                return head + packed
    return cbor2.dumps(float(value))


class _TagDecoders(dict[int, Any]):
    """Has a decoder for every tag. Those of cbor2 would compile regular expressions and follow references."""

    def __init__(self, untag: Untag) -> None:
        self._untag = untag
        self.refusal: ValueError | None = None
        """The error of `untag`, which cbor2 replaces with its own."""

    def __missing__(self, tag: int) -> Callable[[Any, bool], Any]:
        return lambda item, _is_key: self._decode(tag, item)

    def _decode(self, tag: int, item: Any) -> Any:
        if tag in (POSITIVE_BIGNUM, NEGATIVE_BIGNUM) and isinstance(item, bytes):
            number = int.from_bytes(item, "big")
            return number if tag == POSITIVE_BIGNUM else -1 - number
        try:
            return self._untag(tag, item) if self._untag else item
        except ValueError as error:
            self.refusal = error
            raise


def _plain(value: Any) -> Any:
    """Turns `undefined` into `None`. Refuses other simple values, and keys that are lists or maps."""
    kind = type(value)
    if kind is dict:
        if SCALARS.issuperset(map(type, value.values())) and SCALARS.issuperset(map(type, value)):
            return value
        return {_plain(key): _plain(item) for key, item in value.items()}
    if kind in SCALARS:
        return value
    if kind is list:
        return value if _is_table(value) else [_plain(item) for item in value]
    if value is cbor2.undefined:
        return None
    if kind is tuple or "cbor2" in kind.__module__ or kind.__name__ == "frozendict":
        raise ValueError("not one item of CBOR")
    return value


def _is_table(rows: list[Any]) -> bool:
    """Returns whether all items are maps of scalars, as in a page of keys. It runs no bytecode for a row."""
    if set(map(type, rows)) != {dict}:
        return False
    cells = itertools.chain.from_iterable(map(dict.values, rows))
    return SCALARS.issuperset(map(type, cells)) and SCALARS.issuperset(map(type, set().union(*rows)))
