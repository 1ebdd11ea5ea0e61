"""Requests and answers of `kv.increment`, which is `kv.commit` with increments after its operations."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Union

from .contract import Bytes, to_key
from .outcome import ConditionFailed, NotCommitted
from .transaction import Performed, performed, to_ttl_ms

METHODS = ("increment", "increment_with")
INCREMENTS_MAX = 16  # in one transaction


@dataclass(frozen=True)
class Increment:
    """A number to add in `txn`. The bounds are a condition: the sum must be at least `min` and at most `max`."""

    by: int
    min: int | None = None
    max: int | None = None


Addend = Union[int, Increment]
Increments = Union[Mapping[str, Addend], Mapping[bytes, Addend], Mapping[Bytes, Addend]]


class Step(NamedTuple):
    """An increment whose arguments are checked."""

    key: bytes
    by: int
    min: int | None
    max: int | None
    ttl_ms: int | None


class Counted(NamedTuple):
    """A transaction with increments took effect."""

    performed: Performed
    values: list[int]


def to_steps(increments: Increments) -> list[Step]:
    if not isinstance(increments, Mapping):
        raise TypeError(f"increment must be a dict with keys, not {type(increments).__name__}")
    if len(increments) > INCREMENTS_MAX:
        raise ValueError(f"the transaction has {len(increments)} increments, more than the limit of {INCREMENTS_MAX}")
    return [to_step(key, by) for key, by in increments.items()]


def to_step(key: Bytes, addend: Addend, ttl: float | None = None) -> Step:
    increment = addend if isinstance(addend, Increment) else Increment(addend)
    lowest = None if increment.min is None else _to_i64("min", increment.min)
    highest = None if increment.max is None else _to_i64("max", increment.max)
    if lowest is not None and highest is not None and lowest > highest:
        raise ValueError(f"min {lowest} is above max {highest}")
    ttl_ms = None if ttl is None else to_ttl_ms(ttl)
    return Step(to_key(key), _to_i64("an increment", increment.by), lowest, highest, ttl_ms)


def _to_i64(name: str, number: int) -> int:
    if isinstance(number, bool) or not isinstance(number, int):
        raise TypeError(f"{name} must be an int, not {type(number).__name__}")
    if not -(1 << 63) <= number < 1 << 63:
        raise ValueError(f"{name} must be from -2^63 to 2^63-1")
    return int(number)


def encode(steps: Sequence[Step]) -> tuple[str, list[Any]]:
    """Returns the oldest method that can express the steps, and the steps in its form."""
    if all(step.min is None and step.max is None and step.ttl_ms is None for step in steps):
        return "increment", [(step.key, step.by) for step in steps]
    return "increment_with", [{"k": it.key, "b": it.by, "l": it.min, "h": it.max, "t": it.ttl_ms} for it in steps]


def request(write_id: Mapping[str, int], body: Mapping[str, Any]) -> Mapping[str, Any]:
    """`body` has the transaction as `t`, and the steps as `a`."""
    return {"r": {**write_id, "t": body["t"]}, "t": None, "a": body["a"]}


def counted(steps: Sequence[Step], condition_count: int, answer: Mapping[str, Any]) -> Counted | NotCommitted:
    outcome = performed(answer["a"]["r"])
    if isinstance(outcome, ConditionFailed) and outcome.number and outcome.number > condition_count:
        step = steps[outcome.number - condition_count - 1]
        message = f"not committed: adding {step.by} would leave {step.key!r} outside its bounds"
        return ConditionFailed(message, answer["a"]["r"]["f"]["r"], outcome.mod_revision, outcome.number, step.key)
    return outcome if isinstance(outcome, NotCommitted) else Counted(outcome, answer["v"])
