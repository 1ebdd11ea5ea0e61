"""Starts flows, reads their outcomes, and serves their kinds."""

from __future__ import annotations

import asyncio
import contextlib
import os
from typing import Any, AsyncIterator, Iterable, Mapping, Optional, Union

from ..asynchronous import AsyncClient
from ..awaitables import as_iterator
from ..outcome import NotCommitted, Unavailable
from ..transaction import Transaction, absent, get, put, to_ttl_ms
from . import data, status
from .cancel import cancel
from .outcome import Done, FlowError, Outcome, Stuck, Undone
from .records import DATA_SIZE_MAX, NAME_SIZE_MAX, Active, EndedFlow, check_name, pack, unpack
from .run import Function
from .status import Status
from .store import FAILURES, RETRY_PAUSE, Store, wall_ms
from .worker import FLOWS_MAX, Worker

DAY = 86_400.0  # seconds
PATIENCE_MIN = 1.0  # seconds
FINAL = ("compacted", "denied", "empty_key", "foreign_cluster", "too_large", "too_many_keys")
"""Reasons for which the store would refuse the same request again."""


class Flows:
    """Flows in the store of a client. All programs that use the same flows need the same `prefix`.

    `keep`: seconds for which the outcome of a flow is kept, from a minute to a year.
    """

    def __init__(self, client: AsyncClient, *, prefix: str = "flows", keep: float = 30 * DAY) -> None:
        self._store = Store(client, prefix, keep)

    @contextlib.asynccontextmanager
    async def serve(
        self, functions: Mapping[str, Function], *, ttl: float = 30, patience: float = DAY, limit: int = FLOWS_MAX
    ) -> AsyncIterator[None]:
        """Runs the flows of these kinds during `async with`, also those that other programs have started, and those
        whose worker died. At its end, they stop, and other workers continue them.

        `functions`: by kind. `ttl`: seconds after which others take over the flows if this process dies. `patience`:
        seconds after which a flow is stuck if one of its steps has no definite outcome. `limit`: flows that this
        worker runs at a time. Those that wait for a key, or sleep for 3 s or more, do not count.

        A function gets its input in the type of its annotation, if that has a dataclass, `Decimal`, `datetime` or
        `date`.
        """
        for kind in functions:
            _check_kind(kind)
        to_ttl_ms(ttl)  # raises what is wrong with it
        _check_limit(limit)
        worker = Worker(self._store, dict(functions), ttl, max(patience, PATIENCE_MIN), limit)
        working = asyncio.ensure_future(worker.work())
        try:
            yield
        finally:
            working.cancel()
            await asyncio.wait([working])
            await worker.stop()
            if not working.cancelled():
                working.result()

    async def run(self, kind: str, id: str, input: Any = None, *, returns: Any = None) -> Outcome:
        """Starts a flow, unless its id is in use, and waits for its outcome. The same call again gets the same
        outcome, and one with another input raises FlowError.

        `returns`: the type of the result; without it, a dataclass comes back as a dict.
        """
        await self.start(kind, id, input)
        return await self.outcome(id, returns=returns)

    async def start(self, kind: str, id: str, input: Any = None) -> None:
        """Starts a flow, unless its id is in use. Returns when it is saved: it will run, whatever happens to this
        process. Continues while no node answers.

        Raises FlowError if the id is in use with another kind or input.
        """
        _check_kind(kind)
        check_name(id)
        encoded = data.encode(input, DATA_SIZE_MAX)
        flow: Active = {
            "kind": kind,
            "once": int.from_bytes(os.urandom(16), "big"),
            "started_ms": wall_ms(),
            "returned": None,
            "resumed_ms": 0,
            "input": data.fingerprint(encoded),
            "cancelled": None,
        }
        found: Optional[Active] = None
        state = "was not started"
        while True:
            try:
                done = await self._store.commit(self._begin(id, flow, encoded))
                if done.held:
                    return
                item = done.found()
                if item:
                    found = _existing(id, item["v"])
                    break
            except NotCommitted as error:
                if error.reason in FINAL:
                    raise FlowError(f"flow {id} {state}: {error}") from None
            except FAILURES:
                state = "may have been started, but a later attempt failed"
            await asyncio.sleep(RETRY_PAUSE)
        if found["kind"] != kind:
            raise FlowError(f"flow {id} exists already, with the kind {found['kind']}")
        # The records of the first releases have no fingerprint.
        if found.get("input") not in (None, flow["input"]):
            raise FlowError(f"flow {id} exists already, with another input")

    async def outcome(self, id: str, *, returns: Any = None) -> Outcome:
        """Waits until a flow has ended or is stuck. Continues while no node answers, and while there is no such
        flow. Raises FlowError if the user may not read it. `returns` is as in `run`."""
        check_name(id)
        try:
            ended = await self._store.until(self._store.keys.ended(id), lambda item: item and item.value)
        except Unavailable as error:
            raise FlowError(f"the outcome of flow {id} cannot be read: {error}") from None
        try:
            ((how, what),) = unpack(EndedFlow, ended)["end"].items()
            if how == "Done":
                return Done(data.decode(what, returns))
            if how == "Undone":
                return Undone(data.decode(what))
            return Stuck(what["step"], what["reason"])
        except (KeyError, TypeError, ValueError) as error:
            raise FlowError(f"the outcome of flow {id} cannot be read: {error}") from None

    async def cancel(self, id: str, reason: str = "a program cancelled the flow") -> None:
        """Has a flow undone, as after an error of its function. Its outcome is then `Stuck(None, reason)`, and its
        state `abandoned`. Returns when that is decided. Continues while no node answers.

        It is no error if the flow was cancelled before. Raises FlowError if there is no such flow, or if its function
        has returned or failed.
        """
        check_name(id)
        if not isinstance(reason, str):
            raise TypeError(f"reason must be str, not {type(reason).__name__}")
        while True:
            try:
                return await cancel(self._store, id, reason)
            except ValueError as error:
                raise FlowError(f"flow {id} cannot be read: {error}") from None
            except (NotCommitted, Unavailable) as error:
                if error.reason in FINAL:
                    raise FlowError(f"flow {id} was not cancelled: {error}") from None
            except FAILURES:
                pass
            await asyncio.sleep(RETRY_PAUSE)

    async def status(self, id: str) -> Optional[Status]:
        """The state and the steps of a flow, without waiting; `None` if there is no such flow. Raises Unavailable."""
        check_name(id)
        try:
            return await status.show(self._store, id)
        except ValueError as error:
            raise FlowError(f"flow {id} cannot be read: {error}") from None

    @as_iterator
    async def list(
        self, *, state: Union[str, Iterable[str], None] = None, kind: Optional[str] = None
    ) -> AsyncIterator[Status]:
        """The flows that have not ended and those that are stuck, all as of one revision. They are read in pages.

        `state`: one or more states instead, or `all`. `sleeping` selects the running flows that have `sleeps_in`.
        Raises Unavailable, also during the loop.
        """
        states = status.to_states(state)
        if kind is not None:
            _check_kind(kind)
        _, at = await self._store.item_at(self._store.keys.active(""))
        return status.search(self._store, states, kind, at)

    def _begin(self, id: str, flow: Active, input: bytes) -> Transaction:
        """Saves a new flow, unless there is one with this id."""
        keys = self._store.keys
        return Transaction(
            when=[absent(keys.active(id)), absent(keys.ended(id))],
            then=[
                put(keys.active(id), pack(flow)),
                put(keys.input(id), input),
                put(keys.waiting(id), flow["kind"].encode()),
            ],
            otherwise=[get(keys.active(id)), get(keys.ended(id))],
        )


def _check_kind(kind: str) -> None:
    if not isinstance(kind, str):
        raise TypeError(f"the name of a kind must be str, not {type(kind).__name__}")
    size = len(kind.encode())
    if not 0 < size <= NAME_SIZE_MAX:
        raise ValueError(f"the name of a kind has 1 to {NAME_SIZE_MAX} bytes, not {size}")


def _check_limit(limit: int) -> None:
    if isinstance(limit, bool) or not isinstance(limit, int):
        raise TypeError(f"limit must be an int, not {type(limit).__name__}")
    if not 0 < limit <= FLOWS_MAX:
        raise ValueError(f"limit must be 1 to {FLOWS_MAX} flows, not {limit}")


def _existing(id: str, record: bytes) -> Active:
    """The flow that has the id already, whether it has ended or not."""
    try:
        return unpack(Active, record)
    except ValueError:
        pass
    try:
        return unpack(EndedFlow, record)["flow"]
    except ValueError as error:
        raise FlowError(f"flow {id} exists already, and cannot be read: {error}") from None
