"""Descriptions of flows, with the words of `kv-client flow list` and `flow show`."""

from __future__ import annotations

import dataclasses
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ..history import to_time
from ..rpc import cbor
from . import data
from .records import Active, EndedFlow, StepRecord, Unsettled, unpack
from .store import At, Item, Store

UNFINISHED = frozenset({"waiting", "running", "sleeping", "undoing"})
FINAL = frozenset({"done", "undone", "abandoned"})
STATES = UNFINISHED | FINAL | {"stuck"}


@dataclass(frozen=True)
class StepStatus:
    """A step that has begun."""

    name: str
    state: str
    """`running`, `done`, `failed` or `undone`."""
    began: datetime
    ended: datetime | None
    failures: int
    """Attempts without a definite outcome. While the step runs, they are counted at 4, 8, 16 and so on."""
    trouble: str | None
    """Error of the last such attempt."""


@dataclass(frozen=True)
class Status:
    """A flow as it is now."""

    id: str
    kind: str
    state: str
    """`waiting` (for a worker), `running`, `undoing`, `done`, `undone`, `stuck` or `abandoned`."""
    started: datetime
    ended: datetime | None = None
    """When it ended or got stuck."""
    sleeps_in: str | None = None
    """Step in which a running flow sleeps, or waits for a key, without a worker."""
    result: Any = None
    """Done: the result. Undone: the error."""
    step: str | None = None
    """Step at which it is stuck, or which is attempted again and again."""
    reason: str | None = None
    """Why it is stuck or was abandoned, or the error of the last attempt."""
    steps: tuple[StepStatus, ...] = ()
    """In the order in which they began. Only `Flows.status` has them, and only until the flow has ended."""


async def show(store: Store, id: str) -> Status | None:
    """Reads a flow with its steps, all at one revision. Raises ValueError for a record of a later version."""
    keys = store.keys
    active, at = await store.item_at(keys.active(id))
    reported: list[Unsettled] = []
    if active:
        reported = [step for step in await _reported(store, at) if step["flow"] == id]
        claim, _ = await store.item_at(keys.claim(id), at)
        status = _unfinished(id, active, claim, reported[0] if reported else None)
    else:
        ended, _ = await store.item_at(keys.ended(id), at)
        if not ended:
            return None
        status = _ended(id, ended)
    records = {
        item.key[len(keys.input(id)) :].decode(errors="replace"): unpack(StepRecord, item.value)
        for item in await store.items(keys.steps(id), at)
        if item.key != keys.input(id)
    }
    for step in reported:
        # Attempts are saved only with the outcome, so the report of the worker may know more.
        record = records.get(step["step"])
        if record and step["failures"] > record["failures"]:
            record["failures"] = step["failures"]
            record["trouble"] = step["trouble"]
    names = sorted(records, key=lambda name: records[name]["began"])
    return dataclasses.replace(status, steps=tuple(_step(name, records[name]) for name in names))


def to_states(state: str | Iterable[str] | None) -> frozenset[str]:
    """Returns the states that the argument of `Flows.list` selects."""
    if state is None:
        return STATES - FINAL
    states = frozenset([state] if isinstance(state, str) else state)
    unknown = states - STATES - {"all"}
    if unknown:
        raise ValueError(f"{min(unknown, key=str)!r} is not a state of a flow: use all, {', '.join(sorted(STATES))}")
    if "all" in states:
        return STATES
    return states | {"sleeping"} if "running" in states else states


async def search(store: Store, states: frozenset[str], kind: str | None, at: At) -> AsyncIterator[Status]:
    """Yields the flows that have not ended, and then the others, each in the order of their ids."""
    scans = []
    if states & UNFINISHED:
        scans.append(_all_unfinished(store, at))
    if states - UNFINISHED:
        # The marks of stuck flows are few.
        scans.append(_all_ended(store, "ended" if states & FINAL else "stuck", at))
    for scan in scans:
        async for status in scan:
            if ("sleeping" if status.sleeps_in else status.state) in states and kind in (None, status.kind):
                yield status


async def _all_unfinished(store: Store, at: At) -> AsyncIterator[Status]:
    keys = store.keys
    troubles = {step["flow"]: step for step in reversed(await _reported(store, at))}
    async for page, _ in store.pages(keys.group("active"), at):
        if not page:
            continue
        ids = [keys.split(item.key)[1] for item in page]
        of_page = {"f": keys.claim(ids[0]), "t": keys.claim(ids[-1]) + b"\0"}
        claims = {claim.key: claim for claim in await store.items(of_page, at)}
        for id, item in zip(ids, page):
            try:
                status = _unfinished(id, item, claims.get(keys.claim(id)), troubles.get(id))
            except ValueError:
                continue  # A later version wrote it.
            yield status


async def _all_ended(store: Store, group: str, at: At) -> AsyncIterator[Status]:
    async for page, _ in store.pages(store.keys.group(group), at):
        for item in page:
            id = store.keys.split(item.key)[1]
            # The mark of a flow that got stuck with an earlier version is empty.
            record = item if item.value else (await store.item_at(store.keys.ended(id), at))[0]
            try:
                status = _ended(id, record or item)
            except ValueError:
                continue  # A later version wrote it.
            yield status


async def _reported(store: Store, at: At) -> list[Unsettled]:
    """Returns the steps that workers attempt without success."""
    steps: list[Unsettled] = []
    for report in await store.items(store.keys.group("reports"), at):
        try:
            steps += cbor.read(report.value)
        except ValueError:
            pass  # A later version wrote it.
    return steps


def _unfinished(id: str, active: Item, claim: Item | None, trouble: Unsettled | None) -> Status:
    flow = unpack(Active, active.value)
    sleeps_in = None
    if not claim:
        state = "waiting"
    elif "Err" in (flow["returned"] or {}):
        state = "undoing"
    else:
        state = "running"
        sleeps_in = claim.value.decode(errors="replace").rstrip("/") or None
    status = Status(id, flow["kind"], state, to_time(flow["started_ms"]), sleeps_in=sleeps_in)
    return dataclasses.replace(status, step=trouble["step"], reason=trouble["trouble"]) if trouble else status


def _ended(id: str, item: Item) -> Status:
    ended = unpack(EndedFlow, item.value)
    flow = ended["flow"]
    ((how, what),) = ended["end"].items()
    status = Status(id, flow["kind"], how.lower(), to_time(flow["started_ms"]), to_time(ended["ended_ms"]))
    if how in ("Stuck", "Abandoned"):
        return dataclasses.replace(status, step=what["step"], reason=what["reason"])
    try:
        return dataclasses.replace(status, result=data.decode(what))
    except (TypeError, ValueError):
        return status  # Other languages have data that Python has not, such as maps whose keys are maps.


def _step(name: str, step: StepRecord) -> StepStatus:
    end = step["end"]
    if step["undone_ms"] is not None:
        state = "undone"
    elif end is None:
        state = "running"
    else:
        state = "done" if "Ok" in end["result"] else "failed"
    ended = to_time(end["ended_ms"]) if end else None
    return StepStatus(name, state, to_time(step["began_ms"]), ended, step["failures"], step["trouble"])
