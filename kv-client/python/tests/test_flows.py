"""Flows: what their functions do, and workers that are killed with -9."""

import asyncio
import signal
import subprocess
import sys
import threading
import unittest
from unittest import mock

from kv_client import AsyncClient, flows
from kv_client.asynchronous import BACKGROUND_MAX
from kv_client.flows import worker as worker_module
from kv_client.flows import Done, Failed, Flows, Stuck, Undone, losses, suspects
from kv_client.flows.records import Losses, unpack
from kv_client.flows.store import Store
from kv_client.transaction import Transaction, put

from .cluster import Cluster

PATIENCE = 120  # seconds for what takes a few


def setUpModule():
    global cluster
    cluster = Cluster(3)
    unittest.addModuleCleanup(cluster.close)
    cluster.command("wait", "--ready")


def in_store(test):
    """Gives a coroutine a client, and a limited time."""

    def run(self):
        async def with_client():
            async with AsyncClient(cluster.endpoints, timeout=20) as kv:
                await asyncio.wait_for(test(self, kv), PATIENCE)

        asyncio.run(with_client())

    return run


class Functions(unittest.TestCase):
    def test_a_commit_that_outlives_the_program_ends_quietly(self):
        reports = []

        async def run():
            asyncio.get_running_loop().set_exception_handler(lambda _, report: reports.append(report))
            kv = AsyncClient(cluster.endpoints, timeout=20)
            await kv.put("outlived", "1")
            with cluster.standing_still():
                commit = Store(kv, "flows/", 60).commit(Transaction(then=[put(b"outlived", b"2")]))
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(commit, 0.5)
                await kv.close()

        asyncio.run(run())
        self.assertEqual(reports, [])

    @in_store
    async def test_steps_are_undone_in_reverse_order(self, kv):
        said = []

        async def say(once, *words):
            said.append((*words, once.step))
            return words

        async def trip(flow, to):
            seat = await flow.step("seat", lambda once: say(once, "seat", to), undo=say)
            room = await flow.step("room", lambda once: say(once, "room", 1.5, b"\0"), undo=say)
            self.assertEqual((seat, room), (["seat", to], ["room", 1.5, b"\0"]))
            if to == "moon":
                raise Failed({"why": "too far"})

        async with Flows(kv).serve({"trip/1": trip}):
            self.assertEqual(await Flows(kv).run("trip/1", "near", "sea"), Done(None))
            del said[:]
            self.assertEqual(await Flows(kv).run("trip/1", "far", "moon"), Undone({"why": "too far"}))
            self.assertEqual(said[:2], [("seat", "moon", 0), ("room", 1.5, b"\0", 2)])
            self.assertEqual(said[2:], [(["room", 1.5, b"\0"], 3), (["seat", "moon"], 1)])
            # The outcome is kept, and belongs to the first input.
            self.assertEqual(await Flows(kv).run("trip/1", "far", "moon"), Undone({"why": "too far"}))
            with self.assertRaisesRegex(flows.FlowError, "with another input"):
                await Flows(kv).run("trip/1", "far", "sea")
            self.assertEqual(len(said), 4)

    @in_store
    async def test_a_step_is_attempted_until_its_outcome_is_definite(self, kv):
        tokens = []

        async def call(once):
            tokens.append(str(once))
            if len(tokens) == 1:
                raise ConnectionError("no answer")
            if len(tokens) == 2:
                raise Failed("sold out")

        async def trip(flow, _):
            try:
                await flow.step("seat", call)
            except Failed as failed:
                return failed.error

        async with Flows(kv).serve({"try/1": trip}):
            with self.assertLogs("kv_client") as logs:
                self.assertEqual(await Flows(kv).run("try/1", "try"), Done("sold out"))
        self.assertIn("flow try, step seat, attempt 1: ConnectionError('no answer')", str(logs.output))
        self.assertEqual(tokens, [tokens[0]] * 2)

    @in_store
    async def test_a_value_is_computed_once(self, kv):
        computed = []

        async def fetch():
            computed.append("fetched")
            return 2

        async def order(flow, _):
            numbers = [await flow.value("one", lambda: computed.append("one") or 1), await flow.value("two", fetch)]
            await flow.step("three", nothing, undo=lambda once, _: nothing(numbers))
            raise Failed(numbers)

        async with Flows(kv).serve({"value/1": order}):
            self.assertEqual(await Flows(kv).run("value/1", "value"), Undone([1, 2]))
        self.assertEqual(computed, ["one", "fetched"])

    @in_store
    async def test_a_flow_without_a_definite_end_is_stuck(self, kv):
        async def needs_operator(once):
            raise flows.NeedsOperator("the bank has closed")

        async def together(flow, _):
            await asyncio.gather(flow.step("a", nothing), flow.step("b", nothing))

        async def impatient(flow, _):
            await asyncio.wait_for(flow.step("a", lambda once: asyncio.sleep(PATIENCE)), 0.01)

        async def no_undo(flow, _):
            async def refuse(once, result):
                raise Failed("no refunds")

            await flow.step("a", nothing, undo=refuse)
            raise Failed

        table = {
            "operator": (lambda flow, _: flow.step("a", needs_operator), "a", "the bank has closed"),
            "together": (together, "b", "it begins while the step `a` runs"),
            "impatient": (impatient, "a", "the function no longer waits for it"),
            "slow": (lambda flow, _: flow.step("a", never, patience=0.01), "a", "the last attempt did not end"),
            "no_undo": (no_undo, "a", "it cannot be undone: no refunds"),
            "no_await": (lambda flow, _: flow.step("a", lambda once: 7), "a", "returned int, which cannot be awaited"),
            "bug": (lambda flow, input: flow.step(input["name"], nothing), None, "the function raised TypeError"),
            "result": (lambda flow, _: flow.step("a", lambda once: nothing(returns={1})), "a", "cannot be saved"),
            "name": (lambda flow, _: flow.step("a/b", nothing), "a/b", "has the character '/'"),
        }
        with self.assertLogs("kv_client"):
            async with Flows(kv).serve({kind: function for kind, (function, *_) in table.items()}):
                running = {kind: asyncio.ensure_future(Flows(kv).run(kind, f"stuck {kind}")) for kind in table}
                for kind, (_, step, reason) in table.items():
                    with self.subTest(kind):
                        stuck = await running[kind]
                        self.assertEqual((type(stuck), stuck.step), (Stuck, step))
                        self.assertIn(reason, stuck.reason)

    @in_store
    async def test_a_flow_sleeps_without_a_worker(self, kv):
        calls = []

        async def call(once):
            calls.append(once.step)

        async def nap(flow, _):
            await flow.step("before", call)
            await flow.sleep("nap", 6)
            await flow.step("after", call)

        async with Flows(kv).serve({"nap/1": nap}):
            claims = await kv.watch("flows/claims/nap")
            await Flows(kv).start("nap/1", "nap")
            while (await claims.__anext__()).value != b"nap":
                pass  # The worker still runs it.
        async with Flows(kv).serve({"nap/1": nap}):
            self.assertEqual(await Flows(kv).outcome("nap"), Done(None))
        self.assertEqual(calls, [0, 4])

    @in_store
    async def test_old_and_new_code_run_side_by_side(self, kv):
        called, begun = [], asyncio.Event()

        async def call(once):
            called.append(once.step)

        async def last(once):
            begun.set()
            await never(once)

        async def old(flow, _):
            await flow.step("seat", call)
            await flow.step("room", last)

        async def renamed(flow, _):
            await flow.step("place", call)

        async def changed(flow, _):
            if flow.has_change("check"):
                await flow.step("check", call)
            await flow.step("seat", call)
            await flow.step("room", call)
            if flow.has_change("car"):
                await flow.step("car", call)

        async with Flows(kv).serve({"code/1": old}):
            await Flows(kv).start("code/1", "code")
            await begun.wait()
        with self.assertLogs("kv_client") as logs:
            async with Flows(kv).serve({"code/1": renamed}):
                while not (await kv.get("flows/waiting/code")).value:
                    await asyncio.sleep(0.02)
                async with Flows(kv).serve({"code/1": changed}):
                    self.assertEqual(await Flows(kv).outcome("code"), Done(None))
        self.assertIn("`place` comes first, without `has_change`", str(logs.output))
        self.assertEqual(called, [0, 2, 4])

    @in_store
    async def test_an_effect_in_the_store_happens_once(self, kv):
        receipts = flows.Receipts(kv, "shop")

        async def take():
            found = await kv.get("stock")
            left = int(found.value) - 1
            if left < 0:
                raise Failed("sold out")
            return flows.Effect(left, when={"stock": found.mod_revision}, put={"stock": str(left)})

        def buy(number):
            return receipts.attempt(flows.Once(1, number), take)

        await kv.put("stock", "2")
        self.assertEqual(await asyncio.gather(*(buy(1) for _ in range(8))), [1] * 8)
        self.assertEqual([await buy(2), await buy(1), await buy(2)], [0, 1, 0])
        for stock in "05":
            await kv.put("stock", stock)
            with self.assertRaisesRegex(Failed, "sold out"):
                await buy(3)
        self.assertEqual((await kv.get("stock")).value, b"5")

        async def note():
            numbers.append(len(numbers))
            return flows.Effect(numbers[-1], put={f"notes/{numbers[-1]}": ""})

        numbers = []
        answers = await asyncio.gather(*(receipts.attempt(flows.Once(1, 4), note) for _ in range(8)))
        notes = [entry.key.decode() async for entry in await kv.list("notes/")]
        self.assertEqual((answers, notes), ([answers[0]] * 8, [f"notes/{answers[0]}"]))

    @in_store
    async def test_bad_input_is_one_sentence(self, kv):
        await Flows(kv).start("one/1", "taken", 1)
        await Flows(kv).start("one/1", "taken", 1)
        table = [
            ("one/1", "taken", 2, flows.FlowError, "flow taken exists already, with another input"),
            ("two/1", "taken", 1, flows.FlowError, "flow taken exists already, with the kind one/1"),
            ("one/1", "a/b", 1, ValueError, "the name 'a/b' has the character '/'"),
            ("one/1", "", 1, ValueError, "a name has 1 to 200 bytes, not 0"),
            ("", "a", 1, ValueError, "the name of a kind has 1 to 200 bytes, not 0"),
            ("one/1", "a", {1}, TypeError, "a set is not None, bool, int, float, str, bytes, a list or a dict"),
            ("one/1", "a", bytes(1 << 18), ValueError, "262149 bytes are more than the limit of 262144"),
        ]
        for kind, id, input, error, said in table:
            with self.subTest(said), self.assertRaisesRegex(error, said):
                await Flows(kv).start(kind, id, input)
        with self.assertRaisesRegex(ValueError, "ttl must be 1 second to 400 days"):
            await Flows(kv).serve({}, ttl=0).__aenter__()


