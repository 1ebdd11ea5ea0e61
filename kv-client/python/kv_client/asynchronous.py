"""The client for asyncio. The synchronous one runs it in a thread."""

from __future__ import annotations

import asyncio
import functools
import logging
import os
import weakref
from typing import Any, Awaitable, Callable, Iterable, Mapping, Optional, Sequence, Tuple, TypeVar, Union

from . import branches, contract, expiry, increments, leftovers, settings
from .awaitables import as_context
from .boot_timer import BootTimer
from .branches import Branch, Plan, Puts
from .candidates import Holder, Leaders, Queue
from .contract import Bytes, Change, Condition, Conditions
from .expiry import PERMANENT, UNCHANGED, Expiry
from .history import Version, Versions
from .increments import Counted, Increment, Increments, Step
from .items import DeferredItems, Reader
from .lease import AsyncLease, lease_id
from .local_queue import LocalQueue
from .lock import TTL, AsyncLead, AsyncLock, acquire, this_process
from .nodes import Nodes
from .orders import Order, Orders
from .outcome import (
    Committed,
    Compacted,
    ConditionFailed,
    CreateRevision,
    Entry,
    Found,
    Incremented,
    NotCommitted,
    OutcomeLost,
    OutcomeUnknown,
    ReadsLost,
    Revision,
    TokenUsed,
    Unavailable,
)
from .pages import Pages, to_found
from .pausing import never_paused
from .pursuit import Pursuit, Tally, Unanswered
from .session import Session, boot_ms
from .timeouts import TIMEOUT_MAX, to_timeout
from .token import Token
from .token_uses import TokenUses, token_used
from .transaction import (
    AUTO,
    Attach,
    Performed,
    Transaction,
    delete_range,
    of_key,
    performed,
    revoke,
    to_cas,
    to_transaction,
    to_ttl_ms,
)
from .turns import Gate, Lanes
from .waiting import Cursor, Waiters
from .watch import Changes, DeferredWatch

ROOM_PAUSE = 0.005  # seconds between looks at whether the session has room: only if 960 writes have overtaken one
BACKGROUND_MAX = 64  # requests of flows at the same time: with thousands, none would be answered in its time
WIND_DOWN = 1.0  # seconds for which `close` waits until the writes of other tasks have raised their errors
SESSION_GONE = ("session_expired", "foreign_cluster")

T = TypeVar("T")
log = logging.getLogger("kv_client")


