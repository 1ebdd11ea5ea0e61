"""Runs one flow from its claim to its end."""

from __future__ import annotations

import asyncio
import logging
from typing import Any, Awaitable, Callable, NamedTuple, Optional

from ..outcome import is_denial
from ..transaction import KEPT, Transaction, delete, put
from . import data
from .claims import Claim
from .flow import Flow
from .journal import Journal
from .records import Active, End, Result, StepRecord, StuckRecord, is_in_doubt, is_in_effect, pack, stuck
from .replay import Asleep, Goal, Halted, Interrupted, IsStuck, Met, Replay, Unknown, Waits
from .report import Report
from .shapes import Shape
from .store import FAILURES, RETRY_PAUSE, Store, wall_ms
from .suspects import Suspects
from .waits import WaitLeases

Function = Callable[[Flow, Any], Awaitable[Any]]
"""The function of a flow, which gets its input."""

LOOK_PAUSE = 30.0  # seconds between two looks whether another worker has taken a flow that this one has left
LOOKS_MAX = 20  # after which no worker knows the steps of the flow; a rolling update takes less time

log = logging.getLogger("kv_client")


class Served(NamedTuple):
    """The code of a kind."""

    function: Function
    input: Shape


class Shared(NamedTuple):
    """Parts of a worker that all its runs use."""

    store: Store
    report: Report
    suspects: Suspects
    wait_leases: WaitLeases
    patience: float


class Run:
    """A flow that this worker has claimed with its lease. `on_left` is called when it is left to other code."""

    def __init__(
        self, shared: Shared, id: str, lease: int, served: Served, claim: Claim, on_left: Callable[[], None]
    ) -> None:
        self.store, self.report, self.suspects, self.wait_leases, self.patience = shared
        self.id, self.lease, self.served, self.on_left = id, lease, served, on_left
        self.claim = claim

    async def until_over(self, token: int) -> None:
        """Runs the flow until it has ended, sleeps, or another worker or an operator has taken it. Raises a denial."""
        current: Optional[int] = token
        while current is not None:
            try:
                return await self._proceed(current)
            except (Halted, *FAILURES) as error:
                if is_denial(error):
                    raise
            # The new token fences off every write that is still on its way.
            current = await self._claim_again()

    async def _claim_again(self) -> Optional[int]:
        while True:
            await asyncio.sleep(RETRY_PAUSE)
            try:
                return await self.store.claim_again(self.id, self.lease)
            except FAILURES as error:
                if is_denial(error):
                    raise

    async def _proceed(self, token: int) -> None:
        """Raises Halted or one of FAILURES if the state must be read again."""
        if not await self._load(token):
            return
        try:
            with self.claim.relied_on(token):
                end = await self._conclude()
        except Halted as halted:
            halt = halted.halt
            if isinstance(halt, Asleep):
                return await self.journal.leave_to_timer(halt.step, halt.lease)
            if isinstance(halt, Waits):
                return await self.wait_leases.leave(self.journal, halt.step, halt.key, halt.timer)
            if isinstance(halt, Unknown):
                return await self._leave(halt.reason)
            if isinstance(halt, Interrupted) and halt.cause:
                raise halt.cause from None
            if not isinstance(halt, IsStuck):
                raise
            end = {"Stuck": halt.reason}
            log.warning("flow %s is stuck at step %s: %s", self.id, halt.reason["step"], halt.reason["reason"])
        await self.store.end(self.journal.fence, self.id, self.journal.flow, end)

    async def _load(self, token: int) -> bool:
        saved = await self.store.load(self.id)
        if saved:
            self.input = saved.input
            self.journal = Journal(self.store, self.id, saved.flow, token, saved.steps)
        return saved is not None

    async def _conclude(self) -> End:
        """Runs the function, and undoes its steps if it fails. Returns the end of the flow."""
        returned = self.journal.flow["returned"]
        if returned is None:
            returned = await self._replay(None)
            if "Err" in returned or self.journal.has_doubts():
                await self._close(returned)
        # All outcomes are definite before anything is undone.
        await self._visit(is_in_doubt, undo=False)
        if "Ok" in returned:
            return {"Done": returned["Ok"]}
        await self._visit(is_in_effect, undo=True)
        reason = self.journal.flow.get("cancelled")
        return {"Undone": returned["Err"]} if reason is None else {"Abandoned": stuck(None, reason)}

    async def _close(self, returned: Result) -> None:
        """Saves what the function returned, and claims the flow again. So no late write of the function is accepted."""
        flow: Active = {**self.journal.flow, "returned": returned, "resumed_ms": wall_ms()}
        then = [put(self.store.keys.active(self.id), pack(flow)), put(self.store.keys.claim(self.id), b"", KEPT)]
        closed = await self.store.commit(Transaction([self.journal.fence], then))
        if not await self._load(closed.revision):
            raise Halted(Interrupted())

    async def _visit(self, is_open: Callable[[StepRecord], bool], undo: bool) -> None:
        """Runs the function once for each open step, the last one first."""
        for name in reversed(self.journal.in_order()):
            if is_open(self.journal.steps[name]):
                try:
                    await self._replay(Goal(name, undo))
                except Halted as halted:
                    if not isinstance(halted.halt, Met):
                        raise

    async def _replay(self, goal: Optional[Goal]) -> Result:
        try:
            given = data.decode(self.input, self.served.input)
        except ValueError as error:
            raise Halted(IsStuck(stuck(None, f"the input cannot be read: {error}"))) from None
        replay = Replay(self.journal, self.report, self.suspects, self.patience, goal)
        return await replay.run(lambda: self.served.function(Flow(replay), given))

    async def _leave(self, reason: StuckRecord) -> None:
        """Leaves the flow to a worker whose function knows its steps. If none takes it in time, it is stuck."""
        step, why = reason["step"] or "", reason["reason"]
        log.warning("flow %s is left to a worker with other code: step %s: %s", self.id, step, why)
        flow, waiting = self.journal.flow, self.store.keys.waiting(self.id)
        with self.report.place() as place:
            place.show(self.id, step, wall_ms(), False, 1, why)
            then = [delete(self.store.keys.claim(self.id)), put(waiting, flow["kind"].encode())]
            left = await self.store.commit(Transaction([self.journal.fence], then))
            self.on_left()
            revision, looks = int(left.revision), 0
            while looks < LOOKS_MAX:
                await asyncio.sleep(LOOK_PAUSE)
                try:
                    item = await self.store.item(waiting)
                except FAILURES:
                    continue
                if not item:
                    return
                # At another revision, another worker has left it as well.
                revision, looks = item.modified, looks + 1 if item.modified == revision else 0
            token = await self.store.claim(self.id, self.lease)
            # It may have been cancelled meanwhile.
            if token is not None and (saved := await self.store.load(self.id)):
                await self.store.end(self.store.fence(self.id, token), self.id, saved.flow, {"Stuck": reason})