class Worker(unittest.TestCase):
    def test_a_flow_that_is_changed_twice_at_once_is_taken_again(self):
        async def change_twice():
            store = mock.MagicMock(claim=mock.AsyncMock(return_value=None))
            worker = worker_module.Worker(store, {"trip/1": nothing}, 30, 30)
            worker._lease = 1
            for _ in range(2):
                worker._take_or_call("order", "trip/1")
            while worker._running:
                await asyncio.sleep(0)
            self.assertEqual(store.claim.await_args_list, [mock.call("order", 1)] * 2)

        asyncio.run(asyncio.wait_for(change_twice(), PATIENCE))


class Isolation(unittest.TestCase):
    """A flow that may have ended earlier workers runs alone for a moment."""

    @in_store
    async def test_paused_flows_hold_up_no_request(self, kv):
        store, worker = Store(kv, "paused", 60), suspects.Suspects()

        async def busy(request):
            while True:
                await request()

        async def pause_and_ask(requests):
            paused = [asyncio.ensure_future(worker.guard("busy", lambda it=it: busy(it))) for it in requests]
            await asyncio.sleep(0)  # Each has begun its first request.
            await worker.isolate("suspect")
            self.assertIsNone(await store.claim("suspect", 1))
            self.assertTrue(worker.runs_alone("suspect"))
            worker.release("suspect")
            for task in paused:
                task.cancel()
            await asyncio.wait(paused)

        with mock.patch.multiple(suspects, REST=0, ALONE_TIME_MAX=PATIENCE), mock.patch("kv_client.asynchronous.log"):
            await pause_and_ask([lambda: kv.put("paused/key", "")])  # It opens the session.
            await pause_and_ask([lambda: store.item(b"paused/key")] * BACKGROUND_MAX)
            await pause_and_ask([lambda: store.claim("other", 1)] * BACKGROUND_MAX)

    @in_store
    async def test_the_others_continue_if_the_claim_of_a_suspect_is_late(self, kv):
        store, worker = Store(kv, "late", 60), suspects.Suspects()
        await Flows(kv, prefix="late").start("trip/1", "suspect")
        claim = store.claim

        async def late_claim(*arguments):
            await asyncio.ensure_future(worker.guard("other", nothing))
            return await claim(*arguments)

        earlier = {"lease": 0, "progress": 0, "count": 1, "is_alone": False, "alone": []}
        async with await kv.grant(PATIENCE) as lease:
            with mock.patch.object(suspects, "ALONE_TIME_MAX", 0.05), mock.patch.object(store, "claim", late_claim):
                with mock.patch.object(losses, "_losses", return_value=earlier), self.assertLogs("kv_client") as logs:
                    self.assertTrue(await losses.take_over(store, worker, "suspect", lease.id, 30, asyncio.Semaphore()))
        self.assertIn("flow suspect no longer runs alone", str(logs.output))
        self.assertFalse(unpack(Losses, (await store.item(store.keys.losses("suspect"))).value)["is_alone"])

    @in_store
    async def test_a_worker_that_loses_its_lease_says_so(self, kv):
        store = Store(kv, "lost", 60)

        async def next_worker(*known):
            while True:
                for item in await store.items(store.keys.group("workers")):
                    if item.lease not in known:
                        return item.lease

        with self.assertLogs("kv_client") as logs:
            async with Flows(kv, prefix="lost").serve({}, ttl=3):
                lease = await next_worker()
                await kv._revoke(lease)
                await next_worker(lease)
        self.assertIn(f"this worker has lost its lease {lease:x}", str(logs.output))


