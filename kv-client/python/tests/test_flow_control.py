"""Flows: waits for keys, limits, timeouts, typed data, and what a program can learn and change of them."""

from __future__ import annotations

import asyncio
import json
import unittest
from collections.abc import Awaitable
from dataclasses import dataclass
from datetime import datetime, timezone
from decimal import Decimal
from typing import Any, Callable
from unittest import mock

from kv_client import AsyncClient, flows
from kv_client.flows import Done, Failed, Flow, FlowError, Flows, Once, Status, Stuck, cover, run, store, worker
from kv_client.flows.records import Keys

from .cluster import Cluster
from .test_flow_records import EXAMPLES

cluster: Cluster


def setUpModule() -> None:
    global cluster
    cluster = Cluster(1)
    unittest.addModuleCleanup(cluster.close)
    cluster.command("wait", "--ready")


def in_store(test: Callable[[Any, AsyncClient], Awaitable[None]]) -> Callable[[Any], None]:
    """Gives a coroutine a client, and less time than a worker needs to find a flow by its periodic search."""

    async def with_client(self: Any) -> None:
        async with AsyncClient(cluster.endpoints, timeout=20) as kv:
            await asyncio.wait_for(test(self, kv), 60)

    return lambda self: asyncio.run(with_client(self))


def serve(client: Flows, functions: dict[str, Any], **settings: Any) -> Any:
    return client.serve(functions, ttl=300, **settings)


async def command(*arguments: str) -> Any:
    return await asyncio.to_thread(cluster.command, "flow", *arguments)


async def asleep(client: Flows, id: str) -> Status:
    while not (status := await client.status(id)).sleeps_in:
        await asyncio.sleep(0.02)
    return status


async def nothing(*_: object) -> None:
    pass


async def permit(flow: Flow, key: str) -> bytes:
    return await flow.wait_for("permit", key)


class Claims(unittest.TestCase):
    @in_store
    async def test_a_step_stops_when_its_claim_is_deleted(self, kv: AsyncClient) -> None:
        events: asyncio.Queue[str] = asyncio.Queue()

        async def work(_: Once) -> None:
            events.put_nowait("begun")
            try:
                await asyncio.Event().wait()
            finally:
                events.put_nowait("stopped")

        async def job(flow: Flow, _: None) -> None:
            await flow.step("work", work)

        client = Flows(kv, prefix="claimed")
        async with serve(client, {"job/1": job}):
            await client.start("job/1", "j", None)
            self.assertEqual(await events.get(), "begun")
            self.assertTrue((await kv.delete("claimed/claims/j")).existed)
            self.assertEqual([await events.get(), await events.get()], ["stopped", "begun"])


