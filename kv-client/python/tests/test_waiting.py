"""Many waiters and bursts of requests. Costs are counted in calls and in virtual time, so load does not affect them."""

from __future__ import annotations

import asyncio
import contextlib
import unittest
from dataclasses import dataclass, field
from typing import Any
from unittest import mock

from kv_client import AsyncClient, AsyncLease, NotCommitted, OutcomeUnknown
from kv_client.rpc.errors import MethodError
from kv_client.turns import IN_FLIGHT_MAX, WRITES_MAX, Turns

from .fake import Connection, Nodes
from .test_faults import hang, refuse
from .virtual_time import in_virtual_time, now

COUNT = 300  # watches: more than one request adds to a set


@dataclass
class RangeSet:
    version: int = 0
    ranges: dict[int, Any] = field(default_factory=dict)


class WatchedNodes(Nodes):
    """Nodes with `kv.wait`. Each key is written once, and a range only sees its first key."""

    def __init__(self, test: unittest.TestCase) -> None:
        super().__init__(test)
        self.revision = 0
        self.written: dict[bytes, int] = {}
        self.sets: dict[int, RangeSet] = {}
        self._held: set[asyncio.Event] = set()

    def change(self, key: bytes) -> None:
        self.revision += 1
        self.written[key] = self.revision
        while self._held:
            self._held.pop().set()

    async def _hold(self, wait_ms: int) -> None:
        changed = asyncio.Event()
        self._held.add(changed)
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(changed.wait(), wait_ms / 1000)

    def _changes(self, keys: Any, after: int) -> list[Any]:
        revision = self.written.get(keys["f"], 0)
        return [{"k": keys["f"], "i": {"v": b""}, "r": revision}] if revision > after else []

    async def changes(self, argument: Any) -> Any:
        if not self._changes(argument["k"], argument["r"]["r"]):
            await self._hold(argument["w"])
        return {"c": self._changes(argument["k"], argument["r"]["r"]), "r": self.revision, "u": 1}

    async def wait(self, argument: Any) -> Any:
        known = self.sets.setdefault(argument["s"], RangeSet())
        if known.version != argument["v"]:
            return None

        def ready() -> list[int]:
            return [id for id, it in known.ranges.items() if self._changes(it["k"], it["r"]["r"])]

        if argument["a"] or argument["d"]:
            assert len(argument["a"]) <= 256
            known.version += 1
            known.ranges.update({added["i"]: added for added in argument["a"]})
            for id in argument["d"]:
                del known.ranges[id]
            if not known.ranges:
                del self.sets[argument["s"]]
        elif not ready():
            await self._hold(argument["w"])
        return {"c": ready(), "r": self.revision, "u": 1}

    def renew(self, argument: Any) -> Any:
        return {"t": 30_000}


