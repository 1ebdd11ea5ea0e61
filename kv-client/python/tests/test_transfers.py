"""Large messages on links that are slow or narrow."""

from __future__ import annotations

import asyncio
import math
import unittest

from kv_client.rpc.connection import Address, Connection
from kv_client.rpc.errors import Code, RpcError
from kv_client.rpc.messages import Outgoing
from kv_client.rpc.packets import Checked
from kv_client.rpc.peer import Peer
from kv_client.rpc.wire import OF_RESPONSE, Part, Ping, Resp, write_frame

from .virtual_time import in_virtual_time, now

ADDRESS = ("127.0.0.1", 1)
BODY = bytes(range(256)) * 1000
SLOW = 50_000  # bytes per second


class Link(Peer):
    """One direction of a path."""

    def __init__(self, rate: float) -> None:
        super().__init__()
        self.rate = rate
        self.mtu = math.inf
        self.free_at = 0.0
        self.sizes: list[int] = []
        self.receiver: Connection

    def transmit(self, datagram: bytes, address: Address) -> None:
        if len(datagram) <= self.mtu:
            self.sizes.append(len(datagram))
            self.free_at = max(now(), self.free_at) + len(datagram) / self.rate
            asyncio.get_running_loop().call_at(self.free_at, self.receiver.receive, datagram, address)


class Callee(Connection):
    """Answers method 1 with its request, and method 2 with `BODY`. Like a node, it counts its time from the head."""

    deadline = math.inf

    def is_new(self, part: Part) -> bool:
        return True

    def _on_part(self, part: Part) -> None:
        if part.head:
            self.deadline = now() + part.head[1] / 1e6
        super()._on_part(part)

    def on_request(self, number: int, method: int, flags: int, left_us: int, body: bytes) -> None:
        if method in (1, 2) and now() < self.deadline:
            answer = body if method == 1 else BODY
            self.send_message(Resp(number, 0, 0, answer), Outgoing(number, OF_RESPONSE, (0,), answer))


def connect(rate: float) -> tuple[Connection, Callee, Link, Link]:
    up, down = Link(rate), Link(rate)
    caller = down.receiver = Connection(up, ADDRESS, 1, 2, Checked(), down.params)
    callee = up.receiver = Callee(down, ADDRESS, 2, 1, Checked(), up.params, initiator=False)
    caller.on_connected()
    callee.on_connected()
    return caller, callee, up, down


class Transfers(unittest.TestCase):
    @in_virtual_time
    async def test_a_transfer_in_either_direction_outlasts_its_timeout(self) -> None:
        caller, *_ = connect(SLOW)
        self.assertEqual((await caller.exchange(1, 0, BODY, timeout=1)).body, BODY)
        self.assertGreater(now(), 10)

    @in_virtual_time
    async def test_a_transfer_that_stalls_times_out(self) -> None:
        caller, _, _, down = connect(SLOW)
        asyncio.get_running_loop().call_at(2, setattr, down, "mtu", 0)
        with self.assertRaises(RpcError) as raised:
            await caller.exchange(2, 0, b"", timeout=1)
        self.assertEqual(raised.exception.code, Code.TIMEOUT)
        self.assertAlmostEqual(now(), down.free_at + 1, places=2)

    @in_virtual_time
    async def test_a_later_transfer_does_not_prolong_a_call(self) -> None:
        caller, *_ = connect(SLOW)
        unanswered = asyncio.ensure_future(caller.exchange(3, 0, b"", timeout=1))
        later = asyncio.ensure_future(caller.exchange(2, 0, b"", timeout=1))
        with self.assertRaises(RpcError):
            await unanswered
        self.assertAlmostEqual(now(), 1, places=2)
        self.assertEqual((await later).body, BODY)

    @in_virtual_time
    async def test_datagrams_grow_and_shrink_with_the_path(self) -> None:
        caller, callee, up, _ = connect(1e8)
        callee.send_packet([Ping()], write_frame(Ping()).ljust(9000, b"\0"))
        await asyncio.sleep(0.1)
        self.assertEqual((await caller.exchange(1, 0, BODY, timeout=1)).body, BODY)
        self.assertLess(len([size for size in up.sizes if size > 1000]), 80)

        up.mtu = 1200
        self.assertEqual((await caller.exchange(1, 0, BODY, timeout=1)).body, BODY)

    @in_virtual_time
    async def test_concurrent_requests_share_datagrams(self) -> None:
        caller, _, up, _ = connect(SLOW)
        calls = asyncio.gather(*(caller.exchange(3, 0, b"a", timeout=1) for _ in range(64)), return_exceptions=True)
        await asyncio.sleep(0.001)
        self.assertEqual((len(caller.open), len(caller.small)), (64, 0))
        self.assertLessEqual(len(up.sizes), 3)
        await calls
