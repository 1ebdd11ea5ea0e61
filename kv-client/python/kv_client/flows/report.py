"""Steps that have no definite outcome after several attempts, as operators see them in one key of the worker."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Dict, Iterator, List

from ..outcome import is_denial
from ..transaction import Transaction, delete, put
from .records import Unsettled, pack, shortened
from .store import FAILURES, Store

PAUSE = 10.0  # seconds between two writes
STEPS_SHOWN_MAX = 1_000  # those that have been there for the longest time
TROUBLE_SIZE_MAX = 200  # bytes: with it, the longest report fits into a value


class Place:
    """Place of one step, which is empty at first."""

    def __init__(self, report: Report) -> None:
        self._report = report

    def show(self, flow: str, step: str, began_ms: int, took_effect: bool, failures: int, trouble: str) -> None:
        self._report.steps[self] = {
            "flow": flow,
            "step": step,
            "began_ms": began_ms,
            "took_effect": took_effect,
            "failures": failures,
            "trouble": shortened(trouble, TROUBLE_SIZE_MAX),
        }
        self._report.changed.set()


class Report:
    def __init__(self) -> None:
        self.steps: Dict[Place, Unsettled] = {}
        self.changed = asyncio.Event()

    @contextlib.contextmanager
    def place(self) -> Iterator[Place]:
        place = Place(self)
        try:
            yield place
        finally:
            if self.steps.pop(place, None):
                self.changed.set()

    async def publish(self, store: Store, lease: int) -> None:
        """Saves the steps after each change, with a pause in between. The key ends with this lease."""
        key, is_saved = store.keys.report(lease), False
        while True:
            await self.changed.wait()
            self.changed.clear()
            steps: List[Unsettled] = list(self.steps.values())[:STEPS_SHOWN_MAX]
            if not steps and not is_saved:
                continue
            try:
                await store.commit(Transaction(then=[put(key, pack(steps), lease) if steps else delete(key)]))
                is_saved = bool(steps)
            except FAILURES as error:
                if is_denial(error):
                    raise
                self.changed.set()
            await asyncio.sleep(PAUSE)
