"""Watches through outages, timeouts and cancelled waits."""

from __future__ import annotations

import asyncio
import contextlib
import unittest
from typing import Any

from kv_client import AsyncClient, Unavailable
from kv_client.rpc.errors import MethodError

from .fake import Nodes
from .test_faults import hang, refuse
from .virtual_time import in_virtual_time, now


def put(key: bytes, revision: int) -> Any:
    return {"k": key, "i": {"v": b""}, "r": revision}


class NodesWithHistory(Nodes):
    """Nodes whose every answer has one change."""

    def __init__(self, test: unittest.TestCase) -> None:
        super().__init__(test)
        self.history: list[Any] = []
        self.cluster = 1

    async def changes(self, argument: Any) -> Any:
        if argument["r"]["c"] not in (None, self.cluster):
            raise MethodError("fc")
        news = [change for change in self.history if change["r"] > argument["r"]["r"]][:1]
        return {"c": news, "r": news[0]["r"], "u": self.cluster} if news else await super().changes(argument)


class Watches(unittest.TestCase):
    def setUp(self) -> None:
        self.nodes = NodesWithHistory(self)
        self.kv = AsyncClient("127.0.0.1:1", timeout=5)

    @in_virtual_time
    async def test_a_watch_outlasts_each_kind_of_outage_and_logs_it_once(self) -> None:
        watch = await self.kv.watch()
        for revision, outage in enumerate([refuse("q"), refuse("dr"), refuse({"b": {"w": 900}}), hang("changes")], 1):
            self.nodes.manner = outage
            waiting = asyncio.ensure_future(watch.__anext__())
            with self.assertLogs("kv_client") as logs:
                await asyncio.sleep(120)
            self.assertEqual(len(logs.output), 1)
            self.nodes.manner = hang()
            self.nodes.history.append(put(b"k", revision))
            self.assertEqual((await asyncio.wait_for(waiting, 7)).revision, revision)

    @in_virtual_time
    async def test_an_observer_outlasts_an_outage(self) -> None:
        self.nodes.manner = refuse("q")
        with self.assertLogs("kv_client"), self.assertRaisesRegex(TimeoutError, "for 60 s: no quorum"):
            await self.kv.observe("boss", timeout=60).__anext__()

    @in_virtual_time
    async def test_a_denial_and_an_outage_at_the_start_are_errors(self) -> None:
        self.nodes.manner = refuse({"dn": {"w": "permission denied"}})
        with self.assertRaisesRegex(Unavailable, "permission denied"):
            await self.kv.watch(after=0).__anext__()
        self.nodes.manner = refuse("q")
        with self.assertRaisesRegex(Unavailable, "no quorum"):
            await self.kv.watch()

    @in_virtual_time
    async def test_a_watch_does_not_continue_in_another_cluster(self) -> None:
        self.nodes.history = [put(b"k", 1), put(b"k", 2)]
        watch = self.kv.watch(after=0)
        await watch.__anext__()
        self.nodes.cluster = 2
        with self.assertRaises(Unavailable) as raised:
            await watch.__anext__()
        self.assertEqual(raised.exception.reason, "foreign_cluster")

    @in_virtual_time
    async def test_a_timeout_limits_each_wait(self) -> None:
        watch = await self.kv.watch(timeout=3)
        transactions = watch.transactions()
        for iterator in watch, transactions:
            begun = now()
            with self.assertRaises(TimeoutError):
                await iterator.__anext__()
            self.assertAlmostEqual(now() - begun, 3, places=2)
        self.nodes.history.append(put(b"k", 1))
        await asyncio.sleep(10)  # These nodes do not end a long poll early.
        self.assertEqual(await transactions.__anext__(), [(b"k", b"", 1)])

    @in_virtual_time
    async def test_waits_that_are_shorter_than_a_round_trip_get_every_change(self) -> None:
        self.nodes.manner = lambda *_: asyncio.sleep(0.08)
        self.nodes.history = [put(b"k", revision) for revision in (1, 2, 3)]
        watch = self.kv.watch()
        seen = []
        for _ in range(40):
            with contextlib.suppress(asyncio.TimeoutError):
                seen.append((await asyncio.wait_for(watch.__anext__(), 0.01)).revision)
        self.assertEqual(seen, [1, 2, 3])

    @in_virtual_time
    async def test_a_dropped_watch_stops_polling(self) -> None:
        with contextlib.suppress(TimeoutError):
            await self.kv.watch(timeout=1).__anext__()
        await asyncio.sleep(1)
        calls = len(self.nodes.calls)
        await asyncio.sleep(60)
        self.assertEqual(len(self.nodes.calls), calls)
