"""Increments, alone and in transactions."""

from __future__ import annotations

import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from kv_client import ConditionFailed, Increment, NotCommitted, OutcomeUnknown

from .cluster import Cluster

cluster: Cluster


def setUpModule() -> None:
    global cluster
    cluster = Cluster(1)
    unittest.addModuleCleanup(cluster.close)
    cluster.command("wait", "--ready")


class Increments(unittest.TestCase):
    def setUp(self) -> None:
        self.kv = cluster.client()
        self.addCleanup(self.kv.close)

    def test_each_caller_gets_its_own_number(self) -> None:
        with ThreadPoolExecutor(8) as pool:
            numbers = sorted(done.value for done in pool.map(self.kv.increment, ["tickets"] * 40))
        self.assertEqual(numbers, list(range(1, 41)))
        done = self.kv.increment("tickets", -50)
        self.assertEqual((done.value, self.kv.get("tickets")[:2]), (-10, (b"-10", done.revision)))

    def test_a_transaction_is_all_or_nothing(self) -> None:
        self.assertEqual(self.kv.txn(increment={"stock": 5}).incremented, {"stock": 5})
        order: Any = {"when": {"order": None}, "put": {"order": "text"}, "increment": {"stock": -1, b"sold": 1}}
        self.assertEqual(self.kv.txn(**order).incremented, {"stock": 4, b"sold": 1})
        self.assertRaises(ConditionFailed, self.kv.txn, **order)
        for refused in {"order": 1}, {"sold": 2**63 - 1}:
            with self.assertRaises(NotCommitted) as raised:
                self.kv.txn(put={"never": ""}, increment={"stock": 1, **refused})
            self.assertEqual(raised.exception.reason, "rejected")
        self.assertEqual([self.kv.get(key).value for key in ("stock", "sold", "never")], [b"4", b"1", None])

    def test_a_token_counts_once(self) -> None:
        token = self.kv.new_token()
        first = self.kv.increment("once", token=token)
        self.kv.increment("once")
        with cluster.standing_still(), self.assertRaises(OutcomeUnknown):
            self.kv.increment("once", token=token, timeout=0.2)
        self.assertEqual(self.kv.increment("once", token=token), first)
        self.assertEqual(self.kv.resolve(token).revision, first.revision)
        self.assertRaisesRegex(NotCommitted, "a different write", self.kv.increment, "once", 2, token=token)
        self.assertEqual(self.kv.get("once").value, b"2")

    def test_bounds_are_conditions(self) -> None:
        self.assertEqual(self.kv.increment("balance", 7, max=7).value, 7)
        self.assertRaisesRegex(ConditionFailed, "outside its bounds", self.kv.increment, "balance", -50, min=0)
        with self.assertRaisesRegex(ConditionFailed, "balance") as raised:
            self.kv.txn(when={"paid": None}, increment={"shop": 8, "balance": Increment(-8, min=0)})
        self.assertEqual(raised.exception.number, 3)
        paid = self.kv.txn(increment={"shop": 7, "balance": Increment(-7, min=0)})
        self.assertEqual(paid.incremented, {"shop": 7, "balance": 0})

    def test_a_counter_expires_and_its_token_does_not_revive_it(self) -> None:
        token = self.kv.new_token()
        first = self.kv.increment("window", max=1, ttl=1, token=token)
        self.assertIsNone(next(self.kv.watch("window", after=first.revision)).value)
        self.assertEqual(self.kv.increment("window", max=1, ttl=1, token=token), first)
        self.assertIsNone(self.kv.get("window").value)

    def test_bad_input_is_one_sentence(self) -> None:
        self.assertRaisesRegex(TypeError, "min must be an int", self.kv.increment, "k", min="0")
        self.assertRaisesRegex(ValueError, "is above max", self.kv.increment, "k", min=1, max=0)
        self.assertRaisesRegex(TypeError, "must be an int, not float", self.kv.increment, "k", 1.5)
        self.assertRaisesRegex(ValueError, "must be from", self.kv.increment, "k", 2**63)
        self.assertRaisesRegex(TypeError, "must be a dict", self.kv.txn, increment=["k"])
        self.assertRaisesRegex(ValueError, "limit of 16", self.kv.txn, increment={str(n): 1 for n in range(17)})
