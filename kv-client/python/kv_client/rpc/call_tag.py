"""The tag that binds an answer to its request: section 9.7."""

from __future__ import annotations

import os
import zlib
from collections.abc import Mapping
from typing import Any

from . import cbor
from .errors import Code, Outcome, RpcError

KEY = 4  # in the metadata
SIZE = 12  # bytes
ENTRY_HEAD = bytes([KEY, 0x40 | SIZE])  # the key, and the head of a byte string
EMPTY_MAP = b"\xa0"
ONLY_A_TAG = b"\xa1" + ENTRY_HEAD  # how the usual metadata begins


def tagged(meta: Mapping[int, Any], body: bytes) -> tuple[bytes, bytes]:
    """Returns a new tag, and the request with it."""
    entries = cbor.write(meta) if meta else EMPTY_MAP
    rest = entries[1:] + body
    tag = os.urandom(8) + zlib.crc32(rest).to_bytes(4, "big")
    return tag, bytes([entries[0] + 1]) + ENTRY_HEAD + tag + rest


def split(answer: bytes) -> tuple[bytes | None, bytes]:
    """Returns the tag and the body of an answer with metadata."""
    end = len(ONLY_A_TAG) + SIZE
    if answer.startswith(ONLY_A_TAG) and len(answer) >= end:
        return answer[len(ONLY_A_TAG) : end], answer[end:]
    try:
        meta, end = cbor.read_at(answer, 0)
        return meta.get(KEY), answer[end:]
    except (ValueError, AttributeError) as unreadable:
        raise RpcError(Code.CODEC, Outcome.UNKNOWN, str(unreadable)) from unreadable
