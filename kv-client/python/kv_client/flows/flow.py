"""What the function of a flow calls."""

from __future__ import annotations

import inspect
from typing import Any, Awaitable, Callable, Optional, TypeVar, cast, overload

from ..contract import Bytes
from ..transaction import TTL_MS_MIN
from . import shapes
from .outcome import Once
from .replay import Limits, Replay

T = TypeVar("T")


class Flow:
    """A running flow.

    Its function may run several times, and each time from its top. So everything with an effect belongs into a `step`,
    and what can differ between two runs into a `step` or a `value`. The code between the steps must do the same in each
    run, and wait for nothing but steps, one after the other.

    If the worker must stop, the function is cancelled at a step.
    """

    def __init__(self, replay: Replay) -> None:
        self._replay = replay

    @property
    def id(self) -> str:
        return self._replay.journal.id

    async def step(
        self,
        name: str,
        call: Callable[[Once], Awaitable[T]],
        *,
        undo: Optional[Callable[[Once, T], Awaitable[object]]] = None,
        patience: Optional[float] = None,
        timeout: Optional[float] = None,
        returns: Any = None,
    ) -> T:
        """Calls until the outcome is definite, saves the result and returns it. A later run gets it without a call.

        `Failed` is definite: the step has no effect. After every other exception it is called again with the same
        token. `undo` gets a token of its own, and the result. It is called if the function raises `Failed` later.
        `patience`: seconds after which the flow is stuck if the step has no definite outcome, or cannot be undone.
        `timeout`: seconds after which one attempt, also of `undo`, is cancelled, and the next one follows.
        `returns`: the type of the result, such as a dataclass. The default is the annotation of `call`. Without both, a
        dataclass comes back as a dict.
        """
        if timeout is not None:
            _check_timeout(timeout)
        limits = Limits(self._replay.patience if patience is None else patience, timeout)
        shape = shapes.of_result(call) if returns is None else returns
        return cast(T, await self._replay.step(name, call, undo, limits, shape))

    @overload
    async def value(self, name: str, compute: Callable[[], Awaitable[T]], *, returns: Any = None) -> T: ...

    @overload
    async def value(self, name: str, compute: Callable[[], T], *, returns: Any = None) -> T: ...

    async def value(self, name: str, compute: Callable[[], Any], *, returns: Any = None) -> Any:
        """Computes what may differ in each run, such as the time or a random number, and saves it. Every later run gets
        the same value. `returns` is as in `step`."""

        async def computed() -> Any:
            result = compute()
            return await result if inspect.isawaitable(result) else result

        return await self._replay.value(name, computed, shapes.of_result(compute) if returns is None else returns)

    async def sleep(self, name: str, seconds: float) -> None:
        """Waits for a time, from a second to 400 days, which survives the worker. It is measured by the clock of the
        cluster, and ends up to a second late. A flow that sleeps for 3 s or more has no worker meanwhile."""
        await self._replay.sleep(name, max(seconds, TTL_MS_MIN / 1000))

    @overload
    async def wait_for(self, name: str, key: Bytes) -> bytes: ...

    @overload
    async def wait_for(self, name: str, key: Bytes, *, timeout: Optional[float]) -> Optional[bytes]: ...

    async def wait_for(self, name: str, key: Bytes, *, timeout: Optional[float] = None) -> Optional[bytes]:
        """Waits until a key exists in the store, and returns its value. The flow has no worker meanwhile. A key that is
        removed again may be missed.

        `timeout`: seconds, from 1 to those of 400 days, after which it returns `None`. They count as in `sleep`.
        """
        if timeout is not None:
            _check_timeout(timeout)
            timeout = max(timeout, TTL_MS_MIN / 1000)
        return await self._replay.wait_for(name, key, timeout)

    def has_change(self, name: str) -> bool:
        """Whether a change of the function applies to this flow: it does not if the flow had begun a later step before
        the function was changed. Each later run gets the same answer."""
        return self._replay.has_change(name)


def _check_timeout(timeout: float) -> None:
    if isinstance(timeout, bool) or not isinstance(timeout, (int, float)):
        raise TypeError(f"timeout must be a number of seconds, not {type(timeout).__name__}")
    if not timeout > 0:
        raise ValueError(f"timeout must be more than 0 seconds, not {timeout}")
