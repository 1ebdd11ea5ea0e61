"""Cancels flows, with the transactions of `kv-client flow cancel`."""

from __future__ import annotations

from ..outcome import ConditionFailed
from ..transaction import Transaction, delete, put, unchanged
from .outcome import FlowError
from .records import Active, EndedFlow, is_in_doubt, is_in_effect, pack, shortened, stuck, unpack
from .store import Item, Store, wall_ms


async def cancel(store: Store, id: str, reason: str) -> None:
    """Decides that a flow is undone. Its next worker does that.

    Raises FlowError, ValueError for a record of a later version, and the errors of requests.
    """
    while True:
        transaction = await _planned(store, id, reason)
        try:
            if transaction:
                await store.commit(transaction)
            break
        except ConditionFailed:
            pass  # The flow has changed since it was read.
    await _end_without_worker(store, id)


async def _planned(store: Store, id: str, reason: str) -> Transaction | None:
    """Returns `None` if the flow was cancelled before."""
    keys = store.keys
    active, at = await store.item_at(keys.active(id))
    if active:
        flow = unpack(Active, active.value)
        if flow.get("cancelled") is not None:
            return None
        flow = _cancelled(id, flow, reason)
        # Its worker loses the flow.
        return _continued(store, id, active, flow, [keys.claim(id)])
    item, _ = await store.item_at(keys.ended(id), at)
    if not item:
        raise _refusal(id, "there is no flow with this id")
    ended = unpack(EndedFlow, item.value)
    flow = ended["flow"]
    if "Abandoned" in ended["end"] and flow.get("cancelled") is not None:
        return None
    if "Stuck" not in ended["end"]:
        raise _refusal(id, "it has ended")
    # It may have got stuck while it was undone. Then it has a reason already.
    if "Err" not in (flow["returned"] or {}):
        flow = _cancelled(id, flow, reason)
    return _continued(store, id, item, {**flow, "resumed_ms": wall_ms()}, [keys.ended(id), keys.stuck(id)])


def _cancelled(id: str, flow: Active, reason: str) -> Active:
    """Returns the record of a flow that is undone for this reason."""
    if flow["returned"] is not None:
        has_result = "Ok" in flow["returned"]
        raise _refusal(id, "its function has returned a result" if has_result else "it is being undone already")
    reason = shortened(reason)
    return {**flow, "returned": {"Err": pack(reason)}, "resumed_ms": wall_ms(), "cancelled": reason}


def _continued(store: Store, id: str, read: Item, flow: Active, removed: list[bytes]) -> Transaction:
    """Returns the transaction that gives a flow to the next worker, if the key that was `read` is unchanged."""
    then = [put(store.keys.active(id), pack(flow)), put(store.keys.waiting(id), flow["kind"].encode())]
    return Transaction([unchanged(read.key, read.modified)], then + [delete(key) for key in removed])


async def _end_without_worker(store: Store, id: str) -> None:
    """Ends a cancelled flow that has nothing to undo, if no worker serves its kind."""
    # Read first: while this key is unchanged, no worker has claimed the flow, so all that is read below stays true.
    waiting = await store.item(store.keys.waiting(id))
    if not waiting or await store.is_served(waiting.value.decode(errors="replace")):
        return
    saved = await store.load(id)
    reason = saved.flow.get("cancelled") if saved else None
    if not saved or reason is None or any(is_in_doubt(step) or is_in_effect(step) for step in saved.steps.values()):
        return
    try:
        await store.end(unchanged(waiting.key, waiting.modified), id, saved.flow, {"Abandoned": stuck(None, reason)})
    except ConditionFailed:
        pass  # A worker has taken it, and ends it.


def _refusal(id: str, why: str) -> FlowError:
    return FlowError(f"flow {id} was not cancelled: {why}")
