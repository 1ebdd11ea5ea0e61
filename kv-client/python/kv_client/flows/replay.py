"""One run of the function of a flow.

A function runs from its top whenever a worker takes over, and once more for each step that is undone. It gets the saved
results again, in the order in which the steps began.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
from typing import Any, Awaitable, Callable, Iterator, NamedTuple, Optional, Set, Union, cast

from ..contract import Bytes, to_key
from ..nodes import shared
from ..outcome import NotCommitted, Unavailable, is_denial
from ..transaction import TTL_MS_MAX
from . import data
from .journal import Journal
from .outcome import Failed, NeedsOperator, Once
from .records import (
    RESULT_SIZE_MAX,
    STEPS_MAX,
    Result,
    StepRecord,
    StuckRecord,
    WaitStepRecord,
    check_name,
    shortened,
    stuck,
)
from .report import Report
from .shapes import Shape
from .store import FAILURES, TOO_LARGE, Item, wall_ms
from .suspects import Suspects

STILL_MAX = 5.0  # seconds after which a function that does not reach a saved step never will
SLEEP_SHORT = 3.0  # seconds of a sleep for which the worker keeps the flow: another run of the function would cost more
PAUSE_MIN, PAUSE_MAX = 0.1, 10.0  # seconds between attempts
FAILURES_QUIET = 4  # attempts after which operators see them
ATTEMPTS_MIN = 600.0  # seconds for the attempts of each worker, unless the patience is shorter
FAREWELL_MAX = 5.0  # seconds that a function may take to end after it was cancelled

log = logging.getLogger("kv_client")


class Goal(NamedTuple):
    """Step for which the function runs again. No other step runs."""

    step: str
    undo: bool
    """False if only its outcome is determined."""


class Limits(NamedTuple):
    """Seconds for the attempts of a step."""

    patience: float
    """For all of them."""
    timeout: Optional[float] = None
    """For one."""


# --- reasons to end a run before its function returns ----------------------------------------------------------------


class Met(NamedTuple):
    """The goal is met."""


class Asleep(NamedTuple):
    """The function waits for the timer of this step, which has this lease."""

    step: str
    lease: int


class Waits(NamedTuple):
    """The function waits in this step until a key exists."""

    step: str
    key: bytes
    timer: Optional[int]
    """The lease that ends at its timeout."""


class Interrupted(NamedTuple):
    """A write is not known to be committed, so the worker must read the state again."""

    cause: Optional[Exception] = None
    """The request that failed."""


class IsStuck(NamedTuple):
    """The flow cannot continue without an operator."""

    reason: StuckRecord


class Unknown(NamedTuple):
    """The function does not know a saved step. That of another worker may."""

    reason: StuckRecord


Halt = Union[Met, Asleep, Waits, Interrupted, IsStuck, Unknown]


class Halted(Exception):
    def __init__(self, halt: Halt) -> None:
        super().__init__(halt)
        self.halt = halt


class Replay:
    """Run of a function, with or without a goal. `patience`: seconds for a step to get a definite outcome."""

    def __init__(
        self, journal: Journal, report: Report, suspects: Suspects, patience: float, goal: Optional[Goal]
    ) -> None:
        self.journal, self.report, self.suspects, self.patience, self.goal = journal, report, suspects, patience, goal
        self._missing = journal.in_order()  # saved steps that this run has not reached
        self._reached: Set[str] = set()
        self._finished: Set[str] = set()  # steps whose outcome this run has saved
        self._step: Optional[str] = None  # for which the function waits
        self._waits = 0  # times that it began to wait for a step, or ended it
        self._halt: asyncio.Future[Halt] = asyncio.get_running_loop().create_future()

    async def run(self, function: Callable[[], Awaitable[Any]]) -> Result:
        """What the function returned. Raises Halted, with a goal always."""
        running = asyncio.ensure_future(self.suspects.guard(self.journal.id, function))
        try:
            await self._until_over(running)
            if self._halt.done():
                raise Halted(self._halt.result())
            result = _returned(running, self.journal.id)
            lost = self._missing[0] if self._missing else self.goal.step if self.goal else None
            if lost and (self.goal or "Ok" in result):
                raise Halted(Unknown(_not_reached(lost)))
            return result
        finally:
            if not self._halt.done():
                self._halt.set_result(Interrupted())
            await _end(running, self.journal.id)

    async def _until_over(self, running: asyncio.Future[Any]) -> None:
        """Waits until the function has returned, or there is a reason to end it. One is that it waits for something
        else than a step."""
        while True:
            waits = self._waits
            limit = STILL_MAX if self.goal else self.patience
            await asyncio.wait([running, self._halt], timeout=limit, return_when=asyncio.FIRST_COMPLETED)
            if running.done() or self._halt.done():
                return
            if self._step is None and self._waits == waits:
                reason = stuck(None, "the function waits for something that is not a step")
                self._halt.set_result(Unknown(_not_reached(self.goal.step)) if self.goal else IsStuck(reason))

    def has_change(self, name: str) -> bool:
        return self.journal.has_change(name, bool(self._missing))

    async def step(
        self,
        name: str,
        call: Callable[[Once], Awaitable[Any]],
        undo: Optional[Callable[[Once, Any], Awaitable[Any]]],
        limits: Limits,
        shape: Shape,
    ) -> Any:
        """Performs a step, or returns its saved result. Raises Failed if it has failed."""
        with self._waiting(name):
            saved = await self._reach(name)
            if self.goal and self.goal.step == name and saved:
                if saved["end"] is None:
                    saved = await self._settle(name, saved, limits, call, shape)
                if self.goal.undo and undo:
                    await self._undo(name, saved, limits, undo, shape)
                await self._stop(Met())
            if not (saved and saved["end"]):
                step = saved or await self._begin(name, has_effect=True)
                if not saved:
                    await self._save(name, step)
                saved = await self._settle(name, step, limits, call, shape)
            return await self._result(name, saved, shape)

    async def value(self, name: str, compute: Callable[[], Awaitable[Any]], shape: Shape) -> Any:
        """Computes a value once, and returns the saved one."""
        with self._waiting(name):
            saved = await self._reach(name)
            if not (saved and saved["end"]):
                step = saved or await self._begin(name, has_effect=False)
                saved = await self._settle(name, step, Limits(self.patience), lambda _: compute(), shape)
            return await self._result(name, saved, shape)

    async def sleep(self, name: str, seconds: float) -> None:
        """Waits for a timer in the store. A flow that sleeps for long leaves its worker."""
        with self._waiting(name):
            if not seconds * 1000 <= TTL_MS_MAX:
                await self._stop(IsStuck(stuck(name, "a sleep lasts at most 400 days")))
            saved, store = await self._reach(name), self.journal.store
            if not (saved and saved["end"]):
                timer, is_short = store.keys.timer(self.journal.id, name), not saved and seconds < SLEEP_SHORT
                if saved:
                    found = await self._try(store.item(timer))
                    lease = found.lease if found else None
                else:
                    saved = await self._begin(name, has_effect=False)
                    lease = await self._save(name, saved, int(seconds * 1000))
                if lease and not is_short:
                    await self._stop(Asleep(name, lease))
                await self._try(store.until(timer, lambda item: item is None or None))
                saved = await self._finish(name, saved, "Ok", None)
            await self._result(name, saved)

    async def wait_for(self, name: str, key: Bytes, seconds: Optional[float]) -> Optional[bytes]:
        """Returns the value of a key as soon as it exists, or `None` after `seconds`. The flow leaves its worker."""
        with self._waiting(name):
            try:
                awaited = to_key(key)
            except (TypeError, ValueError) as error:
                await self._stop(IsStuck(stuck(str(name), str(error))))
            if seconds is not None and not seconds * 1000 <= TTL_MS_MAX:
                await self._stop(IsStuck(stuck(str(name), "a timeout lasts at most 400 days")))
            saved = await self._reach(name)
            if not (saved and saved["end"]):
                step = cast(WaitStepRecord, saved or await self._begin(name, has_effect=False))
                if not saved:
                    step["has_timer"] = seconds is not None
                    await self._save(name, step, None if seconds is None else int(seconds * 1000))
                saved = await self._finish(name, step, "Ok", await self._until_exists(name, step, awaited))
            return cast(Optional[bytes], await self._result(name, saved))

    async def _until_exists(self, name: str, step: WaitStepRecord, key: bytes) -> Optional[bytes]:
        store, has_timer = self.journal.store, step.get("has_timer", False)
        # The timer first: a key that was written before the timeout counts.
        timer = await self._try(store.item(store.keys.timer(self.journal.id, name))) if has_timer else None
        found = await self._try(self._read_awaited(name, key))
        if not found and (timer or not has_timer):
            await self._stop(Waits(name, key, timer.lease if timer else None))
        return found.value if found else None

    async def _read_awaited(self, name: str, key: bytes) -> Optional[Item]:
        try:
            return await self.journal.store.item(key)
        except Unavailable as error:
            if is_denial(error):  # It concerns this flow, and must not stop the others of the worker.
                await self._stop(IsStuck(stuck(name, f"its key cannot be read: {error}")))
            raise

    # --- the order of steps ------------------------------------------------------------------------------------------

    @contextlib.contextmanager
    def _waiting(self, name: str) -> Iterator[None]:
        """Marks the step for which the function waits. Only one can run."""
        if self._halt.done():
            raise asyncio.CancelledError
        if self._step is not None:
            self._halt.set_result(IsStuck(stuck(name, f"it begins while the step `{self._step}` runs")))
            raise asyncio.CancelledError
        self._step = name
        self._waits += 1
        try:
            yield
        except asyncio.CancelledError:
            if not self._halt.done():
                reason = "the function no longer waits for it, for example because of a timeout: use `patience`"
                self._halt.set_result(IsStuck(stuck(name, reason)))
            raise
        finally:
            self._step = None
            self._waits += 1

    async def _reach(self, name: str) -> Optional[StepRecord]:
        """The record of a step, if it has begun before. It must be the next one of them."""
        try:
            check_name(name)
        except (TypeError, ValueError) as error:
            await self._stop(IsStuck(stuck(str(name), str(error))))
        if name in self._reached:
            await self._stop(IsStuck(stuck(name, "the function has two steps with this name")))
        saved = self.journal.steps.get(name)
        if self._missing and self._missing[0] != name:
            # It could be the saved step with another name, and then its effect would happen twice.
            reason = _not_reached(self._missing[0])
            if not saved:
                reason["reason"] += f": the new step `{name}` comes first, without `has_change`"
            await self._stop(Unknown(reason))
        self._reached.add(name)
        if self._missing:
            del self._missing[0]
        if self.goal and self.goal.step != name and not (saved and saved["end"]):
            await self._stop(Unknown(_not_reached(self.goal.step)))
        return saved

    async def _begin(self, name: str, has_effect: bool) -> StepRecord:
        step = self.journal.begin(has_effect)
        if step["began"] >= STEPS_MAX:
            await self._stop(IsStuck(stuck(name, f"the flow has {STEPS_MAX} steps, which is the limit")))
        return step

    async def _result(self, name: str, step: StepRecord, shape: Shape = Any) -> Any:
        self.journal.note_seen(step)
        assert step["end"]
        ((how, encoded),) = step["end"]["result"].items()
        if how == "Err":
            raise Failed(await self._decoded(name, encoded, Any))
        return await self._decoded(name, encoded, shape)

    async def _decoded(self, name: str, encoded: bytes, shape: Shape) -> Any:
        try:
            return data.decode(encoded, shape)
        except ValueError as error:
            reason = stuck(name, f"its saved result cannot be read: {error}")
            # If this code has made the result, no other worker understands it better.
            return await self._stop(IsStuck(reason) if name in self._finished else Unknown(reason))

    async def _stop(self, halt: Halt) -> Any:
        """Ends this run. The function is cancelled, so this never returns."""
        if not self._halt.done():
            self._halt.set_result(halt)
        await asyncio.get_running_loop().create_future()

    # --- attempts ----------------------------------------------------------------------------------------------------

    async def _settle(
        self, name: str, step: StepRecord, limits: Limits, call: Callable[[Once], Awaitable[Any]], shape: Shape
    ) -> StepRecord:
        """Calls a step until its outcome is definite, and saves it."""
        once = Once(self.journal.flow["once"], step["began"] * 2)
        try:
            how, result = "Ok", await self._attempt(name, step, limits, lambda: call(once))
        except Failed as failed:
            how, result = "Err", failed.error
        is_subclass = dataclasses.is_dataclass(shape) and shape in type(result).__mro__[1:]
        if how == "Ok" and (shape is Any or is_subclass) and dataclasses.is_dataclass(result):
            advice = "flow %s, step %s: the function gets its result as a %s; pass returns=%s"
            log.warning(advice, self.journal.id, name, "base class" if is_subclass else "dict", type(result).__name__)
        return await self._finish(name, step, how, result)

    async def _finish(self, name: str, step: StepRecord, how: str, result: Any) -> StepRecord:
        """Saves the outcome of a step."""
        try:
            encoded = data.encode(result, RESULT_SIZE_MAX)
        except (TypeError, ValueError) as error:
            await self._stop(IsStuck(stuck(name, f"its result cannot be saved: {error}")))
        ended: StepRecord = {**step, "end": {"ended_ms": wall_ms(), "result": {how: encoded}}}
        await self._save(name, ended)
        self._finished.add(name)
        return ended

    async def _undo(
        self, name: str, step: StepRecord, limits: Limits, undo: Callable[[Once, Any], Awaitable[Any]], shape: Shape
    ) -> None:
        """Undoes a step if it took effect. It does so once, with a token of its own."""
        assert step["end"]
        result = step["end"]["result"]
        if "Ok" not in result:
            return
        once = Once(self.journal.flow["once"], step["began"] * 2 + 1 + (step["undo_failures"] << 32))
        await self._decoded(name, result["Ok"], shape)  # Each attempt gets a copy, which it may change.
        try:
            await self._attempt(name, step, limits, lambda: undo(once, data.decode(result["Ok"], shape)))
        except Failed as failed:
            # The service repeats its answer to this token. An operator who retries needs another one.
            await self._save(name, {**step, "undo_failures": step["undo_failures"] + 1})
            await self._stop(IsStuck(stuck(name, f"it cannot be undone: {failed.error}")))
        await self._save(name, {**step, "undone_ms": wall_ms()})

    async def _attempt(self, name: str, step: StepRecord, limits: Limits, call: Callable[[], Awaitable[Any]]) -> Any:
        """Repeats a call until its outcome is definite. After the time `patience`, the flow is stuck. Raises Failed."""
        loop, id, patience = asyncio.get_running_loop(), self.journal.id, limits.patience
        # The time also counts while the flow has another worker or none, but each has a part of it for itself.
        passed = (wall_ms() - self.journal.attempted_since(step)) / 1000
        deadline = loop.time() + max(patience - max(passed, 0), min(patience, ATTEMPTS_MIN))
        pause = PAUSE_MIN
        with self.report.place() as place:
            while True:
                try:
                    return await _within(deadline - loop.time(), limits.timeout, self.suspects.guard(id, call))
                except Failed:
                    raise
                except NeedsOperator as error:
                    reason, is_last = str(error), True
                except Exception as error:
                    reason = str(error) if isinstance(error, _Unended) else repr(error)
                    is_last = is_denial(error)
                    if not is_last and loop.time() + pause >= deadline:
                        reason, is_last = f"no definite outcome in time: {reason}", True
                step["failures"] += 1
                step["trouble"] = shortened(reason)
                if is_last:
                    await self._save(name, step)
                    await self._stop(IsStuck(stuck(name, reason)))
                if step["failures"] & (step["failures"] - 1) == 0:
                    log.warning("flow %s, step %s, attempt %d: %s", id, name, step["failures"], reason)
                    if step["failures"] >= FAILURES_QUIET:
                        place.show(id, name, step["began_ms"], step["end"] is not None, step["failures"], reason)
                await asyncio.sleep(pause)
                pause = min(PAUSE_MAX, 2 * pause)
                # An operator may have ended the flow.
                with contextlib.suppress(*FAILURES):
                    if await self.journal.store.has_ended(id):
                        await self._stop(Interrupted())

    async def _save(self, name: str, step: StepRecord, timer_ms: Optional[int] = None) -> Optional[int]:
        try:
            return await self.journal.save(name, step, timer_ms)
        except NotCommitted as error:
            if error.reason in TOO_LARGE:
                await self._stop(IsStuck(stuck(name, str(error))))
            await self._stop(Interrupted(error))
        except FAILURES as error:
            await self._stop(Interrupted(error))
        return None

    async def _try(self, read: Awaitable[Any]) -> Any:
        try:
            return await read
        except FAILURES as error:
            return await self._stop(Interrupted(error))


def _returned(running: asyncio.Future[Any], id: str) -> Result:
    """The encoded result of a function that has ended. Raises Halted for an exception other than Failed."""
    try:
        how, result = "Ok", running.result()
    except Failed as failed:
        how, result = "Err", failed.error
    except asyncio.CancelledError:
        raise Halted(IsStuck(stuck(None, "the function was cancelled"))) from None
    except NeedsOperator as error:
        raise Halted(IsStuck(stuck(None, str(error)))) from None
    except Exception as error:
        log.error("the function of flow %s raised an exception", id, exc_info=error)
        raise Halted(IsStuck(stuck(None, f"the function raised {error!r}"))) from None
    try:
        return {how: data.encode(result, RESULT_SIZE_MAX)}
    except (TypeError, ValueError) as error:
        raise Halted(IsStuck(stuck(None, f"the result of the function cannot be saved: {error}"))) from None


def _not_reached(step: str) -> StuckRecord:
    return stuck(step, "it has begun, but the function no longer reaches it")


class _Unended(Exception):
    """An attempt was cancelled."""


async def _within(left: float, timeout: Optional[float], call: Awaitable[Any]) -> Any:
    """The result of a call, which is cancelled after its timeout, or when no time is left for the step."""
    seconds, reason = left, "the last attempt did not end"
    if timeout is not None and timeout < left:
        seconds, reason = timeout, f"the attempt did not end within its timeout of {timeout:g} s"
    calling = shared(call)
    try:
        await asyncio.wait([calling], timeout=seconds)
        if not calling.done():
            raise _Unended(reason)
        if calling.cancelled():
            raise _Unended("the attempt was cancelled")
        return calling.result()
    finally:
        calling.cancel()


async def _end(running: asyncio.Future[Any], id: str) -> None:
    """Cancels a function, and waits for its end."""
    if not running.done():
        running.cancel()
        await asyncio.wait([running], timeout=FAREWELL_MAX)
    if not running.done():
        log.warning("the function of flow %s does not end after it was cancelled", id)
    elif not running.cancelled():
        running.exception()  # It is known.
