"""More waiters than a client has long polls or candidates, against real nodes."""

from __future__ import annotations

import asyncio
import signal
import unittest

from kv_client import AsyncClient, NotAcquired
from kv_client.local_queue import CANDIDATES_MAX

from .cluster import Cluster

PATIENCE = 120  # seconds for what takes a few
TTL = 600


class Crowds(unittest.TestCase):
    def start(self, nodes: int) -> Cluster:
        cluster = Cluster(nodes)
        self.addCleanup(cluster.close)
        cluster.command("wait", "--ready")
        return cluster

    def test_parked_watches_get_each_change_once_while_every_node_is_killed(self) -> None:
        cluster = self.start(3)
        keys = [f"device/{number}/" for number in range(100)]

        async def use() -> None:
            async with AsyncClient(cluster.endpoints, timeout=PATIENCE) as kv:
                watches = [await kv.watch(key) for key in keys]
                for node in cluster.addresses:
                    changes = [asyncio.ensure_future(watch.__anext__()) for watch in watches]
                    # The last one is told through the set, so the node that is killed may have that set.
                    await kv.put(keys[-1], "")
                    await changes.pop()
                    if node == 1:
                        self.assertFalse(kv._waiters._set.is_refused())
                    cluster.signal(node, signal.SIGKILL)
                    cluster.start(node)
                    written = await kv.txn(put=dict.fromkeys(keys[:-1], ""))
                    told = [(change.key.decode(), change.revision) for change in await asyncio.gather(*changes)]
                    self.assertEqual(told, [(key, written.revision) for key in keys[:-1]])

        asyncio.run(asyncio.wait_for(use(), PATIENCE))

    def test_callers_beyond_the_candidates_wait_in_the_client(self) -> None:
        cluster = self.start(1)
        tokens: list[int] = []

        async def take(kv: AsyncClient) -> None:
            async with await kv.lock("one", ttl=TTL) as lock:
                tokens.append(lock.fencing_token)
                self.assertLessEqual(len([entry async for entry in await kv.list("one/")]), CANDIDATES_MAX)

        async def use() -> None:
            async with AsyncClient(cluster.endpoints, timeout=PATIENCE) as kv:
                async with await kv.lock("one", ttl=TTL):
                    callers = [asyncio.ensure_future(take(kv)) for _ in range(40)]
                    await kv.get("one")  # Meanwhile, they all take their places.
                    with self.assertRaises(NotAcquired):
                        await kv.lock("one", wait=0.01)
                    for caller in callers[10:20]:
                        caller.cancel()
                await asyncio.gather(*callers[:10], *callers[20:])

        asyncio.run(asyncio.wait_for(use(), PATIENCE))
        self.assertEqual((len(tokens), tokens), (30, sorted(set(tokens))))
