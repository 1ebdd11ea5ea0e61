"""The time that a request may take: as an argument, and as a text of the environment or the settings file."""

from __future__ import annotations

import re

TIMEOUT = 5.0
TIMEOUT_MAX = 86_400
UNITS = {"d": 86_400, "h": 3_600, "m": 60, "s": 1, "ms": 0.001}  # in the order in which they are written
NUMBER = r"(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)"
PARTS = "".join(rf"(?:({NUMBER})\s*{unit}\s*)?" for unit in UNITS)


def to_timeout(timeout: float) -> float:
    if isinstance(timeout, bool) or not isinstance(timeout, (int, float)):
        raise TypeError(f"timeout must be a number of seconds, not {type(timeout).__name__}")
    if not 0 < timeout <= TIMEOUT_MAX:
        raise ValueError(f"timeout must be more than 0 and at most {TIMEOUT_MAX} seconds, not {timeout}")
    return timeout


def parse_timeout(text: str) -> float:
    """Returns the seconds of a duration as `kv-client` reads it: `500ms`, `1.5s`, `1h30m`, or a number of seconds."""
    written = text.strip().removeprefix("+")
    if re.fullmatch(NUMBER, written):
        return to_timeout(float(written))
    parts = re.fullmatch(PARTS, written)
    if not parts or not written:
        raise ValueError("timeout must be a number and ms, s, m, h or d, as in 500ms or 1m30s")
    return to_timeout(sum(float(number or 0) * seconds for number, seconds in zip(parts.groups(), UNITS.values())))
