"""Transactions with reads, branches and lifetimes, and the lists and watches that must see them whole."""

from __future__ import annotations

import asyncio
import math
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

from kv_client import AsyncClient, Branch, ConditionFailed, Increment, Put, ReadsLost, Unavailable, flows

from .cluster import Cluster, until

cluster: Cluster


def setUpModule() -> None:
    global cluster
    cluster = Cluster(1)
    unittest.addModuleCleanup(cluster.close)
    cluster.command("wait", "--ready")


class WithClient(unittest.TestCase):
    def setUp(self) -> None:
        self.kv = cluster.client()
        self.addCleanup(self.kv.close)


class Transactions(WithClient):
    def test_reads_see_the_state_before_the_changes(self) -> None:
        first = self.kv.txn(put={"r/a": "1", "r/b": "1"}).revision
        done = self.kv.txn(put={"r/a": "2"}, increment={"r/n": 5}, get=["r/none", b"r/a"], get_prefix=["r/"])
        self.assertEqual((done.held, done.existed, done.incremented), (True, True, {"r/n": 5}))
        self.assertEqual((done.found[b"r/a"][:2], done.found["r/none"].value), ((b"1", first), None))
        self.assertEqual(done.listed, {"r/": [(b"r/a", b"1", first), (b"r/b", b"1", first)]})
        self.assertEqual(self.kv.txn(get={"r/a"}).found["r/a"].value, b"2")

    def test_reads_may_be_larger_than_an_answer(self) -> None:
        large = {f"big/{number}": bytes([number]) * 200_000 for number in range(4)}
        self.kv.txn(put=large)
        done = self.kv.txn(get=large, get_prefix=["big/"], delete=large)
        self.assertEqual({key: found.value for key, found in done.found.items()}, large)
        self.assertEqual({entry.key.decode(): entry.value for entry in done.listed["big/"]}, large)

        self.kv.txn(put=large)
        outage = mock.patch("kv_client.pages.Pages.fetch", side_effect=Unavailable("no_quorum", "no quorum answers"))
        with outage, self.assertRaises(ReadsLost) as raised:
            self.kv.txn(get=large, put={"big": "written"})
        self.assertEqual(self.kv.get("big").mod_revision, raised.exception.committed.revision)

    def test_the_other_branch_is_committed_if_a_condition_fails(self) -> None:
        def take(name: str, **more: Any) -> Any:
            otherwise = Branch(get=["seat"], put={"waiting": Put(name, lease=lease)})
            return self.kv.txn(when={"seat": None}, put={"seat": name}, increment={"n": 1}, otherwise=otherwise, **more)

        lease = self.kv.grant(60)
        first = take("ada")
        self.assertEqual((first.held, first.found, self.kv.get("waiting").value), (True, {}, None))
        token = self.kv.new_token()
        for _ in range(2):
            second = take("bob", token=token)
            self.assertEqual((second.held, second.found["seat"].value, second.incremented), (False, b"ada", {}))
        self.assertEqual(self.kv.get("waiting")[:2], (b"bob", second.revision))
        self.assertLessEqual(self.kv.ttl("waiting"), 60)
        self.assertIsNone(self.kv.resolve(token).held)
        self.assertFalse(self.kv.txn(when={"seat": None}, otherwise=Branch()).held)

    def test_a_repeated_call_may_order_the_new_parts_differently(self) -> None:
        token = self.kv.new_token()
        keys = [f"o/{number}" for number in range(20)]
        revisions = set()
        for order in keys, keys[::-1]:
            otherwise = Branch(put=dict.fromkeys(order, ""), get=order)
            revisions.add(self.kv.txn(when={"o": "x"}, get=order, otherwise=otherwise, token=token).revision)
        self.assertEqual(len(revisions), 1)

    def test_each_put_has_its_own_lifetime(self) -> None:
        for key in "l/kept", "l/freed":
            self.kv.put(key, "", ttl=500)
        with self.kv.grant(300) as lease:
            puts = {
                "l/a": Put("", ttl=100),
                "l/b": Put("", ttl=100),
                "l/leased": Put("", lease=lease),
                "l/kept": Put("", keep_lease=True),
                "l/freed": Put("", keep_lease=False),
                "l/plain": "",
            }
            self.kv.txn(when={"l/freed": ""}, put=puts)
            times = [self.kv.ttl(key) for key in puts]
        self.assertEqual([round(time, -2) for time in times], [100, 100, 300, 500, math.inf, math.inf])
        self.assertFalse(self.kv.get("l/leased"))

    def test_keys_that_share_a_ttl_outlive_each_other(self) -> None:
        self.kv.txn(put={"s/a": Put("", ttl=600), "s/b": Put("", ttl=600)})
        self.kv.put("s/alone", "", ttl=600)
        self.kv.txn(delete=["s/a", "s/alone"])
        self.assertGreater(self.kv.ttl("s/b"), 500)

    def test_a_failed_condition_names_its_key(self) -> None:
        self.kv.put("f/there", "1")
        token = self.kv.new_token()
        table = [
            (b"f/there", lambda: self.kv.cas("f/there", None, "")),
            (b"f/gone", lambda: self.kv.cas("f/gone", "1", "")),
            (b"f/gone", lambda: self.kv.txn(when={"f/there": "1", "f/gone": "1"}, delete=["f/x"])),
            (b"f/gone", lambda: self.kv.txn(when={"f/there": "1", "f/gone": "1"}, get=["f/x"], token=token)),
            (b"f/gone", lambda: self.kv.txn(when={"f/gone": "1", "f/there": "1"}, get=["f/x"], token=token)),
            (b"f/n", lambda: self.kv.txn(when={"f/there": "1"}, increment={"f/n": Increment(2, max=1)})),
            (b"f/n", lambda: self.kv.increment("f/n", 2, max=1)),
        ]
        for number, (key, write) in enumerate(table):
            with self.subTest(number):
                with self.assertRaisesRegex(ConditionFailed, key.decode()) as raised:
                    write()
                self.assertEqual(raised.exception.key, key)

    def test_bad_input_is_refused_before_anything_is_sent(self) -> None:
        short, long = {"bad/a": Put("", ttl=5)}, {"bad/b": Put("", ttl=6)}
        table: list[tuple[dict[str, Any], type[Exception], str]] = [
            ({"put": {**short, **long}}, ValueError, "only one ttl"),
            ({"when": {"bad": None}, "otherwise": Branch(put=long)}, ValueError, "otherwise cannot have a ttl"),
            ({"put": {"bad/a": Put("", ttl=5, keep_lease=True)}}, ValueError, "cannot be combined"),
            ({"put": {"bad/a": Put("", lease=7)}}, TypeError, "lease must be"),
            ({"put": short, "otherwise": Branch()}, ValueError, "otherwise needs a condition"),
            ({"when": {"bad": None}, "otherwise": {}}, TypeError, "must be a Branch"),
            ({"get": "bad"}, TypeError, "get must be a list of keys"),
            ({"get": map(str, range(129))}, ValueError, "129 operations"),
        ]
        for arguments, kind, said in table:
            with self.subTest(said), self.assertRaisesRegex(kind, said):
                self.kv.txn(**arguments)
        self.assertEqual(list(self.kv.list("bad")), [])


