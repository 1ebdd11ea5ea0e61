"""Reads TOML without tables, whose values are strings on one line and lists of these.

That is all that a settings file has. `tomllib` needs Python 3.11, and this package has no dependencies.
"""

from __future__ import annotations

import re

BLANK = r"(?:[ \t\n]|#[^\n]*)*"
STRING = r"""'[^'\n]*'|"(?:[^"\\\n]|\\.)*\""""
ESCAPE = r"\\(u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|.)"
ESCAPED = {"b": "\b", "t": "\t", "n": "\n", "f": "\f", "r": "\r", '"': '"', "\\": "\\"}


def parse(text: str) -> dict[str, str | list[str]]:
    """Raises ValueError, which names the line."""
    reader = _Reader(text.replace("\r\n", "\n"))
    try:
        return reader.pairs()
    except ValueError as error:
        raise ValueError(f"line {reader.line()}: {error}") from None


class _Reader:
    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0

    def line(self) -> int:
        return self._text.count("\n", 0, self._at) + 1

    def pairs(self) -> dict[str, str | list[str]]:
        pairs: dict[str, str | list[str]] = {}
        self._take(BLANK)
        while self._at < len(self._text):
            key = self._take(r"[A-Za-z0-9_-]+") or self._string()
            if key is None or not self._take(r"[ \t]*=[ \t]*"):
                raise ValueError('a setting is written as key = "value"')
            if key in pairs:
                raise ValueError(f"`{key}` is set twice")
            value = self._list() if self._take(r"\[") else self._string()
            if value is None or self._take(r"[ \t]*(?:#[^\n]*)?(?:\n|\Z)") is None:
                # Not the key: the line may be a secret in base 64, which ends with `=`.
                raise ValueError("a value must be a string in quotes on one line, or a list of such strings")
            pairs[key] = value
            self._take(BLANK)
        return pairs

    def _list(self) -> list[str] | None:
        """Reads a list after its opening bracket."""
        items = []
        self._take(BLANK)
        while (item := self._string()) is not None:
            items.append(item)
            self._take(BLANK)
            if not self._take(","):
                break
            self._take(BLANK)
        return items if self._take(r"\]") else None

    def _string(self) -> str | None:
        quoted = self._take(STRING)
        if quoted is None:
            return None
        return quoted[1:-1] if quoted[0] == "'" else re.sub(ESCAPE, _unescaped, quoted[1:-1])

    def _take(self, pattern: str) -> str | None:
        found = re.compile(pattern).match(self._text, self._at)
        if not found:
            return None
        self._at = found.end()
        return found[0]


def _unescaped(escape: re.Match[str]) -> str:
    code = escape[1]
    if code in ESCAPED:
        return ESCAPED[code]
    if len(code) > 1 and int(code[1:], 16) <= 0x10FFFF:
        return chr(int(code[1:], 16))
    raise ValueError("TOML has no such escape: write a path with backslashes in single quotes")
