"""Stops the runs of a worker when their claims are deleted, because another worker may take such a flow at once. One
watch serves all flows of the worker."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Mapping
from typing import Callable, Protocol

from ..outcome import is_denial
from ..waiting import Cursor
from .store import FAILURES, RETRY_PAUSE, Store

BATCH_PAUSE = 0.02  # seconds after each answer, so that the changes of many flows come together


class Claim:
    """The claim of one run. `on_lost` is called if it is deleted while the run relies on it."""

    def __init__(self, on_lost: Callable[[], None]) -> None:
        self._on_lost = on_lost
        self._token: int | None = None
        self._absent_at = 0

    @contextlib.contextmanager
    def relied_on(self, token: int) -> Iterator[None]:
        """Marks the time in which steps run. Only after it does the run remove its claim itself."""
        self._token = token
        self.note_absent(self._absent_at)
        try:
            yield
        finally:
            self._token = None

    def note_absent(self, revision: int) -> None:
        """Records that this worker had no claim at a revision, which may be before the present claim."""
        self._absent_at = max(self._absent_at, revision)
        if self._token is not None and self._token < self._absent_at:
            self._token = None
            self._on_lost()


class Claimant(Protocol):
    claim: Claim


async def watch(store: Store, lease: int, running: Mapping[str, Claimant]) -> None:
    """Watches the claims of the worker with this lease. Raises a denial."""
    while True:
        try:
            await _follow(store, lease, running)
        except FAILURES as error:
            if is_denial(error):
                raise
        await asyncio.sleep(RETRY_PAUSE)


async def _follow(store: Store, lease: int, running: Mapping[str, Claimant]) -> None:
    # An earlier watch may have missed deletes.
    claims = store.keys.group("claims")
    claimed: set[str] = set()
    async for page, at in store.pages(claims, values=False):
        after = at
        claimed.update(store.keys.split(claim.key)[1] for claim in page if claim.lease == lease)
        if running.keys() <= claimed:
            break
    for id in running.keys() - claimed:
        running[id].claim.note_absent(after["r"])

    cursor = Cursor(claims, after)
    while True:
        for change in await store.changes(cursor, before=False):
            id = store.keys.split(change.key)[1]
            if change.item is None and id in running:
                running[id].claim.note_absent(change.revision)
        await asyncio.sleep(BATCH_PAUSE)
