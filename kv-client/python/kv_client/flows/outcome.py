"""How flows end, and the exceptions of their functions."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple, Optional, Union

from ..outcome import Failure


@dataclass(frozen=True)
class Done:
    """The function returned this value, and all its steps took effect."""

    value: Any


@dataclass(frozen=True)
class Undone:
    """The function raised `Failed` with this error, and every step that took effect was undone."""

    error: Any


@dataclass(frozen=True)
class Stuck:
    """The flow waits for an operator, or an operator has ended it. Some steps may have taken effect."""

    step: Optional[str]
    """The step at which it stopped, if it was at one."""
    reason: str


Outcome = Union[Done, Undone, Stuck]


class Failed(Failure):
    """A step has failed: no attempt with its token has an effect, now or ever. If the function of a flow raises it, the
    flow is undone."""

    def __init__(self, error: Any = None) -> None:
        super().__init__(error)
        self.error = error


class NeedsOperator(Failure):
    """The effect of a step cannot be determined. The flow is stuck until an operator helps."""


class FlowError(Failure):
    """A flow was not started or cancelled, or cannot be read. A flow that exists continues."""


class Once(NamedTuple):
    """Token of a step, the same in each attempt and each worker. Its text is the idempotency key for other systems.
    Undoing the step has another one."""

    flow: int
    step: int

    def __str__(self) -> str:
        return f"{self.flow:032x}-{self.step}"
