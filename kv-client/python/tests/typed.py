"""A program with types: it is checked, not run."""

import asyncio
import time
from dataclasses import dataclass
from decimal import Decimal
from typing import Dict, List, Optional

from kv_client import (
    AsyncClient,
    AsyncLock,
    AsyncWatch,
    Branch,
    Change,
    Client,
    Committed,
    Entry,
    Holder,
    Lease,
    Put,
    Revision,
    Version,
    flows,
)


def use(kv: Client) -> Optional[bytes]:
    texts: Dict[str, str] = {"a": "1"}
    data: Dict[bytes, bytes] = {b"a": b"1"}
    done: Committed = kv.txn(put=texts)
    kv.txn(put=data, delete=["b", b"c"])
    kv.txn(when={"a": "1", "b": None, "c": Revision(7)}, put={"a": b"2"})
    lease: Lease = kv.grant(30)
    kv.put("a", "1", lease=lease)
    found = kv.get("a")
    kv.cas("a", found.mod_revision, "2")
    kv.cas("a", found.value, "2")
    entries: List[Entry] = list(kv.list("a"))
    change: Change = next(kv.watch("a", after=done.revision))
    return entries[0].value or change.value


def use_locks(kv: Client) -> Optional[Holder]:
    with kv.lock("jobs", wait=0) as lock:
        kv.txn(when={**lock.guard, "a": None}, put={"a": "1"}, lease=lock.lease)
    with kv.campaign("boss", "me") as lead:
        lead.proclaim("still me")
    oldest: Version = list(kv.history("a"))[-1]
    kv.get("a", revision=oldest.revision)
    return kv.leader("boss") or next(kv.observe("boss"))


async def lead_with_asyncio(kv: AsyncClient) -> None:
    async with await kv.campaign("boss", "me") as lead:
        await lead.proclaim("still me")


@dataclass
class Invoice:
    total: Decimal


async def bill(flow: flows.Flow, invoice: Invoice) -> Optional[bytes]:
    taxed: Invoice = await flow.value("tax", lambda: Invoice(invoice.total * 2), returns=Invoice)
    paid: bytes = await flow.wait_for("paid", f"paid/{taxed.total}")
    return await flow.wait_for("shipped", paid, timeout=60)


async def cancel_all(client: flows.Flows) -> None:
    async for status in await client.list(state="stuck"):
        await client.cancel(status.id, status.reason or "")


async def use_asyncio(kv: AsyncClient) -> List[bytes]:
    return [entry.key async for entry in await kv.list("a")] + [entry.key async for entry in kv.list("a", limit=1)]


async def use_asyncio_without_await(kv: AsyncClient, client: flows.Flows) -> List[Change]:
    async with kv.lock("jobs") as lock, kv.campaign("boss", "me") as lead, kv.grant(30) as lease:
        await kv.txn(when=lock.guard, put={"a": Put("1", lease=lease)})
        await lead.proclaim("still me")
    held: AsyncLock = await asyncio.create_task(kv.lock("jobs"))
    await held.release()
    versions: List[Version] = [version async for version in kv.history("a")]
    leaders: List[Holder] = [leader async for leader in kv.observe("boss", timeout=1)]
    ids: List[str] = [status.id async for status in client.list()]
    awaited: AsyncWatch = await kv.watch(ids[0], after=versions[0].revision)
    awaited.close()
    async with kv.watch(key=leaders[0].key) as watch:
        async for changes in watch.transactions():
            return changes
    return [change async for change in kv.watch("a")]


def use_branches(kv: Client) -> List[Entry]:
    done = kv.txn(when={"a": None}, put={"a": Put("1", ttl=5), "b": "2"}, otherwise=Branch(get=["a"], get_prefix=["b"]))
    with kv.watch(key="a", timeout=1) as watch:
        changes: List[Change] = next(watch.transactions())
    return done.listed["b"] if done.found["a"].value == changes[0].value else []


async def trip(flow: flows.Flow, to: str) -> int:
    async def book(once: flows.Once) -> int:
        return len(str(once) + to)

    async def cancel(once: flows.Once, seat: int) -> None:
        pass

    now: float = await flow.value("now", time.time)
    seat: int = await flow.step("seat", book, undo=cancel, patience=now)
    if flow.has_change("nap"):
        await flow.sleep("nap", 60)
    return seat


async def use_flows(kv: AsyncClient, receipts: flows.Receipts) -> str:
    async def take() -> flows.Effect[int]:
        found = await kv.get("stock")
        return flows.Effect(1, when={"stock": found.mod_revision}, put={"stock": "1"})

    left: int = await receipts.attempt(flows.Once(1, 2), take)
    async with flows.Flows(kv).serve({"trip/1": trip}, ttl=left):
        outcome = await flows.Flows(kv).run("trip/1", "order-1", "Rome")
    if isinstance(outcome, flows.Stuck):
        return outcome.reason
    return str(outcome.value if isinstance(outcome, flows.Done) else outcome.error)
