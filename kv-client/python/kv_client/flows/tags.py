"""`Decimal`, `datetime` and `date` in the data of flows: a text with a CBOR tag.

Programs in other languages skip the tag and read the text. A tag selects one of the fixed parsers of this file, so
stored data never names a class.
"""

from __future__ import annotations

import re
from datetime import date, datetime, timedelta
from decimal import Decimal, InvalidOperation
from typing import Any, Callable

from ..rpc.cbor import Tagged

TIME = 0  # RFC 8949: a time with an offset, as in RFC 3339
DATE = 1004  # RFC 8943
# These two are not registered. The standard tag of decimals has a list of two numbers, which few programs expect.
DECIMAL = 0x6B76_0001
OTHER_TIME = 0x6B76_0002  # without an offset, or with one that RFC 3339 cannot express


def tagged(value: object) -> Tagged | None:
    """Returns `None` for a value of another type."""
    if isinstance(value, Decimal):
        return Tagged(DECIMAL, str(value))
    if isinstance(value, datetime):
        offset = value.utcoffset()
        is_standard = offset is not None and not offset % timedelta(minutes=1)
        # Not the method of a subclass, whose text may be another one.
        return Tagged(TIME if is_standard else OTHER_TIME, datetime.isoformat(value))
    if isinstance(value, date):
        return Tagged(DATE, date.isoformat(value))
    return None


def untagged(tag: int, value: Any) -> Any:
    """Returns the value for a tag. Other tags are skipped. Raises ValueError."""
    try:
        return PARSERS[tag](value) if tag in PARSERS and isinstance(value, str) else value
    except ValueError:  # It quotes the text.
        raise ValueError(f"a text is not valid for its tag {tag}") from None


def to_decimal(text: str) -> Decimal:
    try:
        return Decimal(text)
    except InvalidOperation:
        raise ValueError("a text is not a decimal number") from None


def to_datetime(text: str) -> datetime:
    """Also reads what Python before 3.11 does not: `Z`, and a fraction of a second with any number of digits."""
    text = re.sub("[Zz]$", "+00:00", text)
    return datetime.fromisoformat(re.sub(r"\.([0-9]+)", lambda found: "." + found[1][:6].ljust(6, "0"), text))


PARSERS: dict[int, Callable[[str], Any]] = {
    TIME: to_datetime,
    OTHER_TIME: to_datetime,
    DATE: date.fromisoformat,
    DECIMAL: to_decimal,
}
