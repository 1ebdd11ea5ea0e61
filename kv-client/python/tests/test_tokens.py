"""Writes that are repeated with their tokens: "not committed" needs proof."""

import asyncio
import unittest
from typing import Any, Callable

from kv_client import AsyncClient, Committed, ConditionFailed, NotCommitted, OutcomeLost, OutcomeUnknown, contract
from kv_client.rpc.errors import MethodError

from .cluster import Cluster
from .fake import Nodes
from .virtual_time import in_virtual_time


def keys(prefix: str, count: int) -> list[str]:
    """They are in descending order."""
    return [f"{prefix}/{number:02}" for number in range(count, 0, -1)]


class Orders(unittest.TestCase):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = Cluster(1)
        cls.addClassCleanup(cls.cluster.close)
        cls.cluster.command("wait", "--ready")

    def setUp(self) -> None:
        self.kv = self.cluster.client()
        self.addCleanup(self.kv.close)
        self.restarted = self.cluster.client()
        self.addCleanup(self.restarted.close)

    def write_as_released(self, operation: Any, token: str) -> Committed:
        """Sends an operation of `kv.write`, as release 0.1.5 does for `txn` and `cas`."""

        async def send() -> Committed:
            async with AsyncClient(self.cluster.endpoints, timeout=20) as old:
                return await old._write(operation, token, None)

        return asyncio.run(send())

    def test_a_transaction_is_recognized_in_another_order(self) -> None:
        for count in 2, 3, 12:
            parts: dict[str, Any] = {
                "when": dict.fromkeys(keys(f"put{count}", count)),
                "put": dict.fromkeys(keys(f"put{count}", count), "v"),
                "delete": dict.fromkeys(keys("gone", count)),
                "increment": {key: by for by, key in enumerate(keys(f"sum{count}", count))},
            }
            token = self.kv.new_token()
            first = self.kv.txn(**parts, token=token)
            turned: dict[str, Any] = {name: dict(reversed(part.items())) for name, part in parts.items()}
            for client in self.kv, self.restarted:
                again = client.txn(**turned, token=token)
                self.assertEqual((again, again.incremented), (first, parts["increment"]))

    def test_a_failed_condition_has_its_number_in_this_call(self) -> None:
        for count in 3, 12:
            when = {**dict.fromkeys(keys("absent", count - 1)), "a": "missing"}
            token = self.kv.new_token()
            for conditions, number in (when, count), (dict(reversed(when.items())), 1):
                with self.assertRaisesRegex(ConditionFailed, f"condition {number} ") as failed:
                    self.kv.txn(when=conditions, put={"k": "v"}, token=token)
                self.assertEqual(failed.exception.number, number)

    def test_a_transaction_of_an_earlier_release_is_recognized_or_lost(self) -> None:
        token = self.kv.new_token()
        first = self.write_as_released(contract.txn({}, {}, keys("few", 4)), token)
        self.assertEqual(self.kv.txn(delete=set(keys("few", 4)), token=token), first)

        token = self.kv.new_token()
        first = self.write_as_released(contract.txn({}, {}, keys("many", 12)), token)
        with self.assertRaises(OutcomeLost) as lost:
            self.kv.txn(delete=sorted(keys("many", 12)), token=token)
        self.assertEqual(lost.exception.reason, "token_used")
        self.assertEqual(self.kv.txn(delete=keys("many", 12), token=token), first)

    def test_an_update_of_the_latest_release_is_recognized_and_not_applied_again(self) -> None:
        repeats: list[tuple[Any, Callable[[str], Committed]]] = [
            (contract.txn({"u": "1"}, {"u": "2"}, ()), lambda it: self.kv.txn(when={"u": "1"}, put={"u": "2"}, token=it)),
            (contract.cas("u", "1", "2"), lambda it: self.kv.cas("u", "1", "2", token=it)),
        ]
        for operation, repeat in repeats:
            self.kv.put("u", "1")
            token = self.kv.new_token()
            first = self.write_as_released(operation, token)
            self.kv.put("u", "1")
            self.assertEqual(repeat(token), first)
            self.assertEqual(self.kv.resolve(token).revision, first.revision)
            self.assertEqual(self.kv.get("u").value, b"1")

    def test_a_transaction_that_differs_in_every_order_is_not_committed(self) -> None:
        token = self.kv.new_token()
        self.kv.txn(delete=keys("one", 3), token=token)
        for client in self.kv, self.restarted:
            with self.assertRaisesRegex(NotCommitted, "a different write"):
                client.txn(delete=keys("other", 3), token=token)


class Refusals(unittest.TestCase):
    def setUp(self) -> None:
        self.nodes = Nodes(self)
        self.kv = AsyncClient()

    def refuse_writes(self, error: Any) -> None:
        def manner(method: str, argument: Any) -> None:
            if method == "write":
                raise MethodError(error)

        self.nodes.manner = manner

    @in_virtual_time
    async def test_another_process_may_have_used_a_new_token(self) -> None:
        for error in "q", {"dn": {"w": "permission denied"}}, "sx":
            self.nodes.manner = lambda method, argument: None
            token = await self.kv.new_token()
            await AsyncClient().put("k", "v", token=token)
            self.refuse_writes(error)
            with self.assertRaises((OutcomeUnknown, OutcomeLost)):
                await self.kv.put("k", "v", token=token)

    @in_virtual_time
    async def test_a_denied_write_is_not_committed_once_it_is_rolled_back(self) -> None:
        self.refuse_writes({"dn": {"w": "permission denied"}})
        self.nodes.resolve = lambda argument: {"s": {"b": {"r": 1}}}
        with self.assertRaisesRegex(NotCommitted, "permission denied"):
            await self.kv.put("k", "v", token=await self.kv.new_token())
        self.assertEqual(self.nodes.count("resolve"), 1)

    @in_virtual_time
    async def test_an_unanswered_write_proves_nothing_about_another_one_with_its_token(self) -> None:
        token = await self.kv.new_token()
        await AsyncClient().put("k", "committed", token=token)
        self.refuse_writes("u")
        with self.assertRaises(OutcomeUnknown):
            await self.kv.put("k", "other", token=token)
        with self.assertRaises(OutcomeLost):
            await self.kv.put("k", "committed", token=token)
