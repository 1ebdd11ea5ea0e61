"""Text files that users save: keys and settings."""

from __future__ import annotations

import codecs


def decode(content: bytes) -> str:
    """Returns UTF-8, or UTF-16 with a byte-order mark, as text without the mark. Raises ValueError."""
    codec = "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"
    try:
        return content.decode(codec)
    except UnicodeDecodeError:  # It has the whole content.
        raise ValueError("it is not valid text: save it as UTF-8") from None
