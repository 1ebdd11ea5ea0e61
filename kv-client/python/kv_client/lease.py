"""Leases, which are renewed in the background.

The holder counts the time of a lease from before it sent the last successful renewal, and stops relying on the lease
after two thirds of it. The last third is for the end of its work, and for clocks that run at different rates.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import Any, Callable, Coroutine, Iterator, Optional, Protocol, TypeVar

from .boot_timer import BootTimer
from .outcome import Failure, Unavailable, is_denial
from .session import boot_ms
from .timeouts import TIMEOUT_MAX

PAUSE_MIN, PAUSE_MAX = 0.01, 1.0  # seconds after a renewal that failed
RENEWAL_STEPS = 4  # connecting and asking, each with its answer

T = TypeVar("T")
log = logging.getLogger("kv_client")


class LeaseClient(Protocol):
    """The requests that a lease needs from its client."""

    _timer: BootTimer

    async def _renew(self, cluster: int, lease: int, timeout: Optional[float]) -> Optional[int]: ...

    async def _revoke(self, lease: int) -> None: ...


@contextlib.contextmanager
def leaving(lease: int) -> Iterator[None]:
    """Logs a failure to revoke a lease at the end of a block. If raised, it would pass for the outcome of a write in
    the block."""
    try:
        yield
    except Failure as error:
        log.warning("lease %x could not be revoked, and ends by time: %s", lease, error)


class AsyncLease:
    """A lease that is renewed every third of its time to live, until `revoke`, or until the client is closed.

    In `async with`, it is revoked at the end.
    """

    def __init__(self, client: LeaseClient, cluster: int, id: int, ttl_ms: int, begun_ms: int) -> None:
        self._client, self._cluster, self._ttl_ms, self._renewed_ms = client, cluster, ttl_ms, begun_ms
        self.id = id
        self._is_lost = False
        self._ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()  # before its time
        self._renewals = asyncio.ensure_future(self._renew())

    async def __aenter__(self) -> AsyncLease:
        return self

    async def __aexit__(self, *_: object) -> None:
        with leaving(self.id):
            await self.revoke()

    @property
    def left(self) -> float:
        """Seconds in which the lease certainly does not end, unless it is revoked."""
        return max(0, self._ttl_ms - (boot_ms() - self._renewed_ms)) / 1000

    @property
    def is_lost(self) -> bool:
        """Whether the holder must stop relying on the lease. This never changes back."""
        self._is_lost |= boot_ms() - self._renewed_ms >= self._trusted_ms()
        return self._is_lost

    async def lost(self) -> None:
        """Waits until the holder must stop relying on the lease: it has ended, or no renewal has succeeded for two
        thirds of its time to live."""
        while not self.is_lost:
            await self._sleep_until(self._trusted_ms())

    async def revoke(self) -> None:
        """Ends the lease, and removes its keys. It is no error if it has ended before."""
        self.forget()
        await self._client._revoke(self.id)

    def forget(self) -> None:
        """Stops the renewals, so that the lease ends by time."""
        self._renewals.cancel()
        self._end()

    def _end(self) -> None:
        self._is_lost = True
        if not self._ended.done():
            self._ended.set_result(None)

    def _after_renewals(self, call: Callable[[], object]) -> None:
        """Calls a function when the lease is no longer renewed, for whatever reason."""
        self._renewals.add_done_callback(lambda _: call())

    def _lose_when(self, gone: asyncio.Task[None]) -> None:
        """Makes the lease count as ended when this task has succeeded. The task ends with the renewals."""

        def on_end(_: object) -> None:
            if not gone.cancelled() and not gone.exception():
                self._take(boot_ms(), None)

        gone.add_done_callback(on_end)
        self._after_renewals(gone.cancel)

    async def _renew(self) -> None:
        while not self.is_lost:
            begun_ms = boot_ms()
            age_ms = begun_ms - self._renewed_ms
            if age_ms < self._due_ms():
                await self._sleep_until(self._due_ms())
                continue

            left = min(max(PAUSE_MIN, (self._trusted_ms() - age_ms) / 1000), TIMEOUT_MAX)
            try:
                self._take(begun_ms, await self._client._renew(self._cluster, self.id, left))
            except Unavailable as error:
                if is_denial(error):
                    return log.warning("lease %x is no longer renewed: %s", self.id, error)
                await asyncio.sleep(self._pause())
            except RuntimeError:  # The client was closed.
                return

    async def _sleep_until(self, age_ms: float) -> None:
        """Sleeps until the last renewal has this age, at most."""
        left_ms = self._renewed_ms + age_ms - boot_ms()
        await self._client._timer.sleep(max(1, left_ms) / 1000, unless=self._ended)

    def _take(self, begun_ms: int, ttl_ms: Optional[int]) -> None:
        """Notes the answer to a renewal that began then. One that comes too late changes nothing."""
        if ttl_ms is None:
            self._ttl_ms = 0
            self._end()
        elif not self.is_lost:
            self._ttl_ms, self._renewed_ms = ttl_ms, begun_ms

    def _due_ms(self) -> float:
        """The age at which a renewal begins. If timers are late, each of its steps may be as late, so it begins earlier."""
        return max(self._ttl_ms / 12, self._ttl_ms / 3 - RENEWAL_STEPS * self._client._timer.late_ms)

    def _trusted_ms(self) -> float:
        return self._ttl_ms * 2 / 3

    def _pause(self) -> float:
        return min(max(PAUSE_MIN, self._ttl_ms / 12_000), PAUSE_MAX)


def lease_id(lease: AsyncLease) -> int:
    if not isinstance(lease, AsyncLease):
        raise TypeError(f"lease must be what `grant` returned, not {type(lease).__name__}")
    return lease.id


class Lease:
    """A lease of the synchronous client, which is renewed in the background until `revoke`, or until the client is
    closed.

    In `with`, it is revoked at the end.
    """

    def __init__(self, lease: AsyncLease, run: Callable[[Coroutine[Any, Any, None]], None]) -> None:
        self.source, self._run = lease, run

    def __enter__(self) -> Lease:
        return self

    def __exit__(self, *_: object) -> None:
        with leaving(self.id):
            self.revoke()

    @property
    def id(self) -> int:
        return self.source.id

    @property
    def left(self) -> float:
        """Seconds in which the lease certainly does not end, unless it is revoked."""
        return self.source.left

    @property
    def is_lost(self) -> bool:
        """Whether the holder must stop relying on the lease. This never changes back."""
        return self.source.is_lost

    def lost(self) -> None:
        """Waits until the holder must stop relying on the lease: it has ended, or no renewal has succeeded for two
        thirds of its time to live."""
        self._run(self.source.lost())

    def revoke(self) -> None:
        """Ends the lease, and removes its keys. It is no error if it has ended before."""
        self._run(self.source.revoke())
