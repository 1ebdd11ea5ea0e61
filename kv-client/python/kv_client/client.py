"""The synchronous client."""

from __future__ import annotations

import asyncio
import concurrent.futures
import os
import threading
from typing import Any, Coroutine, Iterable, Optional, TypeVar, Union

from .asynchronous import AsyncClient
from .candidates import Holder
from .contract import Bytes, Change, Condition, Conditions, Entry, Found, Values
from .history import Version
from .items import Items
from .lease import Lease
from .lock import TTL, Lead, Lock
from .outcome import Committed

T = TypeVar("T")


class Client:
    """A client of one cluster. Many threads may share it; each process needs its own.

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
        self._process = os.getpid()
        # What is sent to the loop is sent before it ends. A signal handler may close the client while the lock is held.
        self._lock, self._is_open = threading.RLock(), True
        self._loop = asyncio.new_event_loop()
        # A daemon: a program that forgets to close the client ends all the same.
        self._thread = threading.Thread(target=_serve, args=(self._loop, self._client), name="kv_client", daemon=True)
        self._thread.start()

    def __enter__(self: AnyClient) -> AnyClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        if getattr(self, "_is_open", False) and os.getpid() == self._process:
            self._loop.call_soon_threadsafe(self._loop.stop)

    def close(self) -> None:
        """Ends the connections. Writes of other threads that have no answer yet end with OutcomeUnknown."""
        if os.getpid() != self._process:
            return
        with self._lock:
            if self._is_open:
                self._is_open = False
                self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()

    # --- writes -------------------------------------------------------------------------------------------------------

    def put(
        self,
        key: Bytes,
        value: Bytes,
        *,
        lease: Optional[Lease] = None,
        ttl: Optional[float] = None,
        token: Optional[str] = None,
        timeout: Optional[float] = None,
    ) -> Committed:
        """Sets a key, whatever it holds. With a `lease`, the key is removed when that ends, and with `ttl` after that
        many seconds."""
        return self._run(self._client.put(key, value, lease=_source(lease), ttl=ttl, token=token, timeout=timeout))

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
        token: Optional[str] = None,
        timeout: Optional[float] = None,
    ) -> Committed:
        """Sets a key if the condition holds, else raises ConditionFailed.

        `condition`: the value that the key holds, the `mod_revision` that a read found, or `None`: it is not there.
        """
        return self._run(self._client.cas(key, condition, value, token=token, timeout=timeout))

    def txn(
        self,
        *,
        when: Conditions = {},
        put: Values = {},
        delete: Iterable[Bytes] = (),
        lease: Optional[Lease] = None,
        token: Optional[str] = None,
        timeout: Optional[float] = None,
    ) -> Committed:
        """Changes several keys at one revision if all conditions hold, else raises ConditionFailed. With a `lease`, the
        keys that were put are removed when that ends."""
        return self._run(
            self._client.txn(when=when, put=put, delete=delete, lease=_source(lease), token=token, timeout=timeout)
        )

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
        values: bool = True,
        stale: bool = False,
        revision: Optional[int] = None,
        timeout: Optional[float] = None,
    ) -> Items[Entry]:
        """The keys that begin with `prefix`, or those from `start` up to but without `end`, in their order.

        They are read in pages: each is true as of one revision, and writes may fall between two. `timeout` is that of
        a page. With `revision`, all are as they were then; raises Compacted if that is no longer kept.
        """
        listing = self._client.list(
            prefix, start=start, end=end, values=values, stale=stale, revision=revision, timeout=timeout
        )
        return Items(self._run(listing).source, self._run)

    def history(self, key: Bytes, *, limit: Optional[int] = None, timeout: Optional[float] = None) -> Items[Version]:
        """The versions of a key that are still kept, newest first, and at most `limit`. They are read in pages."""
        return Items(self._run(self._client.history(key, limit=limit, timeout=timeout)).source, self._run)

    def watch(
        self,
        prefix: Bytes = b"",
        *,
        start: Optional[Bytes] = None,
        end: Optional[Bytes] = None,
        after: Optional[int] = None,
    ) -> Items[Change]:
        """Every change of these keys after a revision, or from now on: once, in order, also when nodes fail.

        After Unavailable ask the same object for more; after Compacted read the keys again.
        """
        items = self._run(self._client.watch(prefix, start=start, end=end, after=after))
        return Items(items.source, self._run)

    # --- leases -------------------------------------------------------------------------------------------------------

    def grant(self, ttl: float, *, timeout: Optional[float] = None) -> Lease:
        """Grants a lease that lives for `ttl` seconds, and renews it in the background. Keys that are put with it are
        removed when it ends."""
        return Lease(self._run(self._client.grant(ttl, timeout=timeout)), self._run)

    def keep(self, lease: int, *, timeout: Optional[float] = None) -> Optional[Lease]:
        """Renews the lease with this id now, and then in the background; `None` if it has ended."""
        kept = self._run(self._client.keep(lease, timeout=timeout))
        return Lease(kept, self._run) if kept else None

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
        return Lock(self._run(self._client.lock(name, wait=wait, ttl=ttl, value=value)), self._run)

    def holder(self, name: Bytes, *, timeout: Optional[float] = None) -> Optional[Holder]:
        """The present holder of a lock; `None` if it is free."""
        return self._run(self._client.holder(name, timeout=timeout))

    def campaign(self, name: Bytes, value: Bytes, *, wait: Optional[float] = None, ttl: float = TTL) -> Lead:
        """Waits until this client leads an election, with a `value` that all can read. The rest is as in `lock`."""
        return Lead(self._run(self._client.campaign(name, value, wait=wait, ttl=ttl)), self._run)

    def leader(self, name: Bytes, *, timeout: Optional[float] = None) -> Optional[Holder]:
        """The present leader of an election; `None` if there is none."""
        return self._run(self._client.leader(name, timeout=timeout))

    def observe(self, name: Bytes) -> Items[Holder]:
        """The present leader of an election, and then each new leader or value. Changes in quick succession may be
        skipped, but never the last one. After Unavailable ask the same object for more."""
        return Items(self._run(self._client.observe(name)).source, self._run)

    # --- the thread ---------------------------------------------------------------------------------------------------

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        if os.getpid() != self._process:
            work.close()
            raise RuntimeError("a client serves one process: make a new one after a fork")
        tasks: list[Optional[asyncio.Task[Any]]] = []

        async def run() -> T:
            tasks.append(asyncio.current_task())
            return await work

        with self._lock:
            if not self._is_open:
                work.close()
                raise RuntimeError("the client is closed")
            future = asyncio.run_coroutine_threadsafe(run(), self._loop)
        try:
            return future.result()
        except concurrent.futures.CancelledError:
            raise RuntimeError("the client was closed") from None
        finally:
            if not future.done():  # KeyboardInterrupt: a write still logs its token.
                asyncio.run_coroutine_threadsafe(_cancel(tasks), self._loop)
                concurrent.futures.wait([future], timeout=1)


AnyClient = TypeVar("AnyClient", bound=Client)


def _source(lease: Optional[Lease]) -> Any:
    """The lease for the client in the thread, which refuses what is none."""
    return lease.source if isinstance(lease, Lease) else lease


def _serve(loop: asyncio.AbstractEventLoop, client: AsyncClient) -> None:
    """Runs the loop until it is stopped, then ends the client and what still runs."""
    loop.run_forever()
    loop.run_until_complete(_end(client))
    loop.close()


async def _end(client: AsyncClient) -> None:
    await client.close()
    while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
        await _cancel(tasks)
        await asyncio.wait(tasks)  # Also hands their ends over to the threads that wait.


async def _cancel(tasks: Iterable[Optional[asyncio.Task[Any]]]) -> None:
    for task in tasks:
        if task:
            task.cancel()