class Waits(unittest.TestCase):
    @in_store
    async def test_a_flow_waits_without_a_worker(self, kv: AsyncClient) -> None:
        client = Flows(kv)
        async with serve(client, {"trip/1": permit}):
            for id, key in ("order-4711", "permits/7"), ("order-4712", "permits/8"):
                await client.start("trip/1", id, key)
                await asleep(client, id)
            self.assertEqual((await command("show", "order-4711"))["sleeps_in"], "permit")
            (example,) = (record for record in EXAMPLES["records"] if record["type"] == "wait")
            self.assertEqual((await kv.get(example["key"])).value.hex(), example["cbor"])
            await kv.put("permits/7", "yes")
            self.assertEqual(await client.outcome("order-4711"), Done(b"yes"))
        # The key appears while there is no worker.
        await kv.put("permits/8", "")
        async with serve(client, {"trip/1": permit}):
            self.assertEqual(await client.outcome("order-4712"), Done(b""))
            self.assertEqual(await client.run("trip/1", "order-4713", "permits/7"), Done(b"yes"))
        self.assertEqual([entry.key async for entry in await kv.list("flows/waits/")], [])

    @in_store
    async def test_many_flows_share_watches_keys_and_a_lease(self, kv: AsyncClient) -> None:
        client = Flows(kv, prefix="many")
        keys = [f"{'ab'[number % 2]}/{number}" for number in range(2 * cover.SPANS_MAX)] + ["same"] * 25
        async with serve(client, {"trip/1": permit}, limit=8):
            await asyncio.gather(*(client.start("trip/1", str(id), key) for id, key in enumerate(keys)))
            for id in range(len(keys)):
                await asleep(client, str(id))
            self.assertEqual(len({wait.lease for wait in await client._store.items(Keys("many").group("waits"))}), 1)
            await kv.txn(put={key: key for key in keys[1:]})
            for id, key in list(enumerate(keys))[1:]:
                self.assertEqual(await client.outcome(str(id)), Done(key.encode()))
            self.assertEqual([status.id async for status in await client.list(state="sleeping")], ["0"])

    @in_store
    async def test_a_flow_waits_again_when_the_lease_of_its_wait_ends(self, kv: AsyncClient) -> None:
        client = Flows(kv, prefix="again")
        async with serve(client, {"trip/1": permit}):
            await client.start("trip/1", "one", "late")
            await asleep(client, "one")
            await kv._revoke((await client._store.item(Keys("again").claim("one"))).lease)
            await asleep(client, "one")
            await kv.put("late", "now")
            self.assertEqual(await client.outcome("one"), Done(b"now"))

    @in_store
    async def test_a_wait_ends_at_its_timeout(self, kv: AsyncClient) -> None:
        client, added = Flows(kv, prefix="timeout"), []

        async def approve(flow: Flow, seconds: float | None) -> bytes | None:
            return await flow.wait_for("approval", f"approvals/{flow.id}", timeout=seconds or max(added, default=None))

        async with serve(client, {"approve/1": approve}):
            for id, seconds in ("never", 1), ("soon", 600), ("late", 30 * 86_400), ("older", None):
                await client.start("approve/1", id, seconds)
            # A timeout that the code gets later is not one that has ended.
            await asleep(client, "older")
            added.append(1)
            await kv._revoke((await client._store.item(Keys("timeout").claim("older"))).lease)
            self.assertEqual(await client.outcome("never"), Done(None))
            for id in "soon", "late", "older":
                await asleep(client, id)
                await kv.put(f"approvals/{id}", id)
                self.assertEqual(await client.outcome(id), Done(id.encode()))


class Limits(unittest.TestCase):
    @in_store
    async def test_a_worker_runs_no_more_flows_than_its_limit(self, kv: AsyncClient) -> None:
        client, running, counts, is_full, go = Flows(kv, prefix="limit"), set(), [], asyncio.Event(), asyncio.Event()

        async def work(once: Once) -> None:
            running.add(once)
            counts.append(len(running))
            if len(running) == 3:
                is_full.set()
            await go.wait()
            running.remove(once)

        ids = [f"{number:02}" for number in range(20)]
        with mock.patch.object(worker, "BACKLOG_MAX", 10):
            async with serve(client, {"work/1": lambda flow, _: flow.step("work", work)}, limit=3):
                for id in ids:
                    await client.start("work/1", id)
                await is_full.wait()
                self.assertEqual([status.id async for status in await client.list(state="waiting")], ids[3:])
                go.set()
                self.assertEqual([await client.outcome(id) for id in ids], [Done(None)] * 20)
        self.assertEqual((max(counts), len(counts)), (3, 20))

    @in_store
    async def test_a_flow_that_is_left_to_other_code_frees_its_place(self, kv: AsyncClient) -> None:
        client = Flows(kv, prefix="left")
        async with serve(client, {"code/1": permit}):
            await client.start("code/1", "a", "left permit")
            await asleep(client, "a")
        await kv.delete("left/claims/a")
        await client.start("code/1", "b")
        with self.assertLogs("kv_client"):
            async with serve(client, {"code/1": lambda flow, _: flow.step("other", nothing)}, limit=1):
                self.assertEqual(await client.outcome("b"), Done(None))

    @in_store
    async def test_an_attempt_that_hangs_is_repeated_with_its_token(self, kv: AsyncClient) -> None:
        client, tokens = Flows(kv, prefix="hang"), []

        async def call(once: Once, *_: object) -> None:
            tokens.append(once.step)
            if tokens.count(once.step) == 1:
                await asyncio.Event().wait()

        async def trip(flow: Flow, _: None) -> None:
            await flow.step("seat", call, undo=call, timeout=0.2)
            raise Failed

        with self.assertLogs("kv_client") as logs:
            async with serve(client, {"trip/1": trip}):
                self.assertEqual(await client.run("trip/1", "one"), flows.Undone(None))
        self.assertEqual(tokens, [0, 0, 1, 1])
        self.assertIn("step seat, attempt 1: the attempt did not end within its timeout of 0.2 s", logs.output[0])

    @in_store
    async def test_bad_input_is_one_sentence(self, kv: AsyncClient) -> None:
        client = Flows(kv, prefix="bad")
        table = {
            "key is empty": lambda flow, _: flow.wait_for("a", ""),
            "at most 400 days": lambda flow, _: flow.wait_for("a", "k", timeout=float("inf")),
            "more than 0 seconds": lambda flow, _: flow.step("a", nothing, timeout=0),
        }
        with self.assertLogs("kv_client"):
            async with serve(client, table):
                for said in table:
                    self.assertIn(said, (await client.run(said, said)).reason)
        with self.assertRaisesRegex(ValueError, "limit must be 1 to 4094 flows, not 0"):
            await client.serve({}, limit=0).__aenter__()
        with self.assertRaisesRegex(ValueError, "'asleep' is not a state of a flow"):
            await client.list(state="asleep")


