"""The writes whose tokens the application has.

The nodes refuse a different write with a used token. But if that refusal were lost, `resolve` would report the outcome
of the first write. So a client does not send the second one.
"""

from __future__ import annotations

import hashlib
from typing import Any, NamedTuple

from . import contract
from .outcome import TokenUsed
from .rpc import cbor
from .token import Token

KEPT_MAX = 10_000  # tokens


class Use(NamedTuple):
    digest: bytes
    is_settled: bool


class TokenUses:
    """The last writes that may have reached the log, by token."""

    def __init__(self) -> None:
        self._uses: dict[Token, Use] = {}

    def note(self, token: Token, write: Any, *, is_settled: bool) -> None:
        if is_settled or token not in self._uses:
            self._uses[token] = Use(_digest(write), is_settled)
        if len(self._uses) > KEPT_MAX:
            del self._uses[next(iter(self._uses))]

    def forget(self, token: Token) -> None:
        self._uses.pop(token, None)

    def check(self, token: Token, write: Any) -> None:
        """Raises TokenUsed or OutcomeLost if this client has sent a different write with the token."""
        use = self._uses.get(token)
        if use and use.digest != _digest(write):
            # Until the log has answered for the other write, another process may have committed this one.
            raise token_used() if use.is_settled else contract.lost("token_used")


def token_used() -> TokenUsed:
    return TokenUsed("denied", f"not committed: denied: {contract.TOKEN_USED}")


def _digest(write: Any) -> bytes:
    return hashlib.sha256(cbor.write(write)).digest()