async def command(*arguments):
    """What `kv-client flow` prints, while the workers of this process go on."""
    return await asyncio.to_thread(cluster.command, "flow", *arguments)


class Operators(unittest.TestCase):
    @in_store
    async def test_another_program_starts_a_flow_and_reads_its_result(self, kv):
        async def trip(flow, order):
            return [order, await flow.value("half", lambda: 0.5)]

        async with Flows(kv).serve({"json/1": trip}):
            self.assertEqual(await command("start", "json/1", "json", '{"to": "Rome"}'), told("json", "waiting"))
            ended = await command("result", "json", "--wait", f"{PATIENCE}s")
            self.assertEqual((ended["state"], ended["result"]), ("done", [{"to": "Rome"}, 0.5]))
        self.assertEqual(await command("start", "json/1", "json", '{"to": "Rome"}'), told("json", "exists"))
        await Flows(kv).start("json/1", "json", {"to": "Rome"})  # with the same fingerprint

    @in_store
    async def test_a_flow_that_was_stuck_is_retried_and_settled(self, kv):
        bugs, calls = ["bug"], []

        async def call(once):
            calls.append(str(once))
            raise ConnectionError("no answer")

        async def trip(flow, _):
            seat = await flow.step("seat", lambda once: nothing(returns=7))
            if bugs:
                raise KeyError(bugs.pop())
            return [seat, await flow.step("room", call)]

        with self.assertLogs("kv_client"):
            async with Flows(kv).serve({"retry/1": trip}):
                self.assertEqual(
                    await Flows(kv).run("retry/1", "retry"), Stuck(None, "the function raised KeyError('bug')")
                )
                self.assertEqual(await command("retry", "retry"), told("retry", "waiting"))
                while not (shown := await command("show", "retry")).get("reason"):
                    pass  # The worker reports the fourth attempt.
                self.assertEqual((shown["state"], shown["step"]), ("running", "room"))
                self.assertEqual([step["state"] for step in shown["steps"]], ["done", "running"])
                self.assertEqual(shown["reason"], "ConnectionError('no answer')")
                self.assertEqual(calls[0].partition("-")[0], shown["trace"])
                settled = await command("settle", "retry", "room", "--took-effect", "8")
                self.assertEqual(settled, told("retry", "waiting"))
                self.assertEqual(await Flows(kv).outcome("retry"), Done([7, 8]))

    @in_store
    async def test_a_cancelled_flow_is_undone(self, kv):
        undone = []

        async def undo(once, result):
            undone.append(result)

        async def trip(flow, _):
            await flow.step("seat", lambda once: nothing(returns=7), undo=undo)
            await flow.sleep("nap", 86_400)

        async with Flows(kv).serve({"cancel/1": trip}):
            for id in "cancelled", "abandoned":
                await Flows(kv).start("cancel/1", id)
                while (await command("show", id)).get("sleeps_in") != "nap":
                    pass
            self.assertEqual(await command("cancel", "cancelled", "--reason", "no car"), told("cancelled", "undoing"))
            self.assertEqual(await Flows(kv).outcome("cancelled"), Stuck(None, "no car"))
            self.assertEqual(await command("abandon", "abandoned"), told("abandoned", "abandoned"))
            self.assertEqual(await Flows(kv).outcome("abandoned"), Stuck(None, "an operator ended the flow"))
        self.assertEqual(undone, [7])
        self.assertEqual([entry.key async for entry in await kv.list("flows/timers/abandoned")], [])