@dataclass
class Invoice:
    total: Decimal
    due: datetime


class Types(unittest.TestCase):
    @in_store
    async def test_steps_inputs_and_results_have_their_types_in_every_run(self, kv: AsyncClient) -> None:
        client, undone = Flows(kv), []
        invoice = Invoice(Decimal("19.90"), datetime(2027, 1, 2, tzinfo=timezone.utc))

        async def bill(flow: Flow, given: Invoice) -> Invoice:
            async def double(once: Once) -> Invoice:
                return Invoice(given.total * 2, given.due)

            async def undo(once: Once, result: Invoice) -> None:
                undone.append(result)

            doubled = await flow.step("double", double, undo=undo)
            tax = await flow.value("tax", lambda: Invoice(doubled.total / 10, doubled.due), returns=Invoice)
            if flow.id == "refused":
                raise Failed(tax.total)
            return tax

        as_json = {"total": "19.90", "due": "2027-01-02T00:00:00+00:00"}
        done = Done(Invoice(Decimal("3.98"), invoice.due))
        async with serve(client, {"bill/1": bill}):
            self.assertEqual(await client.run("bill/1", "python", invoice, returns=Invoice), done)
            self.assertEqual((await command("start", "bill/1", "python", json.dumps(as_json)))["state"], "exists")
            self.assertEqual((await command("result", "python"))["result"], {**as_json, "total": "3.98"})
            await command("start", "bill/1", "json", json.dumps(as_json))
            self.assertEqual(await client.outcome("json", returns=Invoice), done)
            self.assertEqual(await client.run("bill/1", "refused", invoice), flows.Undone(Decimal("3.98")))
            self.assertEqual(undone, [Invoice(Decimal("39.80"), invoice.due)])
            with self.assertLogs("kv_client"):
                self.assertIn("lacks the field `due`", (await client.run("bill/1", "wrong", {"total": 1})).reason)

    @in_store
    async def test_a_missing_or_wrong_type_is_named(self, kv: AsyncClient) -> None:
        client = Flows(kv, prefix="types")

        async def bill(flow: Flow, _: None) -> None:
            await flow.value("plain", lambda: Invoice(Decimal(1), datetime.now(timezone.utc)))
            await flow.value("wrong", lambda: 7, returns=Invoice)

        with self.assertLogs("kv_client") as logs:
            async with serve(client, {"bill/1": bill}):
                outcome = await client.run("bill/1", "one")
        self.assertIn("step plain: the function gets its result as a dict; pass returns=Invoice", logs.output[0])
        self.assertIn("must be a dict with the fields of Invoice, not this int", outcome.reason)


