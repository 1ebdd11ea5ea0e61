"""Locks, elections and the history, also together with `kv-client`."""

from __future__ import annotations

import asyncio
import os
import pickle
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from typing import Any
from unittest import mock

from kv_client import (
    AsyncClient,
    ConditionFailed,
    LockLost,
    NotAcquired,
    NotCommitted,
    Unavailable,
    candidates,
    history,
)

from .cluster import PROGRAMS, Cluster, until

cluster: Cluster


def setUpModule() -> None:
    global cluster
    cluster = Cluster(1)
    unittest.addModuleCleanup(cluster.close)
    cluster.command("wait", "--ready")


class WithClient(unittest.TestCase):
    def setUp(self) -> None:
        self.pool = ThreadPoolExecutor(8)
        self.addCleanup(self.pool.shutdown)
        self.kv = cluster.client()
        self.addCleanup(self.kv.close)  # first, which ends the waits of the pool

    def keys(self, name: str) -> list[bytes]:
        return [entry.key for entry in self.kv.list(f"{name}/")]

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        command = [f"{PROGRAMS}/kv-client", "--endpoints", cluster.endpoints, *arguments]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process


class Locks(WithClient):
    def test_one_client_at_a_time_holds_a_lock(self) -> None:
        def count(_: int) -> None:
            with self.kv.lock("counter") as lock:
                tokens.append(lock.fencing_token)
                self.kv.put("count", str(int(self.kv.get("count").value or 0) + 1))

        tokens: list[int] = []
        list(self.pool.map(count, range(24)))
        self.assertEqual(self.kv.get("count").value, b"24")
        self.assertEqual(tokens, sorted(set(tokens)))
        self.assertEqual(self.keys("counter"), [])

    # The name of the holder is left out if it takes longer than that.
    @mock.patch("kv_client.lock.LEAVE_PATIENCE", 20)
    def test_a_client_that_gives_up_leaves_the_queue(self) -> None:
        with self.kv.lock("busy", wait=0) as lock:
            for wait in (0, 0.001, 0.2):
                with self.subTest(wait), self.assertRaisesRegex(NotAcquired, f"process {os.getpid()} on") as raised:
                    self.kv.lock("busy", wait=wait)
                self.assertEqual(pickle.loads(pickle.dumps(raised.exception)).holder, self.kv.holder("busy"))
                until(lambda: self.keys("busy"), [lock.key])
        self.assertTrue(lock.is_lost)
        self.assertIsNone(self.kv.holder("busy"))
        self.kv.lock("busy", wait=0.000_001).release()

    def test_the_key_of_a_lock_keeps_its_lease(self) -> None:
        with self.kv.lock("kept") as lock:
            self.assertRaisesRegex(NotCommitted, "belongs to a lock", self.kv.persist, lock.key)
            self.assertRaisesRegex(NotCommitted, "belongs to a lock", self.kv.expire, lock.key, 60)

    def test_the_queue_has_several_pages_and_other_keys(self) -> None:
        self.kv.txn(put={"jobs/": "", "jobs/1F": "", "jobs/0x": "", "jobs/a\n": ""})
        with mock.patch.object(candidates, "PAGE_KEYS", 2), self.kv.lock("jobs/a"), self.kv.lock("jobs", wait=0):
            self.assertRaises(NotAcquired, self.kv.lock, "jobs", wait=0)

    def test_a_waiter_does_not_pass_the_holder_when_another_one_leaves(self) -> None:
        async def use() -> None:
            async with AsyncClient(cluster.endpoints, timeout=20) as kv, await kv.lock("queue") as first:
                waiters = []
                for count in (2, 3):
                    waiters.append(asyncio.ensure_future(kv.lock("queue")))
                    await asyncio.to_thread(until, lambda: len(self.keys("queue")), count)
                waiters[0].cancel()
                await asyncio.to_thread(until, lambda: len(self.keys("queue")), 2)
                with self.assertRaises(NotAcquired):
                    await kv.lock("queue", wait=0.2)
                self.assertFalse(waiters[1].done())
                await first.release()
                async with await waiters[1] as last:
                    self.assertEqual((await kv.holder("queue")).key, last.key)

        asyncio.run(asyncio.wait_for(use(), 60))

    def test_the_guard_refuses_a_former_holder(self) -> None:
        with self.assertRaises(LockLost), self.kv.lock("guarded") as lock:
            self.kv.txn(when={**lock.guard, "report": None}, put={"report": "first"})
            self.kv.delete(lock.key)
            self.kv.put(lock.key, "another candidate with the same key", lease=lock.lease)
            self.assertRaises(ConditionFailed, self.kv.txn, when=lock.guard, put={"report": "second"})
        self.assertEqual(self.kv.get("report").value, b"first")

    def test_a_holder_learns_that_its_key_was_deleted(self) -> None:
        lock = self.kv.lock("deleted", ttl=600)
        lead = self.kv.campaign("deposed", "a", ttl=600)
        lead.proclaim("b")
        for held, leave in (lock, lock.release), (lead, lead.resign):
            self.assertFalse(held.is_lost)
            self.kv.delete(held.key)
            self.pool.submit(held.lost).result(20)
            self.assertRaises(LockLost, leave)
            leave()

    @mock.patch("kv_client.lease.AsyncLease._lose_when", lambda _, gone: gone.cancel())
    def test_a_loss_is_an_error_even_before_its_news_has_arrived(self) -> None:
        with self.assertRaisesRegex(LockLost, "the lock 'late/news' was lost"), self.kv.lock("late/news") as lock:
            self.kv.delete(lock.key)
            self.kv.put("late/companion", "", lease=lock.lease)
            self.assertFalse(lock.is_lost)
        self.assertFalse(self.kv.get("late/companion"))

    def test_a_loss_does_not_hide_the_exception_of_the_block(self) -> None:
        with self.assertLogs("kv_client") as logs, self.assertRaises(KeyError), self.kv.lock("hidden") as lock:
            self.kv.delete(lock.key)
            raise KeyError
        self.assertIn("the lock 'hidden' was lost", logs.output[0])

    def test_a_release_inside_the_block_is_no_loss(self) -> None:
        with self.kv.lock("early") as lock:
            lock.release()

    def test_an_asynchronous_block_reports_a_loss_too(self) -> None:
        async def use() -> None:
            async with AsyncClient(cluster.endpoints, timeout=20) as kv:
                with self.assertRaises(LockLost):
                    async with kv.campaign("async/lost", "a") as lead:
                        await kv.delete(lead.key)
                with self.assertLogs("kv_client"), self.assertRaises(KeyError):
                    async with kv.lock("async/lost") as lock:
                        await kv.delete(lock.key)
                        raise KeyError

        asyncio.run(use())

    @mock.patch("kv_client.waiting.waiters.LONG_POLLS_MAX", 0)
    def test_a_holder_without_a_long_poll_learns_it_too(self) -> None:
        with self.assertRaises(LockLost), self.kv.lock("unwatched", ttl=600) as lock:
            self.kv.delete(lock.key)
            self.pool.submit(lock.lost).result(20)

    def test_a_record_that_would_hold_the_lock_is_named(self) -> None:
        self.kv.put("orders/17", "30")
        for wait in 0, 20:
            with self.assertRaisesRegex(NotAcquired, "'orders/17' has no lease"):
                self.kv.lock("orders", wait=wait)
        until(lambda: self.keys("orders"), [b"orders/17"])

    def test_a_waiter_that_loses_its_lease_gets_an_error(self) -> None:
        with self.kv.lock("lost") as lock:
            waiter = self.pool.submit(self.kv.lock, "lost", ttl=15)
            until(lambda: len(self.keys("lost")), 2)
            (key,) = set(self.keys("lost")) - {lock.key}
            self.kv.keep(int(key.rpartition(b"/")[2], 16)).revoke()
            self.assertEqual(waiter.exception(20).reason, "lease_lost")

    def test_a_release_that_fails_does_not_pass_for_the_outcome_of_the_block(self) -> None:
        refused = mock.AsyncMock(side_effect=NotCommitted("no_quorum", "not committed"))
        first, lease, second = self.kv.lock("unreleased"), self.kv.grant(30), self.kv.lock("unreleased too")
        with mock.patch.object(AsyncClient, "_commit", refused), self.assertLogs("kv_client") as logs:
            with first, lease:
                pass
            with self.assertRaises(ConditionFailed), second:
                self.kv.cas(second.key, None, "2")
        self.assertEqual(len(logs.output), 3)

    def test_the_command_takes_turns_with_this_client(self) -> None:
        with self.kv.lock("shared") as lock:
            command = self.start("lock", "shared", "--", "sh", "-c", "echo $KV_LOCK_TOKEN")
            until(lambda: len(self.keys("shared")), 2)
            self.assertIsNone(command.poll())
        self.assertGreater(int(command.stdout.readline()), lock.fencing_token)
        command = self.start("lock", "shared")
        command.stdout.readline()
        self.assertRaisesRegex(NotAcquired, f"process {command.pid} on", self.kv.lock, "shared", wait=0)
        command.terminate()
        self.kv.lock("shared", wait=20).release()

    def test_bad_input_is_one_sentence(self) -> None:
        table: list[tuple[dict[str, Any], type[Exception], str]] = [
            ({"name": ""}, ValueError, "name is empty"),
            ({"name": "n" * 4080}, ValueError, "name has 4080 bytes, more than the limit of 4079"),
            ({"name": "n", "wait": -1}, ValueError, "wait must be 0 seconds or more"),
            ({"name": "n", "wait": False}, TypeError, "wait must be a number of seconds or None, not bool"),
            ({"name": "n", "ttl": 0}, ValueError, "ttl must be 1 second to 400 days"),
            ({"name": "n", "value": 7}, TypeError, "value must be str or bytes, not int"),
        ]
        for arguments, kind, said in table:
            with self.subTest(said), self.assertRaisesRegex(kind, said):
                self.kv.lock(**arguments)


