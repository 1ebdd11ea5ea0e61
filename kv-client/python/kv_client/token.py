"""The token of a write: one word that names it for ever."""

from __future__ import annotations

from typing import NamedTuple

from .rpc.crc import crc32c

PREFIX = "kv1-"
ALPHABET = "0123456789abcdefghjkmnpqrstvwxyz"
LENGTH = 71  # characters after the prefix: 352 bits and 3 zeros
FIELDS = (16, 8, 8, 8)  # bytes

STAMPED_SESSIONS = range(1 << 51, 1 << 52)  # Their sequences may be: STAMP_MARK | number << STAMP_BITS | stamp.
STAMP_MARK = 1 << 63
STAMP_BITS = 39


class Token(NamedTuple):
    cluster: int
    session: int
    sequence: int
    expires_ms: int

    def __str__(self) -> str:
        data = b"".join(value.to_bytes(size, "big") for value, size in zip(self, FIELDS))
        number = int.from_bytes(data + crc32c(data).to_bytes(4, "big"), "big") << 3
        return PREFIX + "".join(ALPHABET[number >> 5 * at & 31] for at in reversed(range(LENGTH)))

    def _has_stamp(self) -> bool:
        """Whether no copy of the client gives this name to another write."""
        return self.session in STAMPED_SESSIONS and self.sequence >= STAMP_MARK

    @classmethod
    def parse(cls, text: str) -> Token:
        """Raises ValueError with what is wrong, TypeError for anything but a text."""
        if not isinstance(text, str):
            raise TypeError(f"token must be str, not {type(text).__name__}")
        digits = text[len(PREFIX) :]
        if not text.startswith(PREFIX) or len(digits) != LENGTH:
            raise ValueError(f"token must be `{PREFIX}` and {LENGTH} characters")
        number = 0
        for digit in digits:
            if digit not in ALPHABET:
                raise ValueError(f"token holds no {digit!r}")
            number = number << 5 | ALPHABET.index(digit)
        data = (number >> 3).to_bytes(44, "big")
        fields, at = [], 0
        for size in FIELDS:
            fields.append(int.from_bytes(data[at : at + size], "big"))
            at += size
        token = cls(*fields)
        if str(token) != text:
            raise ValueError("token has a wrong character, its checksum does not match")
        return token
