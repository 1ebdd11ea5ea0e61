"""Flows whose worker has ended without stopping: its process was killed, or the flow ended it.

The worker that takes over such a flow notes that. If that worker is lost too, and the flow has not advanced meanwhile,
the next one first runs it alone for a moment. If workers end again and again in these moments, the flow is stuck.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import Optional

from ..nodes import shared
from ..transaction import Transaction, put
from .records import Losses, is_in_doubt, last_open, pack, progress_of, stuck, unpack
from .store import FAILURES, Store
from .suspects import Suspects

ALONE_MAX = 3  # workers that a flow may end while they run no other one
TRIAL = 0.1  # seconds for which a flow first runs alone; twice as long after each worker that is lost later than that
DOUBLED_MAX = 4  # times: a function must reach its saved steps in less time
TRIAL_END_MAX = 1.0  # seconds for which the others wait until it is saved that a flow no longer runs alone

log = logging.getLogger("kv_client")


async def take_over(
    store: Store, suspects: Suspects, id: str, lease: int, ttl: float, claims: asyncio.Semaphore
) -> Optional[int]:
    """Claims a flow without a worker. Returns the fencing token; `None` if another worker has it, or if the flow is
    stuck because it ends its workers. `claims` limits how many are claimed at a time."""
    async with claims:
        losses = await _losses(store, id)
        if not losses:
            return await store.claim(id, lease)
    if len(losses["alone"]) >= ALONE_MAX:
        # A worker that was only cut off says so when it reaches the store again.
        await asyncio.sleep(ttl)
        losses["alone"] = [worker for worker in losses["alone"] if not await store.has_stopped(worker)]
    losses["lease"] = lease
    if len(losses["alone"]) >= ALONE_MAX:
        await _give_up(store, id, lease, losses)
        return None
    if losses["count"] == 0:
        async with claims:
            return await store.claim(id, lease, pack(losses))
    # All other flows wait for this claim, so it does not queue for `claims`.
    await suspects.isolate(id)
    token = await store.claim(id, lease, pack({**losses, "is_alone": True}))
    if token is None:
        return None
    if suspects.runs_alone(id):
        shared(_end_trial(store, suspects, id, token, losses))
    else:
        # The claim came after the deadline. If this worker ends now, another flow may be the cause.
        await _note_not_alone(store, id, token, losses)
    return token


async def _give_up(store: Store, id: str, lease: int, losses: Losses) -> None:
    token, saved = await store.claim(id, lease, pack(losses)), await store.load(id)
    if token is None or not saved:
        return
    reason = f"{ALONE_MAX} workers ended while they ran only this flow, at this step or after it"
    why = stuck(last_open(saved.steps), reason)
    log.warning("flow %s is stuck at step %s: %s", id, why["step"], reason)
    await store.end(store.fence(id, token), id, saved.flow, {"Stuck": why})


async def _end_trial(store: Store, suspects: Suspects, id: str, token: int, losses: Losses) -> None:
    """Lets the other flows run again after a moment."""
    await asyncio.sleep(TRIAL * 2 ** min(losses["count"] - 1, DOUBLED_MAX))
    if suspects.runs_alone(id):
        noted = shared(_note_not_alone(store, id, token, losses))
        await asyncio.wait([noted], timeout=TRIAL_END_MAX)
        suspects.release(id)


async def _note_not_alone(store: Store, id: str, token: int, losses: Losses) -> None:
    record = put(store.keys.losses(id), pack({**losses, "is_alone": False}))
    # If this fails, a later end of this worker may count. One is not enough.
    with contextlib.suppress(*FAILURES):
        await store.commit(Transaction([store.fence(id, token)], [record]))


async def _losses(store: Store, id: str) -> Optional[Losses]:
    """The record for the next worker of a flow; `None` if the flow has not lost one."""
    if await store.item(store.keys.waiting(id)):
        return None
    saved = await store.load(id)
    if not saved:
        return None
    steps, progress = saved.steps.values(), progress_of(saved.steps)
    found = await store.item(store.keys.losses(id))
    if not found:
        return _no_losses(progress)
    try:
        earlier = unpack(Losses, found.value)
    except ValueError:
        earlier = _no_losses(0)
    waits = any(step["end"] is None for step in steps) and not any(is_in_doubt(step) for step in steps)
    is_innocent = waits and saved.flow["returned"] is None or await store.has_stopped(earlier["lease"])
    return after(earlier, progress, is_innocent)


def after(losses: Losses, progress: int, is_innocent: bool) -> Losses:
    """The record after the worker was lost that had taken the flow over."""
    now = _no_losses(progress)
    if losses["progress"] == progress and not is_innocent:
        now["count"] = losses["count"] + (not losses["is_alone"])
        now["alone"] = [*losses["alone"], losses["lease"]] if losses["is_alone"] else []
    return now


def _no_losses(progress: int) -> Losses:
    return {"lease": 0, "progress": progress, "count": 0, "is_alone": False, "alone": []}