class Watches(unittest.TestCase):
    def setUp(self) -> None:
        self.nodes = WatchedNodes(self)
        self.kv = AsyncClient("127.0.0.1:1", timeout=5)
        self.keys = [b"%d/" % number for number in range(COUNT)]

    async def begin(self) -> None:
        self.watches = [await self.kv.watch(key, after=0) for key in self.keys]
        self.wait_again()
        await asyncio.sleep(2)

    def wait_again(self) -> None:
        self.tasks = [asyncio.ensure_future(watch.__anext__()) for watch in self.watches]

    def change_all(self) -> None:
        for key in self.keys:
            self.nodes.change(key)

    async def all_are_told(self) -> None:
        changes = await asyncio.wait_for(asyncio.gather(*self.tasks), 1)
        self.assertEqual([change.key for change in changes], self.keys)

    async def all_log_the_outage_in_time(self) -> None:
        with self.assertLogs("kv_client") as logs:
            await asyncio.sleep(8)
        self.assertEqual(len(logs.output), COUNT)
        self.assertFalse(any(task.done() for task in self.tasks))

    async def calls_in(self, seconds: float) -> int:
        before = len(self.nodes.calls)
        await asyncio.sleep(seconds)
        return len(self.nodes.calls) - before

    @in_virtual_time
    async def test_idle_watches_share_a_call(self) -> None:
        await self.begin()
        self.assertEqual(await self.calls_in(10), 16 + 1)
        self.change_all()
        await self.all_are_told()

    @in_virtual_time
    async def test_idle_watches_stay_ahead_of_compaction(self) -> None:
        await self.begin()
        self.nodes.change(b"other")
        await asyncio.sleep(11)
        self.assertEqual({watch.revision for watch in self.watches}, {1})

    @in_virtual_time
    async def test_nothing_is_missed_when_the_node_loses_the_set(self) -> None:
        await self.begin()
        self.nodes.sets.clear()
        self.nodes.change(b"other")
        await asyncio.sleep(0.01)
        self.change_all()
        await self.all_are_told()

    @in_virtual_time
    async def test_cancelled_waiters_miss_nothing(self) -> None:
        await self.begin()
        for task in self.tasks:
            task.cancel()
        self.change_all()
        await asyncio.sleep(1)
        self.assertEqual(self.nodes.sets, {})
        self.assertEqual(await self.calls_in(20), 0)
        self.wait_again()
        await self.all_are_told()

    @in_virtual_time
    async def test_closed_watches_leave_the_set(self) -> None:
        await self.begin()
        for watch in self.watches:
            watch.close()
        ends = await asyncio.wait_for(asyncio.gather(*self.tasks, return_exceptions=True), 0.1)
        self.assertEqual({type(end) for end in ends}, {StopAsyncIteration})
        await asyncio.sleep(0.1)
        self.assertEqual(self.nodes.sets, {})
        self.assertEqual(await self.calls_in(20), 0)

    @in_virtual_time
    async def test_silence_is_logged_soon_and_nothing_is_missed(self) -> None:
        await self.begin()
        self.nodes.manner = hang("changes", "wait")
        with mock.patch.object(Connection, "heard", now()):
            await self.all_log_the_outage_in_time()
        self.nodes.manner = hang()
        self.change_all()
        await asyncio.sleep(6)  # The calls that hang take that long.
        await self.all_are_told()

    @in_virtual_time
    async def test_watches_use_long_polls_until_the_node_has_room_for_a_set(self) -> None:
        full = MethodError({"dn": {"w": "no room"}})
        with mock.patch.object(self.nodes, "wait", side_effect=full):
            await self.begin()
            self.assertEqual(await self.calls_in(10), COUNT)
        await asyncio.sleep(60)
        self.assertEqual(await self.calls_in(10), 16 + 1)
        self.change_all()
        await self.all_are_told()

    @in_virtual_time
    async def test_only_the_watches_beyond_a_full_set_get_long_polls(self) -> None:
        unlimited = self.nodes.wait

        async def limited(argument: Any) -> Any:
            if len(self.nodes.sets.get(argument["s"], RangeSet()).ranges) + len(argument["a"]) <= 256:
                return await unlimited(argument)
            raise MethodError({"dn": {"w": "no room"}})

        with mock.patch.object(self.nodes, "wait", limited):
            await self.begin()
            await asyncio.sleep(10)
            self.assertEqual(await self.calls_in(10), COUNT - 256 + 1)
            self.change_all()
            await self.all_are_told()

    @in_virtual_time
    async def test_timeouts_do_not_add_up_without_a_set(self) -> None:
        self.nodes.wait = mock.Mock(side_effect=MethodError({"dn": {"w": "no room"}}))
        await self.begin()
        self.assertFalse(any(task.done() for task in self.tasks))
        self.nodes.manner = hang("changes")
        with mock.patch.object(Connection, "heard", now()):
            await self.all_log_the_outage_in_time()

    @in_virtual_time
    async def test_a_close_ends_all_waits(self) -> None:
        await self.begin()
        await self.kv.close()
        errors = await asyncio.wait_for(asyncio.gather(*self.tasks, return_exceptions=True), 1)
        self.assertEqual({type(error) for error in errors}, {RuntimeError})