class Operations(unittest.TestCase):
    @in_store
    async def test_a_cancelled_flow_is_undone(self, kv: AsyncClient) -> None:
        client, undone = Flows(kv, prefix="cancel"), []

        async def trip(flow: Flow, _: None) -> None:
            await flow.step("seat", nothing, undo=lambda once, _: nothing(undone.append(flow.id)))
            if flow.id == "stuck":
                raise flows.NeedsOperator("the bank has closed")
            if flow.id != "done":
                await flow.wait_for("permit", "never")

        async with serve(client, {"trip/1": trip}):
            with self.assertLogs("kv_client"):
                await client.run("trip/1", "stuck")
            await client.run("trip/1", "done")
            for id in "waits", "unserved":
                await client.start("trip/1", id)
                await asleep(client, id)
            for id in "waits", "stuck":
                await client.cancel(id, "no car")
                self.assertEqual(await client.outcome(id), Stuck(None, "no car"))
                await client.cancel(id, "again")
            for id, said in ("done", "it has ended"), ("missing", "there is no flow with this id"):
                with self.assertRaisesRegex(FlowError, f"flow {id} was not cancelled: {said}"):
                    await client.cancel(id)
        # Its seat must be undone, so it waits for a worker.
        await client.cancel("unserved")
        self.assertEqual((await client.status("unserved")).state, "waiting")
        async with serve(client, {"trip/1": trip}):
            self.assertIsInstance(await client.outcome("unserved"), Stuck)
        self.assertEqual(undone, ["waits", "stuck", "unserved"])

    @in_store
    async def test_a_flow_that_no_worker_knows_ends_when_it_is_cancelled(self, kv: AsyncClient) -> None:
        client = Flows(kv)
        await client.start("tpyo/1", "typo")
        await client.cancel("typo", "wrong kind")
        shown = await command("show", "typo")
        self.assertEqual((shown["state"], shown["reason"]), ("abandoned", "wrong kind"))
        left = [entry.key async for entry in await kv.list("flows/") if b"typo" in entry.key]
        self.assertEqual(left, [b"flows/ended/typo"])

    @in_store
    async def test_a_flow_that_waits_for_other_code_stays_cancelled(self, kv: AsyncClient) -> None:
        client, claim = Flows(kv, prefix="gone"), store.Store.claim
        async with serve(client, {"code/1": permit}):
            await client.start("code/1", "a", "no permit")
            await asleep(client, "a")
        await kv.delete("gone/claims/a")

        reasons = ["no car"]

        async def cancel_and_claim(records: store.Store, *arguments: Any) -> Any:
            # Only once: the worker tries another claim after the flow is stuck, and a second cancel would resume it.
            if logs.output and reasons:
                await client.cancel("a", reasons.pop())
            return await claim(records, *arguments)

        at_once = mock.patch.object(run, "LOOKS_MAX", 0)
        with at_once, mock.patch.object(store.Store, "claim", cancel_and_claim), self.assertLogs("kv_client") as logs:
            async with serve(client, {"code/1": nothing}):
                self.assertIsInstance(await client.outcome("a"), Stuck)
        self.assertIn(b"no car", (await kv.get("gone/stuck/a")).value)

    @in_store
    async def test_status_and_list_agree_with_the_command(self, kv: AsyncClient) -> None:
        client = Flows(kv)

        async def trip(flow: Flow, _: None) -> int:
            await flow.step("seat", nothing)
            if flow.id == "s-stuck":
                raise flows.NeedsOperator("the bank has closed")
            if flow.id == "s-undone":
                raise Failed("no car")
            if flow.id == "s-sleeps":
                await flow.sleep("nap", 86_400)
            return 7

        async def listed(**filter: Any) -> list[str]:
            return [status.id async for status in await client.list(kind="status/1", **filter)]

        with self.assertLogs("kv_client"):
            async with serve(client, {"status/1": trip}):
                for id in "s-done", "s-stuck", "s-undone":
                    await client.run("status/1", id)
                await client.start("status/1", "s-sleeps")
                await asleep(client, "s-sleeps")
        await client.start("status/1", "s-waiting")
        with mock.patch.object(store, "PAGE_KEYS", 1):
            self.assertEqual(await listed(), ["s-sleeps", "s-waiting", "s-stuck"])
            self.assertEqual(await listed(state="running"), ["s-sleeps"])
            self.assertEqual(await listed(state=["done", "stuck"]), ["s-done", "s-stuck"])
            self.assertEqual(len(await listed(state="all")), 5)
        for id in await listed(state="all"):
            status, shown = await client.status(id), await command("show", id)
            for name in "kind", "state", "sleeps_in", "result", "step", "reason":
                self.assertEqual(getattr(status, name), shown.get(name), (id, name))
            self.assertEqual(round(status.started.timestamp() * 1000), shown["started_ms"])
            steps = [(step["name"], step["state"]) for step in shown["steps"]]
            self.assertEqual([(step.name, step.state) for step in status.steps], steps)
        self.assertIsNone(await client.status("missing"))
