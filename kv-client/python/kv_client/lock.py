"""Locks and elections. Both have the same keys, which are those of `kv-client`, the Rust library and etcd's clients."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import socket
from collections.abc import Coroutine, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Callable, Protocol, TypeVar

from .candidates import NotAcquired, Queue, lease_lost
from .contract import VALUE_SIZE_MAX, Bytes, Condition, naming_key, to_bytes
from .lease import AsyncLease, Lease
from .local_queue import LocalQueue
from .nodes import shared
from .outcome import Committed, CreateRevision, Failure, NotCommitted, OutcomeLost, OutcomeUnknown, Unavailable
from .transaction import KEPT, Performed, Transaction, absent, put, revoke, to_condition, to_transaction, to_ttl_ms
from .turns import Gate

if TYPE_CHECKING:
    from typing_extensions import Self

TTL = 30.0  # seconds
LEAVE_PATIENCE = 0.5  # seconds for which a candidate that gives up waits until its key is removed

T = TypeVar("T")
Held = TypeVar("Held", bound="AsyncLock")
log = logging.getLogger("kv_client")


class LockLost(Failure):
    """A lock or a leadership was lost before it was released, so another client may have held it meanwhile."""

    def __init__(self, name: bytes) -> None:
        super().__init__(f"the lock {name.decode(errors='replace')!r} was lost before it was released")
        self.name = name


@contextlib.contextmanager
def _ending_block(key: bytes, has_raised: bool) -> Iterator[None]:
    """Raises LockLost at the end of a block, and logs other failures of the release: those would pass for the outcome
    of a write in the block. Nothing replaces an exception of the block."""
    try:
        yield
    except LockLost as lost:
        if not has_raised:
            raise
        log.warning("%s", lost)
    except (Failure, RuntimeError) as error:
        if isinstance(error, RuntimeError) and not has_raised:  # The client is closed, and the lock no longer renewed.
            raise
        log.warning("the lock with the key %r could not be released, and ends by time: %s", key, error)


class LockClient(Protocol):
    """The requests that a lock needs from its client."""

    _candidacies: Gate

    def grant(self, ttl: float) -> Coroutine[Any, Any, AsyncLease]: ...

    async def _commit(self, transaction: Transaction) -> Performed: ...

    def _local_queue(self, name: bytes) -> LocalQueue: ...


class AsyncLock:
    """A lock that this client holds. In `async with`, it is released at the end.

    The lock is lost when its lease ends or its key is deleted. A holder that was paused or cut off learns that only
    afterwards. So writes that the lock protects need its `guard`. The end of the block raises LockLost then.
    """

    def __init__(self, client: LockClient, lease: AsyncLease, key: bytes, fencing_token: int) -> None:
        self._client = client
        self._is_released = False
        self.lease = lease
        """The lock is lost with it. Keys that are put with it are removed when the lock ends."""
        self.key = key
        self.fencing_token = fencing_token
        """Greater than that of every earlier holder, so that another system can refuse those."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        with _ending_block(self.key, has_raised=kind is not None):
            await self.release()

    @property
    def guard(self) -> Mapping[Bytes, Condition]:
        """The condition that this client still holds the lock: `txn(when=lock.guard, ..)`."""
        return {self.key: CreateRevision(self.fencing_token)}

    @property
    def is_lost(self) -> bool:
        """Whether the holder must stop the work that the lock protects. This never changes back."""
        return self.lease.is_lost

    async def lost(self) -> None:
        """Waits until the holder must stop the work that the lock protects."""
        await self.lease.lost()

    async def release(self) -> None:
        """Passes the lock on. Raises LockLost if it was lost before. If this fails, the lock ends with its lease.

        A second call does nothing.
        """
        if self._is_released:
            return
        self._is_released = True
        was_lost = self.is_lost
        self.lease.forget()

        # The store checks the key too, because the news of its removal may still be on its way.
        guard = to_condition(self.key, {"c": self.fencing_token})
        end = [revoke(self.lease.id)]
        try:
            done = await asyncio.shield(shared(self._client._commit(Transaction([guard], end, otherwise=end))))
            was_lost |= not done.held
        except Failure:
            if not was_lost:
                raise
        if was_lost:
            raise LockLost(self.key.rpartition(b"/")[0])


class AsyncLead(AsyncLock):
    """The lead of this client in an election. In `async with`, it resigns at the end."""

    async def proclaim(self, value: Bytes) -> Committed:
        """Replaces the value of the leader. Raises ConditionFailed if this client no longer leads."""
        with naming_key([self.key], is_numbered=False):
            done = await self._client._commit(to_transaction(self.guard, {self.key: value}, (), KEPT))
        return Committed(done.revision, existed=True)

    async def resign(self) -> None:
        """Ends the lead, as `release` does. The next candidate then leads."""
        await self.release()


def this_process() -> str:
    """Returns the default value of a lock, which tells other clients where its holder runs."""
    return f"process {os.getpid()} on {socket.gethostname()}"