class Bursts(unittest.TestCase):
    def setUp(self) -> None:
        self.nodes = WatchedNodes(self)
        self.kv = AsyncClient("127.0.0.1:1", timeout=5)

    @in_virtual_time
    async def test_a_burst_queues_within_its_timeout_and_a_renewal_passes_it(self) -> None:
        sent_before = await self.kv.new_token()
        await self.kv.put("k", "", token=sent_before)
        self.nodes.manner = hang("write", "get")
        begun = now()
        writes = asyncio.gather(*(self.kv.put("k", "") for _ in range(WRITES_MAX + 5)), return_exceptions=True)
        reads = asyncio.gather(*(self.kv.get("k") for _ in range(IN_FLIGHT_MAX + 5)), return_exceptions=True)
        await asyncio.sleep(0.1)
        self.assertEqual(self.nodes.count("get"), IN_FLIGHT_MAX)
        self.assertEqual(await self.kv._renew(1, 1, timeout=0.1), 30_000)
        with self.assertRaises(OutcomeUnknown):
            await self.kv.put("k", "", token=sent_before, timeout=1)

        self.assertEqual([type(error) for error in await writes], [OutcomeUnknown] * WRITES_MAX + [NotCommitted] * 5)
        self.assertIn("was not sent", str((await reads)[-1]))
        self.assertLess(now() - begun, 5.01)

    @in_virtual_time
    async def test_no_write_outlives_a_close(self) -> None:
        self.nodes.manner = hang("write")
        writes = [asyncio.ensure_future(self.kv.put("k", "")) for _ in range(WRITES_MAX + 1)]
        await asyncio.sleep(0.1)
        await self.kv.close()
        self.assertEqual([type(write.exception()) for write in writes], [OutcomeUnknown] * WRITES_MAX + [RuntimeError])

    @in_virtual_time
    async def test_a_short_lease_is_renewed_ahead_of_long_ones(self) -> None:
        self.nodes.manner = lambda *_: asyncio.sleep(0.1)
        long_ones = asyncio.gather(*(self.kv._renew(1, 1, timeout=10) for _ in range(10 * IN_FLIGHT_MAX)))
        await asyncio.sleep(0.01)
        await self.kv._renew(1, 2, timeout=0.3)
        await long_ones

    @in_virtual_time
    async def test_a_caller_that_is_cancelled_passes_its_turn_on(self) -> None:
        turns = Turns(1)
        await turns.take()
        second = asyncio.ensure_future(turns.take())
        await asyncio.sleep(1)
        turns.give_back()
        second.cancel()
        self.assertTrue(await turns.take(1))
        self.assertFalse(await turns.take(1))

    @in_virtual_time
    async def test_the_timeouts_of_callers_that_queue_for_a_lock_do_not_add_up(self) -> None:
        self.nodes.manner = refuse("q")
        errors = await asyncio.gather(*(self.kv.lock("name", ttl=15) for _ in range(100)), return_exceptions=True)
        self.assertEqual({error.reason for error in errors}, {"no_quorum"})
        self.assertLess(now(), 10 + 2 * 5)

    @in_virtual_time
    async def test_a_holder_learns_of_its_loss_when_the_machine_resumes(self) -> None:
        suspended = 0
        with mock.patch("time.clock_gettime", lambda _: now() + suspended):
            lost = asyncio.ensure_future(AsyncLease(self.kv, 1, 1, ttl_ms=30_000, begun_ms=0).lost())
            await asyncio.sleep(31)
            self.assertEqual((lost.done(), self.nodes.count("renew")), (False, 3))
            suspended = 3_600
            await asyncio.wait_for(lost, 1.1)
