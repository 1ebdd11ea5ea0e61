"""Finds flows without a worker, and runs them.

A worker has one lease, to which its key and all its claims belong. When it dies, they are removed at one revision. The
other workers see that its key is gone, and take over its flows.

All workers see each flow that needs one. To spare the store their claims, they take turns: the id of the flow
determines who tries first, and the others wait a moment longer each.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from enum import Enum
from typing import Any, Dict, List, Mapping, NamedTuple, Optional, Set

from ..lease import AsyncLease
from ..nodes import shared
from ..outcome import is_denial
from ..rpc import cbor
from ..transaction import Transaction, put, revoke
from ..waiting import Cursor
from . import claims, shapes, waits
from .losses import take_over
from .records import CANCELS, Active, Wait, pack, unpack
from .report import Report
from .run import Function, Run, Served, Shared
from .store import FAILURES, RETRY_PAUSE, At, Item, ItemChange, Store
from .suspects import Suspects

FLOWS_MAX = 4_094  # at a time: with the keys of the worker, they fill its lease
BACKLOG_MAX = 10_000  # flows that a full worker remembers; it finds further ones in a search
CLAIMS_MAX = (
    64  # flows that are claimed at the same time: with thousands, the renewals of the lease would come too late
)
SEARCH_PAUSE = 0.02  # seconds between two searches for flows without a worker
SEARCH_DELAY = 0.5  # seconds before a search that was asked for: a claim that has failed may fail again at once
SEARCH_SHARE = 20  # The next search without a signal comes after so many times the last one.
TURN = 0.02  # seconds that each worker waits longer than the one before it
DENIED_PAUSE = 60.0  # seconds after which a worker without the rights for its flows looks whether it has them now

log = logging.getLogger("kv_client")


class Take(Enum):
    """Reason to take a flow."""

    NEW = "it waits for a worker"
    OVER = "it has no worker, and may have lost one"
    AGAIN = "this worker has claimed it, and does not run it"


class Queued(NamedTuple):
    """A flow that needs a worker while this one is full."""

    kind: str
    take: Take


class Running:
    """A flow that this worker runs, or is about to claim."""

    task: asyncio.Task[None]
    is_called = False
    """It may need a worker again when this run has ended."""

    def __init__(self) -> None:
        self.claim = claims.Claim(self.recall)

    def recall(self) -> None:
        """Ends the run at once, and has the flow taken again."""
        self.is_called = True
        self.task.cancel()


class Worker:
    """`ttl`: seconds after which others take over its flows if it dies. `limit`: flows that it runs at a time."""

    def __init__(
        self, store: Store, functions: Mapping[str, Function], ttl: float, patience: float, limit: int = FLOWS_MAX
    ) -> None:
        self._store, self._ttl, self._limit = store, ttl, limit
        self._kinds = {kind: Served(function, shapes.of_input(function)) for kind, function in functions.items()}
        self._report, self._suspects = Report(), Suspects()
        self._shared = Shared(store, self._report, self._suspects, waits.WaitLeases(), patience)
        self._claims = asyncio.Semaphore(CLAIMS_MAX)
        self._running: Dict[str, Running] = {}
        self._counted: Set[str] = set()  # those that count for the limit: all but the ones left to other code
        self._backlog: Dict[str, Queued] = {}  # in the order in which this worker has heard of them
        self._has_dropped = False  # The backlog had no room for a flow.
        self._search = asyncio.Event()  # set if a flow may have no worker
        self._denial: asyncio.Future[Exception]  # the first one with the present lease
        self._lease: Optional[int] = None
        self._lost: Optional[int] = None  # the last lease, until the store knows that this worker lives
        self._others: Dict[int, List[str]] = {}  # kinds of the other workers, by lease

    async def work(self) -> None:
        """Runs flows until it is cancelled."""
        while True:
            try:
                if self._lost is not None:
                    # Its flows did not end this process.
                    await self._store.note_stopped(self._lost, [])
                    self._lost = None
                await self._work_with(await self._store.client.grant(self._ttl))
            except FAILURES as error:
                if is_denial(error):
                    # No caller waits for this error, and the program must not need a restart after it got the rights.
                    log.error("this worker runs no flows for %d s: %s", DENIED_PAUSE, error)
                    await asyncio.sleep(DENIED_PAUSE)
                else:
                    log.warning("this worker cannot run flows yet: %s", error)
            except Exception:
                if self._store.client._is_closed:
                    return log.error("this worker runs no flows any more, because its client was closed")
                log.exception("this worker begins again")
            await asyncio.sleep(RETRY_PAUSE)

    async def stop(self) -> None:
        """Ends the lease, so that others can take over the flows at once."""
        if self._lost is not None and not self._store.client._is_closed:
            try:
                await self._store.note_stopped(self._lost, [revoke(self._lost)])
            except FAILURES as error:
                log.warning("other workers take over the flows later: %s", error)

    async def _work_with(self, lease: AsyncLease) -> None:
        """Registers this worker, and runs flows until the lease is lost. Raises the first denial of a request."""
        tasks: List[asyncio.Future[Any]] = []
        self._lost, self._denial = lease.id, asyncio.get_running_loop().create_future()
        try:
            kinds = pack([*self._kinds, CANCELS])
            await self._store.commit(Transaction(then=[put(self._store.keys.worker(lease.id), kinds, lease.id)]))
            self._lease = lease.id
            watch_claims = claims.watch(self._store, lease.id, self._running)
            work = lease.lost(), self._find_flows(lease.id), watch_claims, waits.wake(self._store, self._kinds)
            tasks += map(asyncio.ensure_future, (*work, self._report.publish(self._store, lease.id)))
            done, _ = await asyncio.wait([self._denial, *tasks], return_when=asyncio.FIRST_COMPLETED)
            if self._denial.done():
                raise self._denial.result()
            if lease.is_lost:
                log.warning(
                    "this worker has lost its lease %x: it stops its %d flows, and registers again",
                    lease.id,
                    len(self._running),
                )
            done.pop().result()
        finally:
            self._lease = None
            self._backlog.clear()
            lease.forget()
            tasks += [running.task for running in self._running.values()]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    # --- search ------------------------------------------------------------------------------------------------------

    async def _find_flows(self, lease: int) -> None:
        loop = asyncio.get_running_loop()
        while True:
            begun = loop.time()
            self._search.clear()
            try:
                after = await self._take_all(lease)
                await self._take_new(after, lease, max(self._ttl, SEARCH_SHARE * (loop.time() - begun)))
            except FAILURES as error:
                if is_denial(error):
                    raise
                log.debug("the search for flows begins again: %s", error)
            await asyncio.sleep(SEARCH_PAUSE)

    async def _take_all(self, lease: int) -> At:
        """Takes all flows without a worker. Returns the revision at which they were read."""
        store, keys = self._store, self._store.keys
        claims: Optional[Dict[str, Optional[int]]] = None  # leases by flow
        async for flows, at in store.pages(keys.group("active")):
            if claims is None:
                pages = store.pages(keys.group("claims"), at, values=False)
                claims = {keys.split(claim.key)[1]: claim.lease async for page, _ in pages for claim in page}
                # Later than the flows: so none is missed between this list and its changes after `at`.
                self._others = {}
                for worker in await store.items(keys.group("workers")):
                    self._note_other(worker, lease)
            for flow in flows:
                id = keys.split(flow.key)[1]
                # A claim of this worker for a flow that it does not run comes from a write without an answer.
                take = Take.OVER if id not in claims else Take.AGAIN if claims[id] == lease else None
                if take:
                    try:
                        self._take(id, unpack(Active, flow.value)["kind"], take)
                    except ValueError:
                        pass  # A later version wrote it.
        return at

    async def _take_new(self, after: At, lease: int, seconds: float) -> None:
        """Takes new flows that have no worker, and those that have slept. Returns when others may have lost their
        worker, and after `seconds`, so that no error leaves a flow behind."""
        following = shared(self._follow_signals(Cursor(self._store.keys.signals(), after), lease))
        asked = shared(self._search.wait())
        try:
            await asyncio.wait([following, asked], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
            if asked.done():
                await asyncio.wait([following], timeout=SEARCH_DELAY)
            if following.done():
                following.result()
        finally:
            following.cancel()
            asked.cancel()

    async def _follow_signals(self, cursor: Cursor, lease: int) -> None:
        while True:
            for change in await self._store.changes(cursor):
                if self._is_lost_worker(change, lease):
                    return

    def _is_lost_worker(self, change: ItemChange, lease: int) -> bool:
        """Takes the flow that a change is about. Returns whether it is the end of a worker."""
        group, rest = self._store.keys.split(change.key)
        if group == "workers":
            if change.item:
                self._note_other(change.item, lease)
            return change.item is None
        if group == "waiting" and change.item:
            self._take_or_call(rest, change.item.value.decode(errors="replace"))
        if group == "waiting" and not change.item:
            self._backlog.pop(rest, None)  # Another worker has claimed it, or it has ended.
        if group == "waits" and not change.item and change.before:
            with contextlib.suppress(ValueError):
                kind = unpack(Wait, change.before.value)["kind"]
                self._take_or_call(self._store.keys.waiting_flow(change.key), kind)
        # Only a timer of a flow without a worker has the kind of the flow.
        if group == "timers" and not change.item and change.before and change.before.value:
            if not rest.endswith("//"):
                self._take_or_call(rest.split("/")[0], change.before.value.decode(errors="replace"))
        return False

    def _take_or_call(self, id: str, kind: str) -> None:
        """Takes a flow, or takes it again after its present run. That ends by itself, or with its claim."""
        running = self._running.get(id)
        if not running:
            self._take(id, kind, Take.NEW)
        else:
            running.is_called = True

    def _note_other(self, worker: Item, lease: int) -> None:
        if worker.lease not in (None, lease):
            try:
                self._others[worker.lease] = cbor.read(worker.value)
            except ValueError:
                pass

    # --- claims ------------------------------------------------------------------------------------------------------

    def _take(self, id: str, kind: str, take: Take) -> None:
        """Runs a flow in the background, if this worker serves its kind and can claim it when its turn comes."""
        if kind not in self._kinds or id in self._running or self._lease is None:
            return
        if len(self._counted) >= self._limit:
            if id in self._backlog or len(self._backlog) < BACKLOG_MAX:
                self._backlog[id] = Queued(kind, take)
            else:
                self._has_dropped = True
            return
        self._backlog.pop(id, None)
        self._counted.add(id)
        running = self._running[id] = Running()
        running.task = asyncio.ensure_future(self._run(id, kind, take, running, self._lease))
        # A task that is cancelled before it begins runs no code of its own.
        running.task.add_done_callback(lambda _: self._note_end(id, kind, running))

    def _note_end(self, id: str, kind: str, running: Running) -> None:
        self._suspects.release(id)
        del self._running[id]
        self._counted.discard(id)
        if running.is_called:
            self._take(id, kind, Take.NEW)
        self._take_backlog()

    def _note_left(self, id: str) -> None:
        """Frees the place of a flow that waits for a worker with other code, which may take minutes."""
        self._counted.discard(id)
        self._take_backlog()

    def _take_backlog(self) -> None:
        while self._backlog and len(self._counted) < self._limit:
            id = next(iter(self._backlog))
            self._take(id, *self._backlog.pop(id))
        if self._has_dropped and len(self._backlog) <= BACKLOG_MAX // 2:
            self._has_dropped = False
            self._search.set()

    async def _run(self, id: str, kind: str, take: Take, running: Running, lease: int) -> None:
        try:
            token = await self._claim(id, kind, take, lease)
            if token is not None:
                run = Run(self._shared, id, lease, self._kinds[kind], running.claim, lambda: self._note_left(id))
                await run.until_over(token)
        except FAILURES as error:
            if is_denial(error) and not self._denial.done():
                self._denial.set_result(error)
            self._search.set()
        except Exception:
            log.exception("flow %s is left to the next search", id)

    async def _claim(self, id: str, kind: str, take: Take, lease: int) -> Optional[int]:
        """Returns the fencing token; `None` if another worker has the flow."""
        store = self._store
        before = 0 if take is Take.AGAIN else self._count_before(id, kind, lease)
        await asyncio.sleep(TURN * before)
        async with self._claims:
            token, is_free = None, not before or await store.needs_worker(id)
            if is_free and take is Take.NEW:
                token = await store.claim(id, lease)
            if take is Take.AGAIN:
                token = await store.claim_again(id, lease)
        if is_free and take is Take.OVER:
            return await take_over(store, self._suspects, id, lease, self._ttl, self._claims)
        return token

    def _count_before(self, id: str, kind: str, lease: int) -> int:
        """The number of workers that try to claim a flow before this one."""
        others = [other for other, kinds in self._others.items() if kind in kinds]
        return sum(_place(id, other) < _place(id, lease) for other in others)


def _place(id: str, lease: int) -> int:
    for byte in id.encode():
        lease = (lease ^ byte) * 0x100_0000_01B3 & 0xFFFF_FFFF_FFFF_FFFF
    return lease