@mock.patch("kv_client.pages.PAGE_KEYS", 2)
class Lists(WithClient):
    def test_all_pages_have_one_revision(self) -> None:
        for stale in False, True:
            written = self.kv.txn(put={f"account/{number}": "100" for number in range(5)})
            entries = self.kv.list("account/", stale=stale)
            self.kv.txn(put={"account/0": "50", "account/4": "150"}, delete=["account/3"])
            self.assertEqual(([entry.value for entry in entries], entries.revision), ([b"100"] * 5, written.revision))

    def test_a_limit_ends_the_list(self) -> None:
        self.kv.txn(put={f"few/{number}": "" for number in range(5)})
        self.assertEqual([len(list(self.kv.list("few/", limit=limit))) for limit in (1, 2, 3, 9)], [1, 2, 3, 5])
        self.assertRaisesRegex(ValueError, "limit must be at least 1", self.kv.list, limit=0)


class Watches(WithClient):
    def test_a_watch_of_one_key_ignores_longer_ones(self) -> None:
        watch = self.kv.watch(key="one")
        self.kv.txn(put={"one/more": "", "one\0": ""})
        self.kv.put("one", "1")
        self.assertEqual(next(watch)[:2], (b"one", b"1"))
        self.assertRaisesRegex(ValueError, "key cannot be combined", self.kv.watch, "a", key="a")

    def test_another_thread_closes_a_watch(self) -> None:
        with ThreadPoolExecutor(1) as pool, self.kv.watch("closed/") as watch:
            revision = self.kv.put("closed/a", "").revision
            changes = pool.submit(list, watch)
            until(lambda: watch.revision >= revision)
            watch.close()
            self.assertEqual([change.key for change in changes.result(20)], [b"closed/a"])

    def test_a_watch_continues_after_its_timeout(self) -> None:
        watch = self.kv.watch("quiet/", timeout=0.01)
        self.assertRaises(TimeoutError, next, watch)
        revision = self.kv.put("quiet/a", "").revision
        until(lambda: bool(watch._reader.source.waiting))
        self.assertEqual(next(watch).revision, revision)

    def test_transactions_arrive_whole_even_if_they_need_several_answers(self) -> None:
        watch = self.kv.watch("whole/")
        for first in range(0, 4_200, 120):
            self.kv.txn(put={f"whole/{number}": "" for number in range(first, first + 120)})
        self.kv.delete_prefix("whole/")
        last = self.kv.put("whole/last", "")
        transactions = watch.transactions()
        self.assertEqual([len(next(transactions)) for _ in range(37)], [120] * 35 + [4_200, 1])
        self.assertEqual(watch.revision, last.revision)


class WithoutAwait(unittest.TestCase):
    def test_iterators_and_context_managers_need_no_await(self) -> None:
        async def use() -> None:
            async with AsyncClient(cluster.endpoints, timeout=20) as kv:
                async with kv.watch("bare/") as watch, kv.grant(30) as lease, kv.lock("bare-lock"):
                    written = await kv.put("bare/a", "1", lease=lease)
                    self.assertEqual((await watch.__anext__()).revision, written.revision)
                    entries = kv.list("bare/")
                    self.assertEqual([entry.key async for entry in entries], [b"bare/a"])
                    self.assertEqual(entries.revision, written.revision)
                self.assertEqual([change async for change in watch], [])
                self.assertIsNone(await kv.holder("bare-lock"))
                self.assertEqual([version.value async for version in kv.history("bare/a")], [None, b"1"])
                async with kv.campaign("bare-boss", "me"):
                    self.assertEqual((await kv.observe("bare-boss").__anext__()).value, b"me")
                await flows.Flows(kv).start("bare/1", "bare")
                self.assertEqual([status.id async for status in flows.Flows(kv).list()], ["bare"])

                # They are still coroutines.
                await (await asyncio.create_task(kv.lock("bare-lock"))).release()
                self.assertEqual([entry async for entry in await asyncio.create_task(kv.list("bare/"))], [])

        asyncio.run(use())
