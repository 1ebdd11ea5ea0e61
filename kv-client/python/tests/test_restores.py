"""A process that wakes after a pause may be a copy, and must send nothing under its old keys."""

import asyncio
import contextlib
import itertools
import socket
import time
import unittest
from collections.abc import Iterator
from typing import Any
from unittest import mock

from kv_client.boot_timer import BootTimer
from kv_client.lease import AsyncLease
from kv_client.rpc.connection import Connection
from kv_client.rpc.errors import RpcError
from kv_client.rpc.peer import Peer
from kv_client.rpc.security import Sealed
from kv_client.rpc.wire import Frame, PathChallenge, Ping, Resp, write_frame
from kv_client.session import boot_ms

from .virtual_time import in_virtual_time

NODE = ("127.0.0.1", 1)
OURS, THEIRS, SHARED = b"a" * 32, b"b" * 32, b"c" * 32


class Recording(Peer):
    """Has no socket."""

    def __init__(self) -> None:
        super().__init__(SHARED)
        self.sent: list[bytes] = []

    def transmit(self, datagram: bytes, address: Any) -> None:
        self.sent.append(datagram)


def idle_connection(peer: Peer) -> Connection:
    connection = Connection(peer, NODE, 1, 2, Sealed(OURS, THEIRS, SHARED), peer.params)
    connection.connected = True
    connection.flush()
    return connection


def receive(connection: Connection, frame: Frame, number: int = 0) -> None:
    connection.receive(Sealed(THEIRS, OURS, SHARED).seal(1, number, write_frame(frame)), NODE)


@contextlib.contextmanager
def after_pause(seconds: float, wall_jump: float) -> Iterator[None]:
    loop: Any = asyncio.get_running_loop()
    loop.clock.now += seconds
    wall = mock.patch("time.time", lambda now=time.time: now() + seconds + wall_jump)
    with wall, mock.patch("time.monotonic", lambda now=time.monotonic: now() + seconds):
        yield


PAUSES = (3, 0), (600, 0), (0, 600)


class Restores(unittest.TestCase):
    @in_virtual_time
    async def test_a_connection_is_silent_after_a_pause(self) -> None:
        for pause, event in itertools.product(PAUSES, ("timer", "call", "close", "challenge", "packet after close")):
            peer = Recording()
            connection = idle_connection(peer)
            if event == "packet after close":
                connection.close()
                peer.sent.clear()
            with self.subTest(event, pause=pause), after_pause(*pause):
                if event == "call":
                    with self.assertRaises(RpcError):
                        await connection.call("kv.get")
                elif event == "close":
                    connection.close()
                elif event != "timer":
                    receive(connection, PathChallenge(7) if event == "challenge" else Ping())
                await asyncio.sleep(30)
                self.assertEqual(len(peer.sent), 0)

    @in_virtual_time
    async def test_a_handshake_is_not_continued_after_a_pause(self) -> None:
        for pause in PAUSES:
            peer = Recording()
            connecting = asyncio.ensure_future(peer.connect(NODE))
            await asyncio.sleep(0.001)
            with after_pause(*pause), self.assertRaises(RpcError):
                await connecting
            self.assertEqual(len(peer.sent), 1)

    @in_virtual_time
    async def test_idle_time_is_no_pause(self) -> None:
        peer = Recording()
        connection = idle_connection(peer)
        await asyncio.sleep(8)
        receive(connection, PathChallenge(7))
        self.assertEqual((connection.ended, len(peer.sent)), (None, 1))

    @in_virtual_time
    async def test_a_blocked_event_loop_is_no_pause(self) -> None:
        peer = Recording()
        connection = idle_connection(peer)
        connecting = asyncio.ensure_future(peer.connect(NODE))
        await asyncio.sleep(0.001)
        peer.sent.clear()

        # Only the loop is late: the other thread has seen no gap.
        loop: Any = asyncio.get_running_loop()
        loop.clock.now += 3
        await asyncio.sleep(0.001)
        self.assertEqual((connecting.done(), len(peer.sent)), (False, 1))
        receive(connection, PathChallenge(7))
        self.assertEqual((connection.ended, len(peer.sent)), (None, 2))

    @in_virtual_time
    async def test_a_computation_that_stops_all_threads_is_no_pause(self) -> None:
        peer = Recording()
        connection = idle_connection(peer)
        with after_pause(3, 0), mock.patch("time.process_time", lambda now=time.process_time: now() + 3):
            receive(connection, PathChallenge(7))
        self.assertEqual((connection.ended, len(peer.sent)), (None, 1))

    @in_virtual_time
    async def test_an_answer_that_arrived_during_a_pause_is_read(self) -> None:
        peer = Recording()
        connection = idle_connection(peer)
        answer = asyncio.ensure_future(connection.exchange(1, 0, b"", 5))
        await asyncio.sleep(0)
        peer.sent.clear()
        with after_pause(3, 0):
            receive(connection, Ping())
            receive(connection, Resp(0, 0, 0, b"late"), number=1)
            self.assertEqual((await answer).body, b"late")
            await asyncio.sleep(30)
        self.assertEqual((connection.ended is not None, len(peer.sent)), (True, 0))


class FewTurns(unittest.IsolatedAsyncioTestCase):
    """An event loop that is blocked again and again gets only a few turns in between."""

    async def test_one_turn_reads_all_waiting_datagrams(self) -> None:
        peer = await Peer().bind()
        self.addCleanup(peer.close)
        assert peer.transport
        arrived = asyncio.Event()
        with mock.patch.object(peer, "on_datagram", side_effect=lambda *_: arrived.set()) as on_datagram:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
                for _ in range(20):
                    sender.sendto(b"probe", peer.transport.get_extra_info("sockname"))
            await arrived.wait()
        self.assertEqual(on_datagram.call_count, 20)

    async def test_a_renewal_begins_earlier_while_timers_are_late(self) -> None:
        for tick_ms, renewal_count in (1_000, 0), (6_000, 1):
            client = mock.Mock(_timer=BootTimer(), _renew=mock.AsyncMock(return_value=45_000))
            client._timer._tick(boot_ms() - tick_ms)
            lease = AsyncLease(client, 1, 1, ttl_ms=45_000, begun_ms=boot_ms() - 6_000)
            await asyncio.sleep(0)
            lease.forget()
            self.assertEqual(client._renew.call_count, renewal_count)