class AsyncClient:
    """A client of one cluster, for asyncio. Many tasks of one event loop may share it.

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
        chosen = settings.choose(endpoints, key_file, timeout, config)
        self._endpoints = chosen.endpoints
        self._key = chosen.key
        self._timeout = chosen.timeout
        self._settings_hint = chosen.hint
        if self._key:
            try:
                from .rpc import security  # noqa: F401
            except ImportError as error:
                raise ImportError("a key file needs the package `cryptography`: pip install cryptography") from error
        self._nodes = Nodes(self._endpoints, self._key)
        self._home: Optional[Tuple[int, asyncio.AbstractEventLoop]] = None  # process and loop of the connections
        self._session: Optional[Session] = None
        self._opening: Optional[asyncio.Task[Session]] = None
        self._nonce: Optional[int] = None  # of the next session: an open that is repeated with it opens no second one
        self._token_uses = TokenUses()
        self._background: asyncio.Semaphore  # for requests that wait for their turn before their time begins
        self._lanes: Lanes
        self._candidacies: Gate
        self._waiters: Waiters
        self._local_queues: weakref.WeakValueDictionary[bytes, LocalQueue]  # by the name of the lock
        self._timer = BootTimer()
        self._is_closed = False

    async def __aenter__(self: AnyClient) -> AnyClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends the connections, and at the servers the session, unless a token of it may still be asked for.

        Writes of other tasks that have no answer yet end with OutcomeUnknown, reads with RuntimeError.
        """
        if self._is_closed:
            return self._nodes.close()
        self._settle_down()
        self._is_closed = True
        session, self._session = self._session, None
        try:
            if session and session.is_settled():
                await self._ask("close_session", {"c": session.cluster, "s": session.id}, _now() + leftovers.GOODBYE)
        except Unavailable:
            pass
        finally:
            self._nodes.close()
        leftovers.untrack(self)
        # They end at once. If `asyncio.run` had to cancel them, it would print a traceback for each.
        await self._lanes.end_writes(_now() + WIND_DOWN)

    # --- writes -------------------------------------------------------------------------------------------------------

    async def put(
        self,
        key: Bytes,
        value: Bytes,
        *,
        lease: Optional[AsyncLease] = None,
        ttl: Optional[float] = None,
        keep_lease: bool = False,
        token: Optional[str] = None,
        timeout: Optional[float] = None,
    ) -> Committed:
        """Sets a key, whatever it holds. With a `lease`, the key is removed when that ends, and with `ttl` after that
        many seconds. With `keep_lease`, it keeps the lease or TTL that it has. Otherwise it becomes permanent."""
        lifetime = expiry.to_expiry(None if lease is None else lease_id(lease), ttl, keep_lease)
        if lifetime != PERMANENT:
            expiring = to_transaction({}, {key: value}, (), lifetime.attach)
            return await self._write_with(lifetime, expiring, token, timeout)
        return await self._write(contract.put(key, value), token, timeout)

    async def delete(self, key: Bytes, *, token: Optional[str] = None, timeout: Optional[float] = None) -> Committed:
        """Removes a key; one that is not there is no error (`existed` is false)."""
        return await self._write(contract.delete(key), token, timeout)

    async def delete_prefix(
        self, prefix: Bytes, *, token: Optional[str] = None, timeout: Optional[float] = None
    ) -> Committed:
        """Removes all keys that begin with `prefix`, at one revision. An empty prefix is refused."""
        keys = contract.key_range(contract.to_key(prefix, "prefix"), None, None)
        return await self._write_transaction(Transaction(then=[delete_range(keys)]), token, timeout)

    async def cas(
        self,
        key: Bytes,
        condition: Condition,
        value: Bytes,
        *,
        lease: Optional[AsyncLease] = None,
        ttl: Optional[float] = None,
        keep_lease: bool = True,
        token: Optional[str] = None,
        timeout: Optional[float] = None,
    ) -> Committed:
        """Sets a key if the condition holds, else raises ConditionFailed.

        `condition`: the value that the key holds, the `mod_revision` that a read found, or `None`: it is not there.
        `lease`, `ttl`: as in `put`. Without them, the key keeps its lease or TTL; `keep_lease=False` removes it.
        """
        if isinstance(condition, CreateRevision):
            raise TypeError("the guard of a lock is a condition for `txn`, not for `cas`")
        is_kept = keep_lease and lease is None and ttl is None and condition is not None
        lifetime = expiry.to_expiry(None if lease is None else lease_id(lease), ttl, is_kept)
        plain = contract.cas(key, condition, value)
        is_plain = lifetime == PERMANENT
        if lifetime == UNCHANGED and contract.exceeds_txn(plain):
            deadline = self._deadline(timeout)
            read = functools.partial(self._ask, "read", deadline=deadline)
            status = functools.partial(self._ask, "status", deadline=deadline)
            is_plain = await expiry.needs_plain_cas(read, status, contract.to_key(key))

        with contract.naming_key([key], is_numbered=False):
            if is_plain:
                return await self._write(plain, token, timeout)
            deadline = self._deadline(timeout)
            try:
                return await self._write_with(lifetime, to_cas(key, condition, value, lifetime.attach), token, timeout)
            except TokenUsed:
                if token is None or lifetime != UNCHANGED:
                    raise
                return await self._recall(plain, token, deadline)

    async def increment(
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
        step = increments.to_step(key, Increment(by, min, max), ttl)
        done = await self._increment(Transaction(), [step], token, timeout)
        return Incremented(done.values[0], done.performed.revision)

    async def txn(
        self,
        *,
        when: Conditions = {},
        put: Puts = {},
        delete: Iterable[Bytes] = (),
        increment: Increments = {},
        get: Iterable[Bytes] = (),
        get_prefix: Iterable[Bytes] = (),
        otherwise: Optional[Branch] = None,
        lease: Optional[AsyncLease] = None,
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
        attach: Attach = AUTO if keep_lease else None
        if lease is not None:
            attach = lease_id(lease)
        orders = Orders(when, put, delete, increment)
        reads = branches.to_reads(get, get_prefix)
        other = None if otherwise is None else branches.canonical(otherwise)

        async def send(order: Order, timeout: Optional[float]) -> Committed:
            conditions = {key: when[key] for key in order.when}
            then = Branch({key: put[key] for key in order.put}, order.delete, *reads)
            steps = {key: increment[key] for key in order.increment}
            plan = branches.plan(conditions, then, other, attach, len(steps))
            with contract.naming_key(order.when):
                return await self._txn(plan, steps, token, timeout)

        if token is None:
            return await send(orders.without_token, timeout)
        return await _in_any_order(orders, send, Token.parse(token), self._deadline(timeout))

    async def _txn(self, plan: Plan, increment: Increments, token: Optional[str], timeout: Optional[float]) -> Committed:
        values: Sequence[int] = ()
        if steps := increments.to_steps(increment):
            done, values = await self._increment(plan.transaction, steps, token, timeout)
        else:
            deadline = self._deadline(timeout)
            try:
                done = await self._commit(plan.transaction, token, timeout, expiry.meta(plan.transaction))
            except TokenUsed:
                if token is None or plan.plain is None:
                    raise
                return await self._recall(plan.plain, token, deadline)

        keys: Sequence[Bytes] = [*increment]
        committed = Committed(done.revision, done.existed(), dict(zip(keys, values)), done.held)
        reads = plan.then if done.held else plan.otherwise
        try:
            return await reads.added_to(committed, done, self._asker("read", timeout))
        except (Unavailable, Compacted, RuntimeError) as error:  # The client may have been closed.
            raise ReadsLost(committed, error) from None

    async def new_token(self, *, timeout: Optional[float] = None) -> str:
        """Names a write before it is sent: `put(key, value, token=token)`. Saved first, the token tells what became of
        the write even if this process dies. Raises Unavailable."""
        token = await self._reserve(self._deadline(timeout))
        if self._session:
            self._session.give_up(token.sequence)  # It may never be sent, and must not keep others waiting.
        return str(token)

    async def resolve(self, token: str, *, timeout: Optional[float] = None) -> Committed:
        """Settles a write of unknown outcome, and ends as the write would have. One that has not taken effect is rolled
        back for ever."""
        write = Token.parse(token)
        try:
            outcome = await self._resolve(write, self._deadline(timeout))
        except Unavailable as error:
            raise OutcomeUnknown(token, f"still unknown: {error}") from None
        if isinstance(outcome, OutcomeLost):
            self._forget(write, outcome.reason)
        return _raised(outcome)

    async def _write(self, operation: Any, token: Optional[str], timeout: Optional[float]) -> Committed:
        return await self._settle("write", {"o": operation}, lambda it: contract.settled(it["r"]), token, timeout)

    async def _recall(self, operation: Any, token: str, deadline: float) -> Committed:
        """Returns the outcome of a used token, if release 0.1.5 has used it for the same call, which it sends as this
        `operation` of `kv.write`. Otherwise raises TokenUsed. Since the token is used, nothing is written."""
        left = deadline - _now()
        if left <= 0:
            raise _unknown(Token.parse(token))
        return await self._write(operation, token, min(left, TIMEOUT_MAX))

    async def _write_transaction(
        self, transaction: Transaction, token: Optional[str], timeout: Optional[float]
    ) -> Committed:
        done = await self._commit(transaction, token, timeout)
        return Committed(done.revision, done.existed())

    async def _write_with(
        self, lifetime: Expiry, transaction: Transaction, token: Optional[str], timeout: Optional[float]
    ) -> Committed:
        """Commits a put or a cas that has the form of a transaction, because it sets or keeps the lifetime of its key."""
        transaction.grant_ms = lifetime.grant_ms
        done = await self._commit(transaction, token, timeout, expiry.meta(transaction))
        return Committed(done.revision, done.existed())

    async def _commit(
        self,
        transaction: Transaction,
        token: Optional[str] = None,
        timeout: Optional[float] = None,
        meta: Optional[Mapping[int, Any]] = None,
    ) -> Performed:
        """Commits a transaction of any form. `meta`: the metadata of the call."""
        body = {"t": transaction.to_body()}
        return await self._settle("commit", body, lambda it: performed(it["r"]), token, timeout, meta)

    async def _increment(
        self, transaction: Transaction, steps: Sequence[Step], token: Optional[str], timeout: Optional[float]
    ) -> Counted:
        method, encoded = increments.encode(steps)
        read = functools.partial(increments.counted, steps, len(transaction.when))
        body = {"t": transaction.to_body(), "a": encoded}
        return await self._settle(method, body, read, token, timeout, expiry.meta(transaction))

    @never_paused
    async def _settle(
        self,
        method: str,
        body: Mapping[str, Any],
        read: Callable[[Any], Union[T, NotCommitted]],
        token: Optional[str],
        timeout: Optional[float],
        meta: Optional[Mapping[int, Any]] = None,
    ) -> T:
        """Sends a write until its outcome is known, or its time is over. `read` makes the outcome of the answer."""
        named, deadline = None if token is None else Token.parse(token), self._deadline(timeout)
        if named:
            self._token_uses.check(named, body)

        lane = self._lanes.writes
        try:
            await lane.enter(deadline)
        except Unavailable as error:
            if named:
                raise _unknown(named) from None  # An earlier call or another process may have sent it.
            raise NotCommitted(error.reason, f"not committed: {error}") from None
        try:
            return await self._settle_in_turn(method, body, read, named, deadline, meta)
        finally:
            lane.give_back()

    async def _settle_in_turn(
        self,
        method: str,
        body: Mapping[str, Any],
        read: Callable[[Any], Union[T, NotCommitted]],
        named: Optional[Token],
        deadline: float,
        meta: Optional[Mapping[int, Any]],
    ) -> T:
        while True:
            try:
                write = named or await self._reserve(deadline)
            except Unavailable as error:
                raise NotCommitted(error.reason, f"not committed: {error}") from None
            # Any process may have sent the write with a token that the application has, even with a new one.
            tally = Tally(maybe_executed=named is not None)
            try:
                session = self._session if self._session and self._session.owns(write) else None
                request = _request(method, write, session, body)
                pursuit = Pursuit(self._nodes, method, request, deadline, tally, meta)
                outcome = await self._send(write, session, pursuit, read, is_named=named is not None)
                if named:
                    self._token_uses.note(write, body, is_settled=True)
                return _raised(outcome)
            except Unanswered:
                reason = tally.refusal.reason if tally.refusal else "unreachable"
            self._forget(write, reason)
            if tally.refusal and tally.refusal.is_token_used():
                self._token_uses.forget(write)
                raise token_used()
            # The number went to a write of another copy of this process, so no attempt of this one had an effect. But
            # a token that the application has may have been copied too, and then names that very write.
            is_taken = reason == "stale" and write._has_stamp()
            if is_taken and not named:
                tally.maybe_executed = False
            elif named and tally.is_final() and await self._roll_back(write, deadline):
                tally.maybe_executed = False
            if self._nodes.is_closed and not tally.maybe_executed:
                raise RuntimeError("the client was closed")
            if tally.maybe_executed:
                reason = "answer_received" if reason == "stale" else reason
                if reason in contract.LOST:
                    raise contract.lost(reason)
                self._token_uses.note(write, body, is_settled=False)
                raise _unknown(write)
            # A write that only lacked a session is tried again in another one, unless its token was handed out.
            if named or not (is_taken or reason in SESSION_GONE) or _now() >= deadline:
                raise NotCommitted(reason, f"not committed: {self._why(tally)}")

    async def _roll_back(self, write: Token, deadline: float) -> bool:
        """Resolves a refused write. Returns whether the log proves that it has no effect, whoever else has sent it."""
        try:
            return isinstance(await self._resolve(write, deadline), NotCommitted)
        except (Unavailable, RuntimeError):  # The client may have been closed.
            return False

    async def _resolve(self, write: Token, deadline: float) -> Union[Committed, NotCommitted, OutcomeLost]:
        argument = {"c": write.cluster, "s": write.session, "q": write.sequence, "f": 0}
        return contract.resolved(await self._ask("resolve", argument, deadline))

    async def _send(
        self,
        write: Token,
        session: Optional[Session],
        pursuit: Pursuit,
        read: Callable[[Any], Union[T, NotCommitted]],
        is_named: bool,
    ) -> Union[T, NotCommitted]:
        end = Session.give_up
        asked_ms = boot_ms()
        try:
            outcome = await pursuit.run(read)
            end = Session.settle
            if session:
                session.used_ms = asked_ms
            return outcome
        except Unanswered:
            if not pursuit.tally.maybe_executed:
                end = Session.take_back
            raise
        except asyncio.CancelledError:
            if self._is_closed:
                raise _unknown(write) from None
            log.warning("cancelled: %s", _unknown(write))
            raise
        finally:
            # What has a name can be asked for later: the floor must not pass it.
            if is_named:
                end = Session.give_up
            if session:
                end(session, write.sequence)

    def _forget(self, write: Token, reason: str) -> None:
        """Drops the session of a write that failed because the servers no longer have it, or a copy uses it."""
        if reason in (*SESSION_GONE, "stale") and self._session and self._session.owns(write):
            self._session = None

    async def _reserve(self, deadline: float) -> Token:
        """Takes a number for a write. Raises Unavailable if no session has one in time."""
        waited_for = "dl"
        while True:
            session = self._session
            is_idle = session is not None and session.is_idle()
            token = session.reserve() if session and not is_idle else None
            if token:
                return token
            if self._is_closed:
                raise RuntimeError("the client was closed")
            if _now() >= deadline:
                reason, _, message = contract.REFUSALS[waited_for]
                raise Unavailable(reason, message)
            if session and not is_idle and not session.is_held_back():
                waited_for = "sr"
                await asyncio.sleep(ROOM_PAUSE)
            elif self._opening:
                waited_for = "dl"
                await asyncio.wait([self._opening], timeout=deadline - _now())
            else:
                # A session that is held back is left alone: at the servers it lives on, and its tokens stay good.
                self._opening = asyncio.ensure_future(self._open(deadline))
                try:
                    self._session = await self._opening
                finally:
                    self._opening = None

    async def _open(self, deadline: float) -> Session:
        """Opens a session, or renews the present one if it is idle."""
        idle = self._session if self._session and self._session.is_idle() else None
        if self._nonce is None:
            self._nonce = int.from_bytes(os.urandom(16), "big")
        nonce, asked_ms = idle.nonce if idle else self._nonce, boot_ms()
        session = Session(nonce, await self._ask("open_session", {"n": nonce}, deadline), asked_ms)
        if idle and (idle.cluster, idle.id) == (session.cluster, session.id):
            idle.lifetime_ms, idle.used_ms = session.lifetime_ms, asked_ms
            return idle
        if not idle:
            self._nonce = None
        leftovers.track(self, session, self._nodes)
        return session

    # --- reads --------------------------------------------------------------------------------------------------------

    async def get(
        self, key: Bytes, *, stale: bool = False, revision: Optional[int] = None, timeout: Optional[float] = None
    ) -> Found:
        """Reads a key: the answer holds every write that was answered before.

        `stale`: what one node has applied; the answer says how old that may be.
        `revision`: the key as it was then. Raises Compacted if that is no longer kept.
        """
        if revision is not None:
            past = Pages(self._asker("read", timeout), of_key(contract.to_key(key)), stale=stale, revision=revision)
            return to_found(await past.all(), revision)
        argument = {"k": contract.to_key(key), "c": "s" if stale else "l"}
        return contract.found(await self._ask("get", argument, self._deadline(timeout)))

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
    ) -> DeferredItems[Entry]:
        """The keys that begin with `prefix`, or those from `start` up to but without `end`, in their order.

        All are read at one revision: `revision`, or else the present one. Raises Compacted if that is no longer kept,
        also during the loop. `limit`: only the first keys. They are read in pages, and `timeout` is that of a page.
        """
        keys = contract.key_range(prefix, start, end)
        read = self._asker("read", timeout)
        return DeferredItems(Reader(Pages(read, keys, values=values, stale=stale, revision=revision, limit=limit)))

    def history(
        self, key: Bytes, *, limit: Optional[int] = None, timeout: Optional[float] = None
    ) -> DeferredItems[Version]:
        """The versions of a key that are still kept, newest first, and at most `limit`. They are read in pages."""
        return DeferredItems(Reader(Versions(self._asker("history", timeout), contract.to_key(key), limit)))

    def watch(
        self,
        prefix: Bytes = b"",
        *,
        key: Optional[Bytes] = None,
        start: Optional[Bytes] = None,
        end: Optional[Bytes] = None,
        after: Optional[int] = None,
        timeout: Optional[float] = None,
    ) -> DeferredWatch:
        """Every change of these keys after a revision, or from now on: once, in order, also when nodes fail.

        `key`: only this key, in place of a prefix or a range.
        `timeout`: seconds after which a wait for the next change raises TimeoutError. The watch can be used further.
        Once it has begun, it waits through any outage. After Compacted, read the keys again.
        """
        if key is None:
            keys = contract.key_range(prefix, start, end)
        elif prefix or start is not None or end is not None:
            raise ValueError("key cannot be combined with a prefix, start or end")
        else:
            keys = of_key(contract.to_key(key))
        changes = Changes(self._changes, self._asker("read", None), self._asker("changes_part", None), keys, after)
        return DeferredWatch(Reader(changes, timeout))

    # --- keys that expire ---------------------------------------------------------------------------------------------

    async def ttl(self, key: Bytes, *, timeout: Optional[float] = None) -> Optional[float]:
        """Returns the seconds until a key expires: `math.inf` if it is permanent, `None` if it does not exist."""
        deadline = self._deadline(timeout)
        read = functools.partial(self._ask, "read", deadline=deadline)
        leases = functools.partial(self._ask, "leases", deadline=deadline)
        return await expiry.time_left(read, leases, contract.to_key(key))

    async def expire(self, key: Bytes, ttl: float, *, timeout: Optional[float] = None) -> Optional[Committed]:
        """Makes a key expire after `ttl` seconds. Returns `None` if it does not exist.

        This reads the value and puts it again, so it needs the right to read, and watches see a put. Other keys of the
        old lease are not affected. Raises ConditionFailed if other clients keep changing the key until the timeout.
        """
        return await self._change_ttl(contract.to_key(key), expiry.after(ttl), timeout)

    async def persist(self, key: Bytes, *, timeout: Optional[float] = None) -> Optional[Committed]:
        """Makes a key permanent, in the same way as `expire`. Returns `None` if it does not exist or has no TTL."""
        return await self._change_ttl(contract.to_key(key), PERMANENT, timeout)

    async def has_expired(self, change: Change, *, timeout: Optional[float] = None) -> Optional[bool]:
        """Returns whether a change of a watch is the expiry of its key. A delete or a revoked lease is not.

        Returns `None` if the cluster cannot tell, because the change has left its history.
        """
        return await expiry.has_expired(self._asker("ttl_events", timeout), change)

    async def _change_ttl(self, key: bytes, lifetime: Expiry, timeout: Optional[float]) -> Optional[Committed]:
        deadline = self._deadline(timeout)
        while True:
            try:
                item = await expiry.read_item(self._asker("read", timeout), key, with_value=True)
            except Unavailable as error:
                raise NotCommitted(error.reason, f"not committed: {error}") from None
            if item is None or (lifetime == PERMANENT and item.get("l") is None):
                return None
            if item.get("l") is not None and key.endswith(b"/%x" % item["l"]):
                why = "this key belongs to a lock or an election, and must keep the lease of its holder"
                raise NotCommitted("denied", f"not committed: {why}")

            put_again = to_cas(key, Revision(item["m"]), item["v"], lifetime.attach)
            try:
                with contract.naming_key([key], is_numbered=False):
                    return await self._write_with(lifetime, put_again, None, timeout)
            except ConditionFailed:
                if _now() >= deadline:
                    raise

    # --- leases -------------------------------------------------------------------------------------------------------

    @as_context
    async def grant(self, ttl: float, *, timeout: Optional[float] = None) -> AsyncLease:
        """Grants a lease that lives for `ttl` seconds, and renews it in the background. Keys that are put with it are
        removed when it ends."""
        ttl_ms, begun_ms, cluster = to_ttl_ms(ttl), boot_ms(), await self._cluster(timeout)
        granted = await self._commit(Transaction(grant_ms=ttl_ms), timeout=timeout)
        assert granted.lease is not None
        return AsyncLease(self, cluster, granted.lease, ttl_ms, begun_ms)

    async def keep(self, lease: int, *, timeout: Optional[float] = None) -> Optional[AsyncLease]:
        """Renews the lease with this id now, and then in the background; `None` if it has ended."""
        if isinstance(lease, bool) or not isinstance(lease, int):
            raise TypeError(f"lease must be the id of a lease, an int, not {type(lease).__name__}")
        cluster, begun_ms = await self._cluster(timeout), boot_ms()
        ttl_ms = await self._renew(cluster, lease, timeout)
        return None if ttl_ms is None else AsyncLease(self, cluster, lease, ttl_ms, begun_ms)

    async def _cluster(self, timeout: Optional[float]) -> int:
        """Returns the id of the cluster, from a request that every user may make."""
        request = {"f": 0, "n": 1, "k": False, "c": "l"}
        return int((await self._ask("leases", request, self._deadline(timeout)))["r"]["c"])

    async def _renew(self, cluster: int, lease: int, timeout: Optional[float]) -> Optional[int]:
        """The time to live that the lease has again, in milliseconds; `None` if it has ended."""
        renewed = await self._ask("renew", {"c": cluster, "l": lease}, self._deadline(timeout))
        ttl_ms: Optional[int] = renewed.get("t")
        return ttl_ms

    async def _revoke(self, lease: int) -> None:
        await self._commit(Transaction(then=[revoke(lease)]))

    # --- locks and elections ------------------------------------------------------------------------------------------

    @as_context
    async def lock(
        self, name: Bytes, *, wait: Optional[float] = None, ttl: float = TTL, value: Optional[Bytes] = None
    ) -> AsyncLock:
        """Waits until this client holds a lock. Clients get it in the order in which they asked.

        `wait`: seconds after which it raises NotAcquired; with 0, it only takes a lock that is free.
        `ttl`: seconds after which the lock passes on if this process dies.
        `value`: tells others about the holder. The default names this process and its machine.
        Raises Unavailable if a request is refused, or if no node answers for two thirds of `ttl`.
        """
        return await acquire(AsyncLock, self, self._queue(name), this_process() if value is None else value, ttl, wait)

    async def holder(self, name: Bytes, *, timeout: Optional[float] = None) -> Optional[Holder]:
        """The present holder of a lock; `None` if it is free."""
        return await self._queue(name, timeout).first()

    @as_context
    async def campaign(self, name: Bytes, value: Bytes, *, wait: Optional[float] = None, ttl: float = TTL) -> AsyncLead:
        """Waits until this client leads an election, with a `value` that all can read. The rest is as in `lock`."""
        return await acquire(AsyncLead, self, self._queue(name), value, ttl, wait)

    async def leader(self, name: Bytes, *, timeout: Optional[float] = None) -> Optional[Holder]:
        """The present leader of an election; `None` if there is none."""
        return await self.holder(name, timeout=timeout)

    def observe(self, name: Bytes, *, timeout: Optional[float] = None) -> DeferredItems[Holder]:
        """The present leader of an election, and then each new leader or value. Changes in quick succession may be
        skipped, but never the last one. Outages and `timeout` are as in `watch`."""
        return DeferredItems(Reader(Leaders(self._queue(name)), timeout))

    def _queue(self, name: Bytes, timeout: Optional[float] = None) -> Queue:
        return Queue(name, self._asker("read", timeout), self._changes)

    def _local_queue(self, name: bytes) -> LocalQueue:
        self._settle_down()
        return self._local_queues.setdefault(name, LocalQueue())

    # --- requests -----------------------------------------------------------------------------------------------------

    def _asker(self, method: str, timeout: Optional[float]) -> Callable[[Any], Any]:
        return lambda argument: self._ask(method, argument, self._deadline(timeout))

    @never_paused
    async def _changes(self, cursor: Cursor, before: bool = False) -> Mapping[str, Any]:
        """Waits for the next changes after a cursor. Every wait of this client goes through here."""
        self._settle_down()
        return await self._waiters.changes(cursor, before)

    async def _poll(self, method: str, request: Mapping[str, Any]) -> Any:
        # The time for which a node holds the question does not count as time that it takes to answer.
        return await self._ask(method, request, self._deadline(None) + request["w"] / 1000)

    @never_paused
    async def _ask(self, method: str, argument: Any, deadline: float) -> Any:
        """Asks what may be asked any number of times. Raises Unavailable or Compacted."""
        tally = Tally()
        lane = self._lanes.of(method)
        await lane.enter(deadline)
        try:
            return await Pursuit(self._nodes, method, lambda: argument, deadline, tally).run(lambda answer: answer)
        except Unanswered:
            refused = tally.refusal
        finally:
            lane.give_back()
        if self._nodes.is_closed:
            raise RuntimeError("the client was closed")
        if refused and refused.reason == "compacted":
            raise Compacted(refused.message, refused.fields["r"])
        raise Unavailable(refused.reason if refused else "unreachable", self._why(tally), tally.is_final())

    def _why(self, tally: Tally) -> str:
        """What a node said tells more than that another one said nothing."""
        if tally.refusal:
            return tally.refusal.message
        tried = ", ".join(endpoint.text for endpoint in self._endpoints)
        if tally.failure:
            return f"no node served the request (tried {tried}): {tally.failure}"
        if not any(endpoint.addresses for endpoint in self._endpoints):
            return f"no address was found for {tried}"
        causes = "; ".join(self._nodes.causes())
        if self._nodes.was_reached():
            return f"no node answered in time (tried {tried}){': ' if causes else ''}{causes}"
        if causes:
            return f"no node answered (tried {tried}): {causes}{self._settings_hint}"
        key = "with the same key" if self._key else "without a key file"
        return f"no node answered (tried {tried}): are the nodes running, {key}?{self._settings_hint}"

    def _background_turn(self) -> asyncio.Semaphore:
        """Limits the requests of flows, so that they do not time out in the queue of a lane."""
        self._settle_down()
        return self._background

    def _settle_down(self) -> None:
        """Connects anew in another event loop, and opens another session in another process."""
        process, loop = home = os.getpid(), asyncio.get_running_loop()
        if self._home == home:
            return
        if self._home:
            if self._home[0] != process:
                # Two processes would give the same name to different writes, and one of them would be lost.
                self._session, self._nonce = None, None
            elif not self._home[1].is_closed():
                raise RuntimeError("the client belongs to another event loop: make one for each")
            self._nodes, self._opening = Nodes(self._endpoints, self._key), None
        self._home, self._background = home, asyncio.Semaphore(BACKGROUND_MAX)
        self._lanes = Lanes()
        self._candidacies = Gate()
        self._waiters = Waiters(self._nodes, self._poll)
        self._local_queues = weakref.WeakValueDictionary()
        self._timer = BootTimer()

    def _deadline(self, timeout: Optional[float]) -> float:
        if self._is_closed:
            raise RuntimeError("the client is closed")
        self._settle_down()
        return _now() + (self._timeout if timeout is None else to_timeout(timeout))


AnyClient = TypeVar("AnyClient", bound=AsyncClient)


async def _in_any_order(
    orders: Orders, send: Callable[[Order, float], Awaitable[Committed]], token: Token, deadline: float
) -> Committed:
    """Sends a transaction with a token, in one order after the other until the nodes recognize it."""
    is_different = orders.are_all_tried()
    for order in orders.with_token():
        left = deadline - _now()
        if left <= 0:
            raise _unknown(token)
        try:
            return await send(order, min(left, TIMEOUT_MAX))
        except TokenUsed:
            pass
        except OutcomeLost as lost:
            if lost.reason != "token_used":
                raise
            is_different = False
        except ConditionFailed as failed:
            if failed.number is None or failed.revision is None:
                raise
            number = orders.given_number(order, failed.number)
            if number == failed.number:
                raise
            raise contract.condition_failed(failed.revision, failed.mod_revision, number, failed.key) from None
    raise token_used() if is_different else contract.lost("token_used")


def _request(method: str, write: Token, session: Optional[Session], body: Mapping[str, Any]) -> Callable[[], Any]:
    """Makes the request for each attempt anew: the floor rises."""

    def request() -> Any:
        floor = min(session.floor(), write.sequence) if session else 1
        write_id = {"c": write.cluster, "s": write.session, "q": write.sequence, "f": floor}
        return increments.request(write_id, body) if method in increments.METHODS else {**write_id, **body}

    return request


def _raised(outcome: Union[T, NotCommitted, OutcomeLost]) -> T:
    if isinstance(outcome, (NotCommitted, OutcomeLost)):
        raise outcome
    return outcome


def _unknown(write: Token) -> OutcomeUnknown:
    return OutcomeUnknown(str(write), f"it is unknown whether the write takes effect; its token is {write}")


def _now() -> float:
    return asyncio.get_running_loop().time()
