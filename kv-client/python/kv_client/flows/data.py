"""Inputs, results and errors as CBOR: plain data, the types of `tags`, and dataclasses as maps of their fields."""

from __future__ import annotations

import dataclasses
from typing import Any, Optional

from ..rpc import cbor
from ..rpc.crc import crc32c
from . import shapes, tags
from .shapes import Shape


def encode(data: Any, size_max: int) -> bytes:
    """Raises ValueError or TypeError."""
    try:
        encoded = cbor.write(data, _to_plain)
    except UnicodeEncodeError as error:
        raise ValueError(f"a text that UTF-8 cannot hold: {error.reason}") from None
    except RecursionError:
        raise ValueError("lists or dicts that contain themselves, or are nested too deep") from None
    if len(encoded) > size_max:
        raise ValueError(f"{len(encoded)} bytes are more than the limit of {size_max}")
    cbor.read(encoded)  # It must not be nested too deep.
    return encoded


def _to_plain(value: Any) -> Any:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    tagged = tags.tagged(value)
    if tagged is None:
        plain = "None, bool, int, float, str, bytes, a list or a dict"
        raise TypeError(f"a {type(value).__name__} is not {plain}, nor a Decimal, datetime, date or dataclass")
    return tagged


def decode(data: bytes, shape: Shape = None) -> Any:
    """Raises ValueError, also if the data does not fit the shape. Without one, a dataclass comes back as a dict."""
    decoded = cbor.read(data, tags.untagged)
    return decoded if shape is None else shapes.build(shape, decoded)


def fingerprint(encoded: bytes) -> Optional[int]:
    """Length and checksum of an input whose maps are sorted: programs write their fields in different orders.

    Tags do not count, so a `Decimal` is the same input as its text.
    """
    try:
        ordered = cbor.write(_sorted(cbor.read(encoded)))
    except ValueError:
        return None
    return len(ordered) << 32 | crc32c(ordered)


def _sorted(data: Any) -> Any:
    if isinstance(data, list):
        return [_sorted(item) for item in data]
    if isinstance(data, dict):
        return {key: _sorted(data[key]) for key in sorted(data, key=cbor.write)}
    return data
