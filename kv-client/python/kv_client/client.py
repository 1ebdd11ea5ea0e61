"""The synchronous client."""

from __future__ import annotations

import functools
import os
import sys
from typing import Any, Callable, Coroutine, Iterable, Optional, TypeVar, Union

from .asynchronous import AsyncClient
from .branches import Branch, Puts
from .candidates import Holder
from .contract import Bytes, Change, Condition, Conditions
from .history import Version
from .increments import Increments
from .items import Items
from .lease import AsyncLease, Lease
from .lock import TTL, AsyncLock, Lead, Lock
from .loop_thread import LoopThread
from .outcome import Committed, Entry, Found, Incremented
from .watch import Watch

T = TypeVar("T")


class Client:
    """A client of one cluster. Threads and greenlets may share it, and it keeps working after a fork.

    `endpoints`: nodes as `host:port`, asked in this order; one that can be reached suffices. The default is the nodes
    of `kv-server dev`.
    `key_file`: the key of a user or of the cluster; everything is encrypted then. Needs the package `cryptography`.
    The client follows changes of the file.
    `timeout`: seconds that a request may take, with all retries, unless it names its own. The default is 5.
    `config`: the settings file. The default is `KV_CLIENT_CONFIG`, `~/.config/kv/client.toml` or
    `/etc/kv/client.toml`; `/dev/null` means none.

    A missing argument is taken from `KV_ENDPOINTS`, `KV_KEY_FILE` or `KV_TIMEOUT`, or else from the settings file.
    """

    def __init__(
        self,
        endpoints: Union[str, Iterable[str], None] = None,
        *,
        key_file: Union[str, os.PathLike[str], None] = None,
        timeout: Optional[float] = None,
        config: Union[str, os.PathLike[str], None] = None,
    ) -> None:
        self._client = AsyncClient(endpoints, key_file=key_file, timeout=timeout, config=config)
        self._is_closed = False
        # By process id. A fork keeps the entry of its parent: cleaning that up would use the parent's sockets.
        self._threads: dict[int, LoopThread] = {}
        # Now, because the first call may come from an atexit handler, where Python 3.12 starts no thread.
        self._thread().start()

    def __enter__(self: AnyClient) -> AnyClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        if not sys.is_finalizing() and hasattr(self, "_threads"):
            self._thread().stop()

    def close(self) -> None:
        """Ends the connections. Writes of other threads that have no answer yet end with OutcomeUnknown."""
        self._is_closed = True
        self._thread().stop()
        self._thread().join()

    # --- writes -------------------------------------------------------------------------------------------------------

    def put(
        self,
        key: Bytes,
        value: Bytes,
        *,
        lease: Optional[Lease] = None,
        ttl: Optional[float] = None,
        keep_lease: bool = False,
        token: Optional[str] = None,
        timeout: Optional[float] = None,
    ) -> Committed:
        """Sets a key, whatever it holds. With a `lease`, the key is removed when that ends, and with `ttl` after that
        many seconds. With `keep_lease`, it keeps the lease or TTL that it has. Otherwise it becomes permanent."""
        write = self._client.put(
            key, value, lease=_source(lease), ttl=ttl, keep_lease=keep_lease, token=token, timeout=timeout
        )
        return self._run(write)

    def delete(self, key: Bytes, *, token: Optional[str] = None, timeout: Optional[float] = None) -> Committed:
        """Removes a key; one that is not there is no error (`existed` is false)."""
        return self._run(self._client.delete(key, token=token, timeout=timeout))

    def delete_prefix(self, prefix: Bytes, *, token: Optional[str] = None, timeout: Optional[float] = None) -> Committed:
        """Removes all keys that begin with `prefix`, at one revision. An empty prefix is refused."""
        return self._run(self._client.delete_prefix(prefix, token=token, timeout=timeout))

    def cas(
        self,
        key: Bytes,
        condition: Condition,
        value: Bytes,
        *,
        lease: Optional[Lease] = None,
        ttl: Optional[float] = None,
        keep_lease: bool = True,
        token: Optional[str] = None,
        timeout: Optional[float] = None,
    ) -> Committed:
        """Sets a key if the condition holds, else raises ConditionFailed.

        `condition`: the value that the key holds, the `mod_revision` that a read found, or `None`: it is not there.
        `lease`, `ttl`: as in `put`. Without them, the key keeps its lease or TTL; `keep_lease=False` removes it.
        """
        write = self._client.cas(
            key, condition, value, lease=_source(lease), ttl=ttl, keep_lease=keep_lease, token=token, timeout=timeout
        )
        return self._run(write)

    def increment(
        self,
        key: Bytes,
        by: int = 1,
        *,
        min: Optional[int] = None,
        max: Optional[int] = None,
        ttl: Optional[float] = None,
        token: Optional[str] = None,
        timeout: Optional[float] = None,
    ) -> Incremented:
        """Adds to the decimal number in a key, exactly once. A missing key counts as 0, and a key keeps its lease.

        With `ttl`, a key that this call creates is removed after that many seconds.

        Raises ConditionFailed if the sum would be below `min` or above `max`.
        Raises NotCommitted if the key holds other text, or if the sum does not fit into a signed 64-bit integer.
        """
        return self._run(self._client.increment(key, by, min=min, max=max, ttl=ttl, token=token, timeout=timeout))

    def txn(
        self,
        *,
        when: Conditions = {},
        put: Puts = {},
        delete: Iterable[Bytes] = (),
        increment: Increments = {},
        get: Iterable[Bytes] = (),
        get_prefix: Iterable[Bytes] = (),
        otherwise: Optional[Branch] = None,
        lease: Optional[Lease] = None,
        keep_lease: bool = True,
        token: Optional[str] = None,
        timeout: Optional[float] = None,
    ) -> Committed:
        """Changes several keys at one revision if all conditions hold, else raises ConditionFailed. With a `lease`, the
        keys that were put are removed when that ends. `increment` adds to up to 16 keys; their new values are in
        `incremented` of the result. An `Increment` in place of a number has bounds.

        Without a `lease`, a key in both `when` and `put` keeps its lease or TTL, unless `keep_lease` is false. The
        other keys become permanent. A `Put` in place of a value has its own `ttl`, `lease` or `keep_lease`.

        `get`, `get_prefix`: read the state before the transaction into `found` and `listed` of the result.
        `otherwise`: is committed instead if a condition does not hold. `held` of the result is false then.
        """
        write = self._client.txn(
            when=when,
            put=put,
            delete=delete,
            increment=increment,
            get=get,
            get_prefix=get_prefix,
            otherwise=otherwise,
            lease=_source(lease),
            keep_lease=keep_lease,
            token=token,
            timeout=timeout,
        )
        return self._run(write)

    def new_token(self, *, timeout: Optional[float] = None) -> str:
        """Names a write before it is sent: `put(key, value, token=token)`. Saved first, the token tells what became of
        the write even if this process dies. Raises Unavailable."""
        return self._run(self._client.new_token(timeout=timeout))

    def resolve(self, token: str, *, timeout: Optional[float] = None) -> Committed:
        """Settles a write of unknown outcome, and ends as the write would have. One that has not taken effect is rolled
        back for ever."""
        return self._run(self._client.resolve(token, timeout=timeout))

    # --- reads --------------------------------------------------------------------------------------------------------

    def get(
        self, key: Bytes, *, stale: bool = False, revision: Optional[int] = None, timeout: Optional[float] = None
    ) -> Found:
        """Reads a key: the answer holds every write that was answered before.

        `stale`: what one node has applied; the answer says how old that may be.
        `revision`: the key as it was then. Raises Compacted if that is no longer kept.
        """
        return self._run(self._client.get(key, stale=stale, revision=revision, timeout=timeout))

    def list(
        self,
        prefix: Bytes = b"",
        *,
        start: Optional[Bytes] = None,
        end: Optional[Bytes] = None,
        limit: Optional[int] = None,
        values: bool = True,
        stale: bool = False,
        revision: Optional[int] = None,
        timeout: Optional[float] = None,
    ) -> Items[Entry]:
        """The keys that begin with `prefix`, or those from `start` up to but without `end`, in their order.

        All are read at one revision: `revision`, or else the present one. Raises Compacted if that is no longer kept,
        also during the loop. `limit`: only the first keys. They are read in pages, and `timeout` is that of a page.
        """
        listing = self._client.list(
            prefix, start=start, end=end, limit=limit, values=values, stale=stale, revision=revision, timeout=timeout
        )
        return Items(self._run(listing).reader, self._run)

    def history(self, key: Bytes, *, limit: Optional[int] = None, timeout: Optional[float] = None) -> Items[Version]:
        """The versions of a key that are still kept, newest first, and at most `limit`. They are read in pages."""
        return Items(self._run(self._client.history(key, limit=limit, timeout=timeout)).reader, self._run)

    def watch(
        self,
        prefix: Bytes = b"",
        *,
        key: Optional[Bytes] = None,
        start: Optional[Bytes] = None,
        end: Optional[Bytes] = None,
        after: Optional[int] = None,
        timeout: Optional[float] = None,
    ) -> Watch:
        """Every change of these keys after a revision, or from now on: once, in order, also when nodes fail.

        `key`: only this key, in place of a prefix or a range.
        `timeout`: seconds after which a wait for the next change raises TimeoutError. The watch can be used further.
        Once it has begun, it waits through any outage. After Compacted, read the keys again.
        """
        watch = self._client.watch(prefix, key=key, start=start, end=end, after=after, timeout=timeout)
        return Watch(self._run(watch).reader, self._run)

    # --- keys that expire ---------------------------------------------------------------------------------------------

    def ttl(self, key: Bytes, *, timeout: Optional[float] = None) -> Optional[float]:
        """Returns the seconds until a key expires: `math.inf` if it is permanent, `None` if it does not exist."""
        return self._run(self._client.ttl(key, timeout=timeout))

    def expire(self, key: Bytes, ttl: float, *, timeout: Optional[float] = None) -> Optional[Committed]:
        """Makes a key expire after `ttl` seconds. Returns `None` if it does not exist.

        This reads the value and puts it again, so it needs the right to read, and watches see a put. Other keys of the
        old lease are not affected. Raises ConditionFailed if other clients keep changing the key until the timeout.
        """
        return self._run(self._client.expire(key, ttl, timeout=timeout))

    def persist(self, key: Bytes, *, timeout: Optional[float] = None) -> Optional[Committed]:
        """Makes a key permanent, in the same way as `expire`. Returns `None` if it does not exist or has no TTL."""
        return self._run(self._client.persist(key, timeout=timeout))

    def has_expired(self, change: Change, *, timeout: Optional[float] = None) -> Optional[bool]:
        """Returns whether a change of a watch is the expiry of its key. A delete or a revoked lease is not.

        Returns `None` if the cluster cannot tell, because the change has left its history.
        """
        return self._run(self._client.has_expired(change, timeout=timeout))

    # --- leases -------------------------------------------------------------------------------------------------------

    def grant(self, ttl: float, *, timeout: Optional[float] = None) -> Lease:
        """Grants a lease that lives for `ttl` seconds, and renews it in the background. Keys that are put with it are
        removed when it ends."""
        lease = self._thread().run(self._client.grant(ttl, timeout=timeout), undo=AsyncLease.revoke)
        return Lease(lease, self._in_this_process())

    def keep(self, lease: int, *, timeout: Optional[float] = None) -> Optional[Lease]:
        """Renews the lease with this id now, and then in the background; `None` if it has ended."""
        kept = self._run(self._client.keep(lease, timeout=timeout))
        return Lease(kept, self._in_this_process()) if kept else None

    # --- locks and elections ------------------------------------------------------------------------------------------

    def lock(
        self, name: Bytes, *, wait: Optional[float] = None, ttl: float = TTL, value: Optional[Bytes] = None
    ) -> Lock:
        """Waits until this client holds a lock. Clients get it in the order in which they asked.

        `wait`: seconds after which it raises NotAcquired; with 0, it only takes a lock that is free.
        `ttl`: seconds after which the lock passes on if this process dies.
        `value`: tells others about the holder. The default names this process and its machine.
        Raises Unavailable if a request is refused, or if no node answers for two thirds of `ttl`.
        """
        lock = self._thread().run(self._client.lock(name, wait=wait, ttl=ttl, value=value), undo=AsyncLock.release)
        return Lock(lock, self._in_this_process())

    def holder(self, name: Bytes, *, timeout: Optional[float] = None) -> Optional[Holder]:
        """The present holder of a lock; `None` if it is free."""
        return self._run(self._client.holder(name, timeout=timeout))

    def campaign(self, name: Bytes, value: Bytes, *, wait: Optional[float] = None, ttl: float = TTL) -> Lead:
        """Waits until this client leads an election, with a `value` that all can read. The rest is as in `lock`."""
        lead = self._thread().run(self._client.campaign(name, value, wait=wait, ttl=ttl), undo=AsyncLock.release)
        return Lead(lead, self._in_this_process())

    def leader(self, name: Bytes, *, timeout: Optional[float] = None) -> Optional[Holder]:
        """The present leader of an election; `None` if there is none."""
        return self._run(self._client.leader(name, timeout=timeout))

    def observe(self, name: Bytes, *, timeout: Optional[float] = None) -> Items[Holder]:
        """The present leader of an election, and then each new leader or value. Changes in quick succession may be
        skipped, but never the last one. Outages and `timeout` are as in `watch`."""
        return Items(self._run(self._client.observe(name, timeout=timeout)).reader, self._run)

    # --- the thread ---------------------------------------------------------------------------------------------------

    def _thread(self) -> LoopThread:
        process = os.getpid()
        thread = self._threads.get(process) or self._threads.setdefault(process, LoopThread(self._client.close))
        if self._is_closed:
            thread.stop()  # The client may have been closed before a fork.
        return thread

    def _run(self, work: Coroutine[Any, Any, T], thread: Optional[LoopThread] = None) -> T:
        return (thread or self._thread()).run(work)

    def _in_this_process(self) -> Callable[[Coroutine[Any, Any, Any]], Any]:
        """Returns `_run` for a lease or a lock. It keeps the client alive, and refuses the calls of a fork."""
        return functools.partial(self._run, thread=self._thread())


AnyClient = TypeVar("AnyClient", bound=Client)


def _source(lease: Optional[Lease]) -> Any:
    """The lease for the client in the thread, which refuses what is none."""
    return lease.source if isinstance(lease, Lease) else lease
