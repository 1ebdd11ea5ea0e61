"""Access to the records of flows."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from typing import Any, AsyncIterator, Callable, Dict, List, Mapping, NamedTuple, Optional, Tuple, TypeVar

from ..asynchronous import AsyncClient
from ..nodes import as_value, shared, unwrap
from ..outcome import Compacted, NotCommitted, OutcomeLost, OutcomeUnknown, Unavailable, is_denial
from ..pausing import never_paused
from ..rpc import cbor
from ..transaction import (
    Operation,
    Performed,
    Transaction,
    absent,
    delete,
    delete_range,
    exists,
    has_lease,
    of_key,
    put,
    unchanged,
)
from ..waiting import Cursor
from .records import Active, End, EndedFlow, Keys, StepRecord, pack, unpack
from .retention import Retention

RETRY_PAUSE = 0.2  # seconds after a request that failed: the client has already looked for a leader for its whole time
PAGE_KEYS = 1_000

FAILURES = (NotCommitted, OutcomeUnknown, OutcomeLost, Unavailable, Compacted)
"""A request failed, and its action is repeated later."""

TOO_LARGE = ("empty_key", "too_large", "too_many_keys")
"""Reasons for which the store refuses a write for its content."""

At = Any  # a revision of a cluster
T = TypeVar("T")
log = logging.getLogger("kv_client")


class Item(NamedTuple):
    key: bytes
    value: bytes
    modified: int
    lease: Optional[int]


class ItemChange(NamedTuple):
    key: bytes
    item: Optional[Item]
    """`None`: the key was removed."""
    before: Optional[Item]
    revision: int


class Saved(NamedTuple):
    """State of a flow that has not ended."""

    flow: Active
    input: bytes
    steps: Dict[str, StepRecord]


class Store:
    """Records below one prefix. `keep`: seconds for which outcomes are kept."""

    def __init__(self, client: AsyncClient, prefix: str, keep: float) -> None:
        self.client, self.keys, self.retention = client, Keys(prefix), Retention(keep)

    # --- reads -------------------------------------------------------------------------------------------------------

    async def pages(self, keys: Any, at: At = None, values: bool = True) -> AsyncIterator[Tuple[List[Item], At]]:
        """The keys of a range at one revision, with that revision."""
        while keys:
            items, at, keys = await self._page(keys, at, values)
            yield items, at

    @never_paused
    async def _page(self, keys: Any, at: At = None, values: bool = True) -> Tuple[List[Item], At, Any]:
        """Some keys of a range, their revision, and the rest of the range."""
        request = {"k": keys, "r": at, "n": PAGE_KEYS, "w": "v" if values else "k", "c": "l"}
        async with self.client._background_turn():
            page = await self.client._ask("read", request, self.client._deadline(None))
        rest = None if page.get("x") is None else {"f": page["x"], "t": keys["t"]}
        return [_item(item) for item in page["k"]], {"c": page["c"], "r": page["r"]}, rest

    async def items(self, keys: Any, at: At = None) -> List[Item]:
        return [item async for page, _ in self.pages(keys, at) for item in page]

    async def has_keys(self, keys: Any) -> bool:
        items, _, _ = await self._page(keys, values=False)
        return bool(items)

    async def item_at(self, key: bytes, at: At = None) -> Tuple[Optional[Item], At]:
        """A key at a revision, or else now, with the revision that was read."""
        items, at, _ = await self._page(of_key(key), at)
        return next(iter(items), None), at

    async def item(self, key: bytes) -> Optional[Item]:
        return next(iter(await self.items(of_key(key))), None)

    async def changes(self, cursor: Cursor, before: bool = True) -> List[ItemChange]:
        """Waits for the next changes, and moves the cursor past them. `before`: with the states before them."""
        reply = await self.client._changes(cursor, before=before)
        cursor.advance(reply)
        return [ItemChange(it["k"], _found(it.get("i")), _found(it.get("p")), it["r"]) for it in reply["c"]]

    async def until(self, key: bytes, check: Callable[[Optional[Item]], Optional[T]]) -> T:
        """Waits until `check` returns a value for the state of a key. Continues while no node answers, and raises
        Unavailable if the user may not read the key."""
        while True:
            try:
                items, at, _ = await self._page(of_key(key))
                value = check(items[0] if items else None)
                if value is not None:
                    return value
                await self.changes(Cursor(of_key(key), at), before=False)
            except FAILURES as error:
                if is_denial(error):
                    raise
                await asyncio.sleep(RETRY_PAUSE)

    async def load(self, id: str) -> Optional[Saved]:
        """Reads a flow; `None` if it has ended, or if a later version wrote it."""
        item = await self.item(self.keys.active(id))
        if not item:
            return None
        data, steps = b"", {}
        try:
            flow = unpack(Active, item.value)
            for item in await self.items(self.keys.steps(id)):
                name = self.keys.split(item.key)[1].split("/", 1)[1]
                if name:
                    steps[name] = unpack(StepRecord, item.value)
                else:
                    data = item.value
        except ValueError as error:
            log.warning("flow %s cannot be read: %s", id, error)
            return None
        return Saved(flow, data, steps)

    async def has_ended(self, id: str) -> bool:
        """Whether a flow has ended, or is stuck."""
        return await self.item(self.keys.active(id)) is None

    async def needs_worker(self, id: str) -> bool:
        return not await self.has_ended(id) and await self.item(self.keys.claim(id)) is None

    async def is_served(self, kind: str) -> bool:
        """Whether any worker serves this kind."""
        for worker in await self.items(self.keys.group("workers")):
            with contextlib.suppress(TypeError, ValueError):
                if kind in cbor.read(worker.value):
                    return True
        return False

    @never_paused
    async def left_ms(self, lease: int) -> int:
        """The time until a lease ends; 0 if it has ended."""
        request = {"f": lease, "n": 1, "k": False, "c": "l"}
        async with self.client._background_turn():
            reply = await self.client._ask("leases", request, self.client._deadline(None))
        return next((found["x"] for found in reply["l"] if found["i"] == lease), 0)

    # --- writes ------------------------------------------------------------------------------------------------------

    @never_paused
    async def commit(self, transaction: Transaction, meta: Optional[Mapping[int, Any]] = None) -> Performed:
        """Commits a transaction, also if the caller is cancelled. Its conditions protect it."""
        async with self.client._background_turn():
            committing = shared(as_value(lambda: self.client._commit(transaction, meta=meta)))
            done: Performed = unwrap(await asyncio.shield(committing))
        return done

    async def commit_kept(self, transaction: Transaction, key: bytes, value: bytes) -> Performed:
        """Commits a transaction that also sets a key, which the store removes after the time for which this one keeps
        outcomes."""
        attach, transaction.grant_ms = self.retention.next()
        transaction.then.append(put(key, value, attach))
        try:
            done = await self.commit(transaction)
        except NotCommitted as error:
            self.retention.refused(error)
            raise
        self.retention.committed(done)
        return done

    async def claim(self, id: str, lease: int, losses: Optional[bytes] = None) -> Optional[int]:
        """Claims a flow that has no worker for the one with this lease, with the record of the workers that it has
        lost. Returns the fencing token; `None` if another worker has the flow."""
        key = self.keys.losses(id)
        note = delete(key) if losses is None else put(key, losses)
        return await self._claim_if(absent(self.keys.claim(id)), id, lease, [note])

    async def claim_again(self, id: str, lease: int) -> Optional[int]:
        """Returns a new fencing token; `None` if this worker has lost the flow."""
        return await self._claim_if(has_lease(self.keys.claim(id), lease), id, lease, [])

    async def _claim_if(self, condition: Any, id: str, lease: int, then: List[Operation]) -> Optional[int]:
        then += [put(self.keys.claim(id), b"", lease), delete(self.keys.waiting(id))]
        claim = Transaction([exists(self.keys.active(id)), condition], then, otherwise=[])
        done = await self.commit(claim)
        return done.revision if done.held else None

    def fence(self, id: str, token: int) -> Any:
        """The condition that the claim with this fencing token still holds."""
        return unchanged(self.keys.claim(id), token)

    async def end(self, condition: Any, id: str, flow: Active, end: End) -> EndedFlow:
        """Ends a flow if the condition holds. The steps of a flow that is stuck remain, and its outcome has no time
        limit."""
        keys, then = self.keys, [delete(key(id)) for key in (self.keys.active, self.keys.claim, self.keys.waiting)]
        # An outcome has the data of the user itself, and the mark of a stuck flow needs none.
        mark: EndedFlow = {"flow": {**flow, "returned": None}, "ended_ms": wall_ms(), "end": end}
        if "Stuck" in end:
            ended: EndedFlow = {**mark, "flow": flow}
            then += [put(keys.stuck(id), pack(mark)), put(keys.ended(id), pack(ended))]
            await self.commit(Transaction([condition], then))
            return ended
        then += [delete(keys.stuck(id)), delete_range(keys.steps(id)), delete_range(keys.timers(id))]
        await self.commit_kept(Transaction([condition], then), keys.ended(id), pack(mark))
        return mark

    async def note_stopped(self, lease: int, end: List[Operation]) -> None:
        """Notes that a worker has lost its lease, but not its flows by their fault. `end` is committed with that."""
        await self.commit_kept(Transaction(then=end), self.keys.stopped(lease), b"")

    async def has_stopped(self, lease: int) -> bool:
        """Whether a worker that has lost its lease has stopped, or lives."""
        return await self.item(self.keys.stopped(lease)) is not None


def wall_ms() -> int:
    return int(time.time() * 1000)


def _item(item: Any) -> Item:
    return Item(item["k"], item.get("v") or b"", item["m"], item.get("l"))


def _found(item: Any) -> Optional[Item]:
    return None if item is None else _item(item)
