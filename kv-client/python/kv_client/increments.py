"""Requests and answers of `kv.increment`, which is `kv.commit` with increments after its operations."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple, Union

from .contract import Bytes, to_key
from .outcome import NotCommitted
from .transaction import Performed, performed

INCREMENTS_MAX = 16  # in one transaction

Increments = Union[Mapping[str, int], Mapping[bytes, int], Mapping[Bytes, int]]


class Counted(NamedTuple):
    """A transaction with increments took effect."""

    performed: Performed
    values: list[int]


def to_steps(increments: Increments) -> list[tuple[bytes, int]]:
    if not isinstance(increments, Mapping):
        raise TypeError(f"increment must be a dict with keys, not {type(increments).__name__}")
    if len(increments) > INCREMENTS_MAX:
        raise ValueError(f"the transaction has {len(increments)} increments, more than the limit of {INCREMENTS_MAX}")
    return [to_step(key, by) for key, by in increments.items()]


def to_step(key: Bytes, by: int) -> tuple[bytes, int]:
    if isinstance(by, bool) or not isinstance(by, int):
        raise TypeError(f"an increment must be an int, not {type(by).__name__}")
    if not -(1 << 63) <= by < 1 << 63:
        raise ValueError("an increment must be from -2^63 to 2^63-1")
    return to_key(key), int(by)


def request(write_id: Mapping[str, int], body: Mapping[str, Any]) -> Mapping[str, Any]:
    """`body` has the transaction as `t`, and the steps as `a`."""
    return {"r": {**write_id, "t": body["t"]}, "t": None, "a": body["a"]}


def counted(answer: Mapping[str, Any]) -> Counted | NotCommitted:
    outcome = performed(answer["a"]["r"])
    return outcome if isinstance(outcome, NotCommitted) else Counted(outcome, answer["v"])
