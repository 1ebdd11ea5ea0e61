"""The tag that binds an answer to its request: section 9.7."""

from __future__ import annotations

import os
import zlib
from collections.abc import Mapping
from typing import Any

from . import cbor
from .errors import Code, Outcome, RpcError

KEY = 4  # in the metadata


def tagged(meta: Mapping[int, Any], body: bytes) -> tuple[bytes, bytes]:
    """Returns a new tag, and the request with it."""
    entries = cbor.write(meta)
    rest = entries[1:] + body
    tag = os.urandom(8) + zlib.crc32(rest).to_bytes(4, "big")
    return tag, bytes([entries[0] + 1, KEY]) + cbor.write(tag) + rest


def split(answer: bytes) -> tuple[bytes | None, bytes]:
    """Returns the tag and the body of an answer with metadata."""
    try:
        meta, end = cbor.read_at(answer, 0)
        return meta.get(KEY), answer[end:]
    except (ValueError, AttributeError) as unreadable:
        raise RpcError(Code.CODEC, Outcome.UNKNOWN, str(unreadable)) from unreadable