class Elections(WithClient):
    def test_observers_see_each_leader_and_value(self) -> None:
        leaders = self.kv.observe("boss")
        self.assertIsNone(self.kv.leader("boss"))
        first = self.pool.submit(next, leaders)
        with self.kv.campaign("boss", "python") as lead:
            self.assertEqual(first.result(20)[:3], (lead.key, b"python", lead.fencing_token))
            command = self.start("elect", "boss", "rust")
            until(lambda: len(self.keys("boss")), 2)
            lead.proclaim("python 2")
            self.assertEqual(next(leaders)[:3], (lead.key, b"python 2", lead.fencing_token))
            self.kv.txn(when=lead.guard, put={"decree": "1"})
        self.assertEqual(next(leaders).value, b"rust")
        self.assertRaises(ConditionFailed, lead.proclaim, "too late")
        self.assertRaisesRegex(NotAcquired, "rust", self.kv.campaign, "boss", "python", wait=0)
        command.terminate()
        self.kv.campaign("boss", "python", wait=20).resign()
        self.assertIsNone(self.kv.leader("boss"))


class History(WithClient):
    def test_versions_come_newest_first(self) -> None:
        writes = [self.kv.put("story", "1"), self.kv.put("story", ""), self.kv.delete("story")]
        writes += [self.kv.put("story", "4"), self.kv.put("story", "5")]
        wanted = list(zip((write.revision for write in writes), (b"1", b"", None, b"4", b"5")))[::-1]
        with mock.patch.object(history, "PAGE_KEYS", 2):
            self.assertEqual([version[:2] for version in self.kv.history("story")], wanted)
            self.assertEqual([version[:2] for version in self.kv.history("story", limit=3)], wanted[:3])
        newest = next(self.kv.history("story"))
        told = cluster.command("history", "story", "--limit", "1")["time"]
        self.assertEqual(newest.time.isoformat(timespec="milliseconds").replace("+00:00", "Z"), told)
        self.assertLessEqual(newest.time, datetime.now(timezone.utc))
        self.assertEqual(list(self.kv.history("never written")), [])

    def test_keys_are_read_as_they_were(self) -> None:
        then = self.kv.txn(put={f"past/{name}": name for name in "abc"}).revision
        self.kv.txn(put={"past/a": "new", "past/d": "new"}, delete=["past/c"])
        self.assertEqual(self.kv.get("past/a", revision=then), (b"a", then, then, 0))
        self.assertEqual(self.kv.get("past/a", revision=then, stale=True).value, b"a")
        self.assertIsNone(self.kv.get("past/d", revision=then).value)
        with mock.patch("kv_client.pages.PAGE_KEYS", 2):
            listing = self.kv.list("past/", revision=then)
            self.assertEqual(([entry.value for entry in listing], listing.revision), ([b"a", b"b", b"c"], then))
        self.assertRaisesRegex(Unavailable, "does not exist yet", self.kv.get, "past/a", revision=then + 1000)

    def test_bad_input_is_one_sentence(self) -> None:
        self.assertRaisesRegex(ValueError, "limit must be at least 1", self.kv.history, "k", limit=0)
        self.assertRaisesRegex(TypeError, "revision must be a revision", self.kv.get, "k", revision="7")
