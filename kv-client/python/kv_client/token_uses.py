"""The writes whose tokens the application has.

The nodes refuse a different write with a used token. But if that refusal were lost, `resolve` would report the outcome
of the first write. So a client does not send the second one.
"""

from __future__ import annotations

import hashlib
from typing import Any

from .rpc import cbor
from .token import Token

KEPT_MAX = 10_000  # tokens


class TokenUses:
    """Digests of the last writes that may have reached the log, by token."""

    def __init__(self) -> None:
        self._digests: dict[Token, bytes] = {}

    def note(self, token: Token, write: Any) -> None:
        self._digests.setdefault(token, _digest(write))
        if len(self._digests) > KEPT_MAX:
            del self._digests[next(iter(self._digests))]

    def is_of_another(self, token: Token, write: Any) -> bool:
        return token in self._digests and self._digests[token] != _digest(write)


def _digest(write: Any) -> bytes:
    return hashlib.sha256(cbor.write(write)).digest()
