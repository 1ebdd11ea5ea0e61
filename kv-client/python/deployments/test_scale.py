"""The benchmark of waiting: one client with its default timeout, against three nodes. It prints what it measures."""

from __future__ import annotations

import asyncio
import time
import unittest

from kv_client import AsyncClient
from tests.cluster import Cluster

IDLE_SHARE_MAX = 0.05  # of a core
SETTLE_TIME = 3  # seconds


async def idle_share(seconds: float) -> float:
    await asyncio.sleep(SETTLE_TIME)
    used = time.process_time()
    await asyncio.sleep(seconds)
    return (time.process_time() - used) / seconds


class Scale(unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        self.cluster = Cluster(3)
        self.addCleanup(self.cluster.close)
        self.cluster.command("wait", "--ready")

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.kv = AsyncClient(self.cluster.endpoints)
        self.addAsyncCleanup(self.kv.close)
        self.bystander = await self.kv.lock("bystander", ttl=3)

    async def asyncTearDown(self) -> None:
        self.assertFalse(self.bystander.is_lost)

    async def test_1500_idle_watches(self) -> None:
        keys = [f"device/{number}/" for number in range(1_500)]
        await asyncio.gather(*(self.kv.put(key, "") for key in keys))
        watches = await asyncio.gather(*map(self.kv.watch, keys))
        changes = asyncio.gather(*(watch.__anext__() for watch in watches))
        share = await idle_share(20)

        begun = time.monotonic()
        await self.kv.delete_prefix("device/")
        self.assertEqual([change.key.decode() for change in await asyncio.wait_for(changes, 60)], keys)
        print(f"{share:.1%} of a core; all woke in {time.monotonic() - begun:.1f} s", end=" ", flush=True)
        self.assertLessEqual(share, IDLE_SHARE_MAX)

    async def test_1000_waiters_for_one_lock(self) -> None:
        async def count() -> None:
            async with await self.kv.lock("one"):
                await self.kv.put("count", str(int((await self.kv.get("count")).value or 0) + 1))

        async with await self.kv.lock("one"):
            waiters = asyncio.gather(*(count() for _ in range(1_000)))
            share = await idle_share(10)
        begun = time.monotonic()
        await asyncio.wait_for(waiters, 300)
        print(f"{share:.1%} of a core; all had it in {time.monotonic() - begun:.1f} s", end=" ", flush=True)
        self.assertEqual((await self.kv.get("count")).value, b"1000")
        self.assertLessEqual(share, IDLE_SHARE_MAX)

    async def test_1000_different_locks(self) -> None:
        locks = await asyncio.gather(*(self.kv.lock(f"many/{number}") for number in range(1_000)))
        print(f"{await idle_share(20):.1%} of a core", end=" ", flush=True)
        self.assertFalse(any(lock.is_lost for lock in locks))
        await self.kv.delete_prefix("many/")
        await asyncio.wait_for(asyncio.gather(*(lock.lost() for lock in locks)), 20)