def told(id, state):
    return {"id": id, "state": state}


async def nothing(*_, returns=None):
    return returns


async def never(once):
    await asyncio.get_running_loop().create_future()


class Workers:
    """Worker processes. One that has died is replaced."""

    def __init__(self, count):
        self.deaths, self.is_over = 0, threading.Event()
        self.processes = [self.start() for _ in range(count)]
        self.watch = threading.Thread(target=self.replace)
        self.watch.start()

    def start(self):
        return subprocess.Popen([sys.executable, "-m", "tests.flow_worker", cluster.endpoints])

    def replace(self):
        while not self.is_over.wait(0.02):
            for at, process in enumerate(self.processes):
                if process.poll() is not None:
                    assert process.returncode == -signal.SIGKILL, process.returncode
                    self.deaths += 1
                    self.processes[at] = self.start()

    def close(self):
        self.is_over.set()
        self.watch.join()
        for process in self.processes:
            process.kill()
            process.wait()


class Crashes(unittest.TestCase):
    def workers(self, count):
        workers = Workers(count)
        self.addCleanup(workers.close)
        return workers

    async def counts(self, kv, id):
        """How often each step of a flow took effect."""
        return {entry.key.decode().partition("/")[2]: int(entry.value) async for entry in await kv.list(f"{id}/")}

    @in_store
    async def test_each_step_happens_once_while_workers_are_killed(self, kv):
        points = ["start", "before done/seat", "after done/seat", "between done/seat", "after done/room"]
        points += ["between undone/room", "before undone/no room", "after undone/no room", "after undone/no seat"]
        await kv.txn(put={f"signal/{point}": str(int(signal.SIGKILL)) for point in points})
        workers = self.workers(2)
        done, undone = (Flows(kv).run("trip/1", id, id == "undone") for id in ("done", "undone"))
        self.assertEqual(await asyncio.gather(done, undone), [Done("done"), Undone("no car")])
        self.assertEqual(await self.counts(kv, "done"), {"seat": 1, "room": 1})
        self.assertEqual(await self.counts(kv, "undone"), {"seat": 1, "room": 1, "no seat": 1, "no room": 1})
        self.assertEqual([entry.key async for entry in await kv.list("signal/")], [])
        self.assertGreaterEqual(workers.deaths, 5)  # One death may be that of both flows.

    @in_store
    async def test_a_flow_that_ends_worker_after_worker_is_stuck(self, kv):
        self.workers(2)
        stuck, done = await asyncio.gather(
            Flows(kv).run("deadly/1", "deadly"), Flows(kv).run("trip/1", "beside", False)
        )
        self.assertEqual(stuck.step, "die")
        self.assertIn("3 workers ended while they ran only this flow", stuck.reason)
        self.assertEqual((done, await self.counts(kv, "beside")), (Done("beside"), {"seat": 1, "room": 1}))

    @in_store
    async def test_a_worker_that_was_suspended_changes_nothing_more(self, kv):
        await kv.put("signal/after suspended/seat", str(int(signal.SIGSTOP)))
        (suspended,) = self.workers(1).processes
        running = asyncio.ensure_future(Flows(kv).run("trip/1", "suspended", False))
        while (await kv.get("signal/after suspended/seat")).value:
            await asyncio.sleep(0.02)
        other = self.workers(1)
        self.assertEqual(await running, Done("suspended"))
        other.close()
        suspended.send_signal(signal.SIGCONT)
        # It runs flows again, and has left nothing of the old one behind.
        self.assertEqual(await Flows(kv).run("trip/1", "next", False), Done("next"))
        self.assertEqual(await self.counts(kv, "suspended"), {"seat": 1, "room": 1})
        self.assertEqual([entry.key async for entry in await kv.list("flows/steps/suspended")], [])
