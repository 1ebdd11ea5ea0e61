"""Leases, and the keys that belong to them."""

import asyncio
import math
import unittest

import kv_client
from kv_client import ConditionFailed, NotCommitted, Revision

from .cluster import Cluster, until


def setUpModule():
    global cluster
    cluster = Cluster(3)
    unittest.addModuleCleanup(cluster.close)
    cluster.command("wait", "--ready")


class Leases(unittest.TestCase):
    def setUp(self):
        self.kv = cluster.client()
        self.addCleanup(self.kv.close)

    def test_a_key_with_a_ttl_expires_and_is_then_false(self):
        self.kv.put("lasting", "", ttl=3600)
        self.kv.put("brief", "1", ttl=1)
        until(lambda: not self.kv.get("brief"))
        self.assertTrue(self.kv.get("lasting"))
        with self.kv.grant(30) as lease, self.assertRaisesRegex(ValueError, "either a lease or a ttl"):
            self.kv.put("both", "1", lease=lease, ttl=5)

    def test_a_cas_sets_keeps_or_removes_the_ttl(self):
        self.kv.cas("room", None, "a", ttl=3600)
        with self.assertRaises(ConditionFailed) as failed:
            self.kv.cas("room", None, "b", ttl=1)
        self.assertIsNone(failed.exception.number)
        self.kv.cas("room", "a", "b")
        self.kv.txn(when={"room": "b"}, put={"room": "b"})
        self.kv.txn(when={"room": "b"}, put={"room": "b"}, increment={"room-visits": 1})
        self.kv.put("room", "c", keep_lease=True)
        self.assertTrue(3000 < self.kv.ttl("room") <= 3600)
        with self.kv.grant(300) as lease:
            self.kv.cas("room", "c", "d", lease=lease)
            self.assertLessEqual(self.kv.ttl("room"), 300)
            self.kv.cas("room", "d", "e", keep_lease=False)
        self.assertEqual(self.kv.ttl("room"), math.inf)
        with self.assertRaisesRegex(ValueError, "keep_lease cannot"):
            self.kv.put("room", "f", ttl=5, keep_lease=True)
        self.kv.expire("room", 3600)
        self.kv.txn(when={"room": "e"}, put={"room": "f"}, keep_lease=False)
        self.assertEqual(self.kv.ttl("room"), math.inf)

    def test_a_cas_of_the_largest_values_keeps_the_ttl(self):
        key, old, new = "k" * 4096, b"o" * (2 << 20), b"n" * (2 << 20)
        self.kv.put(key, old, timeout=30)
        self.kv.cas(key, old, new, timeout=30)
        self.kv.expire(key, 3600, timeout=30)
        self.kv.cas(key, new, old, timeout=30)
        self.assertEqual(self.kv.get(key, timeout=30).value, old)
        self.assertLessEqual(self.kv.ttl(key), 3600)
        self.kv.delete(key)

    def test_a_ttl_is_changed_without_the_value_and_for_one_key(self):
        key, value = b"shared/\xff\0", b"\0\xfe\n"
        with self.kv.grant(300) as lease:
            self.kv.txn(put={key: value, b"shared/other": b""}, lease=lease)
            self.assertTrue(self.kv.expire(key, 3600))
            self.assertGreater(self.kv.ttl(key), 3000)
            self.assertLessEqual(self.kv.ttl("shared/other"), 300)
        self.assertTrue(self.kv.persist(key))
        self.assertIsNone(self.kv.persist(key))
        self.assertEqual((self.kv.get(key).value, self.kv.ttl(key)), (value, math.inf))
        self.assertEqual((self.kv.ttl("missing"), self.kv.expire("missing", 5)), (None, None))

    def test_an_expiry_is_told_from_a_delete(self):
        changes = self.kv.watch("gone")
        self.kv.put("gone", "", ttl=3600)
        self.kv.delete("gone")
        self.kv.put("gone", "", ttl=1)
        self.assertEqual([self.kv.has_expired(next(changes)) for _ in range(4)], [False, False, False, True])

    def test_a_prefix_is_deleted_at_once(self):
        self.kv.txn(put={"tree/1": "", "tree/2": "", "tree0": ""})
        self.assertTrue(self.kv.delete_prefix("tree/").existed)
        self.assertFalse(self.kv.delete_prefix("tree/").existed)
        self.assertEqual([entry.key for entry in self.kv.list("tree")], [b"tree0"])
        with self.assertRaisesRegex(ValueError, "prefix is empty"):
            self.kv.delete_prefix("")

    def test_keys_end_with_their_lease(self):
        with self.kv.grant(30) as lease:
            self.assertFalse(self.kv.put("a", "1", lease=lease).existed)
            self.assertTrue(self.kv.put("a", "2", lease=lease).existed)
            self.assertTrue(self.kv.txn(when={"a": "2"}, put={"b": "1", "a": "3"}, lease=lease).existed)
            self.kv.put("c", "1")
            self.assertTrue(20 < lease.left <= 30 and not lease.is_lost, lease.left)
        self.assertTrue(lease.is_lost)
        self.assertEqual([self.kv.get(key).value for key in "abc"], [None, None, b"1"])
        with self.assertRaisesRegex(NotCommitted, "there is no lease"):
            self.kv.put("a", "4", lease=lease)

    def test_a_lease_is_renewed_until_it_has_ended(self):
        lease = self.kv.grant(15)
        lowest = []

        def is_renewed():
            lowest[:] = [min(lease.left, *lowest, 15)]
            return lease.left > lowest[0]

        until(is_renewed)
        self.assertFalse(lease.is_lost)
        # Another holder, who ends it.
        self.kv.keep(lease.id).revoke()
        lease.lost()
        self.assertEqual(lease.left, 0)
        self.assertIsNone(self.kv.keep(lease.id))

    def test_a_lease_without_a_holder_ends_by_time(self):
        with cluster.client() as other:
            other.put("left", "1", lease=other.grant(6))
        until(lambda: self.kv.get("left").value, None)

    def test_the_conditions_are_those_of_other_transactions(self):
        put = self.kv.put("k", "1")
        with self.kv.grant(30) as lease:
            for condition in (None, "2", Revision(0), Revision(put.revision - 1)):
                with self.subTest(condition), self.assertRaises(ConditionFailed) as failed:
                    self.kv.txn(when={"other": None, "k": condition}, put={"k": "2"}, lease=lease)
                self.assertEqual((failed.exception.number, failed.exception.mod_revision), (2, put.revision))
            with self.assertRaises(ConditionFailed):
                self.kv.txn(when={"no": Revision(0)}, put={"k": "2"}, lease=lease)
            self.kv.txn(when={"k": put.revision}, put={"k": "2"}, lease=lease)
        self.assertIsNone(self.kv.get("k").value)

    def test_asyncio(self):
        async def use():
            async with kv_client.AsyncClient(cluster.endpoints, timeout=20) as kv, await kv.grant(30) as lease:
                await kv.put("async", "1", lease=lease)
                found = await kv.get("async")
            return found.value

        self.assertEqual(asyncio.run(use()), b"1")
        self.assertIsNone(self.kv.get("async").value)

    def test_bad_input_is_one_sentence(self):
        table = [
            (lambda: self.kv.grant(0.5), ValueError, "ttl must be 1 second to 400 days"),
            (lambda: self.kv.grant("5"), TypeError, "ttl must be a number of seconds, not str"),
            (lambda: self.kv.keep("5"), TypeError, "lease must be the id of a lease, an int, not str"),
            (lambda: self.kv.put("a", "1", lease=0), TypeError, "lease must be what `grant` returned, not int"),
        ]
        for call, kind, said in table:
            with self.subTest(said), self.assertRaisesRegex(kind, said):
                call()