async def acquire(
    kind: type[Held], client: LockClient, queue: Queue, value: Bytes, ttl: float, wait: float | None
) -> Held:
    """Enters a queue, and waits until this client is first. After every exception, it has left the queue again."""
    written = to_bytes("value", value, VALUE_SIZE_MAX)
    to_ttl_ms(ttl)  # raises what is wrong with it
    _check_wait(wait)
    loop = asyncio.get_running_loop()
    begun = loop.time()
    if wait == 0:
        candidates, _ = await queue.candidates(values=True, waits_behind=math.inf)
        if candidates:
            raise NotAcquired(queue.name, candidates[0])

    local = client._local_queue(queue.name)
    if not await local.take(wait):
        raise await _not_acquired(queue)
    with local.entering(begun, patience=ttl * 2 / 3):
        # The further requests of a candidate use the same lanes, so this paces them too.
        async with client._candidacies.passing():
            lease = await _written(client.grant(ttl))
    lease._after_renewals(local.give_back)

    try:
        key = queue.key(lease.id)
        entered = await _written(client._commit(Transaction([absent(key)], [put(key, written, lease.id)])))
        left = None if wait is None else max(0.0, begun + wait - loop.time())
        if await _becomes_first(queue, lease, key, entered.revision, left):
            lease._lose_when(shared(queue.until_gone(key, entered.revision)))
            return kind(client, lease, key, int(entered.revision))
    except (Exception, asyncio.CancelledError):
        await asyncio.wait([_leave(lease)], timeout=LEAVE_PATIENCE)
        raise
    await asyncio.wait([_leave(lease)], timeout=LEAVE_PATIENCE)
    raise await _not_acquired(queue)


async def _not_acquired(queue: Queue) -> NotAcquired:
    holder = None
    with contextlib.suppress(Unavailable, asyncio.TimeoutError):
        holder = await asyncio.wait_for(queue.first(), LEAVE_PATIENCE)
    return NotAcquired(queue.name, holder)


def _check_wait(wait: float | None) -> None:
    if wait is None:
        return
    if isinstance(wait, bool) or not isinstance(wait, (int, float)):
        raise TypeError(f"wait must be a number of seconds or None, not {type(wait).__name__}")
    if not wait >= 0:
        raise ValueError(f"wait must be 0 seconds or more, not {wait}")


async def _written(write: Coroutine[Any, Any, T]) -> T:
    """Raises Unavailable if a write fails. Its outcome does not matter, because all that it wrote ends with a lease."""
    try:
        return await write
    except NotCommitted as error:
        raise Unavailable(error.reason, f"not acquired: {error}") from None
    except (OutcomeUnknown, OutcomeLost):
        raise Unavailable("unreachable", "not acquired: no node answered in time") from None


async def _becomes_first(queue: Queue, lease: AsyncLease, key: bytes, created: int, seconds: float | None) -> bool:
    """Returns whether the candidate is first within this time. Raises Unavailable if it has lost its lease."""
    # However short the time is, a lock that is free is acquired.
    before, _ = await queue.predecessor(key, created)
    is_first = before is None
    if not is_first and seconds != 0:
        first = shared(queue.until_first(key, created))
        lost = shared(lease.lost())
        try:
            await asyncio.wait([first, lost], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
            if first.done():
                first.result()
                is_first = True
        finally:
            first.cancel()
            lost.cancel()
    if lease.is_lost:
        raise lease_lost()
    return is_first


def _leave(lease: AsyncLease) -> asyncio.Task[None]:
    """Ends a lease in a task of its own, which continues if the caller is cancelled."""
    lease.forget()
    return shared(lease.revoke())


class Lock:
    """A lock that the synchronous client holds. In `with`, it is released at the end.

    The lock is lost when its lease ends or its key is deleted. A holder that was paused or cut off learns that only
    afterwards. So writes that the lock protects need its `guard`. The end of the block raises LockLost then.
    """

    def __init__(self, lock: AsyncLock, run: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._lock = lock
        self._run = run
        self.lease = Lease(lock.lease, run)
        """The lock is lost with it. Keys that are put with it are removed when the lock ends."""
        self.key = lock.key
        self.fencing_token = lock.fencing_token
        """Greater than that of every earlier holder, so that another system can refuse those."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        with _ending_block(self.key, has_raised=kind is not None):
            self.release()

    @property
    def guard(self) -> Mapping[Bytes, Condition]:
        """The condition that this client still holds the lock: `txn(when=lock.guard, ..)`."""
        return self._lock.guard

    @property
    def is_lost(self) -> bool:
        """Whether the holder must stop the work that the lock protects. This never changes back."""
        return self._lock.is_lost

    def lost(self) -> None:
        """Waits until the holder must stop the work that the lock protects."""
        self._run(self._lock.lost())

    def release(self) -> None:
        """Passes the lock on. Raises LockLost if it was lost before. If this fails, the lock ends with its lease.

        A second call does nothing.
        """
        self._run(self._lock.release())


class Lead(Lock):
    """The lead of the synchronous client in an election. In `with`, it resigns at the end."""

    def __init__(self, lead: AsyncLead, run: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        super().__init__(lead, run)
        self._lead = lead

    def proclaim(self, value: Bytes) -> Committed:
        """Replaces the value of the leader. Raises ConditionFailed if this client no longer leads."""
        done: Committed = self._run(self._lead.proclaim(value))
        return done

    def resign(self) -> None:
        """Ends the lead, as `release` does. The next candidate then leads."""
        self.release()
