"""The decoder for Python 3.9, whose last cbor2 is 5.9. In that release, only a subclass can take over the tags."""

from __future__ import annotations

import io
from collections.abc import Mapping
from typing import Any

from cbor2._decoder import CBORDecoder as Base

MAJOR_TAG = 6
UNDEFINED = 0xF7


class CBORDecoder(Base):
    def __init__(self, stream: io.BytesIO, semantic_decoders: Mapping[int, Any], max_depth: int) -> None:
        super().__init__(stream, max_depth=max_depth)
        self._semantic_decoders = semantic_decoders

    def decode(self, immutable: bool = False, unshared: bool = False) -> Any:
        head = self.read(1)[0]
        if head == UNDEFINED:
            return None
        if head >> 5 != MAJOR_TAG or self._decode_depth > self._max_depth:
            self.fp.seek(-1, io.SEEK_CUR)
            return super().decode(immutable, unshared)

        decoder = self._semantic_decoders[self._decode_length(head & 31)]
        self._decode_depth += 1
        item = self.decode(immutable)
        self._decode_depth -= 1
        return decoder(item, immutable)
