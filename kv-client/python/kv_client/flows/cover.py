"""Covers any number of keys with a few spans, so that a few watches see all their changes."""

from __future__ import annotations

import os
from typing import Any, Callable, Generic, NamedTuple, TypeVar

from ..contract import key_range
from ..transaction import of_key

SPANS_MAX = 16  # Each costs a watch. With fewer, they contain more keys of no interest.

T = TypeVar("T")


class Span(NamedTuple):
    """One key, or all keys with a prefix."""

    first: bytes
    is_prefix: bool

    def contains(self, key: bytes) -> bool:
        return key.startswith(self.first) if self.is_prefix else key == self.first

    def range(self) -> Any:
        return key_range(self.first, None, None) if self.is_prefix else of_key(self.first)


class Cover(Generic[T]):
    """Spans that do not overlap. Each has a `T`."""

    def __init__(self) -> None:
        self.spans: dict[Span, T] = {}

    def add(self, key: bytes, create: Callable[[Span, list[T]], T]) -> None:
        """Covers a key. Above SPANS_MAX, the spans with the longest common prefix give way to this prefix.

        `create` returns the `T` of a new span from those that it replaces.
        """
        if any(span.contains(key) for span in self.spans):
            return
        single = Span(key, is_prefix=False)
        self.spans[single] = create(single, [])
        if len(self.spans) <= SPANS_MAX:
            return
        firsts = sorted(span.first for span in self.spans)
        common = [os.path.commonprefix(pair) or b"" for pair in zip(firsts, firsts[1:])]
        prefix = Span(max(common, key=len), is_prefix=True)
        replaced = [self.spans.pop(span) for span in list(self.spans) if prefix.contains(span.first)]
        self.spans[prefix] = create(prefix, replaced)

    def remove(self, key: bytes) -> T | None:
        """Removes the span that has only this key, if there is one."""
        return self.spans.pop(Span(key, is_prefix=False), None)
