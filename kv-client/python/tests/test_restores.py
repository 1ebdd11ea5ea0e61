"""A process that wakes after a pause may be a copy, and must send nothing under its old keys."""

import asyncio
import contextlib
import itertools
import time
import unittest
from collections.abc import Iterator
from typing import Any
from unittest import mock

from kv_client.rpc.connection import Connection
from kv_client.rpc.errors import RpcError
from kv_client.rpc.peer import Peer
from kv_client.rpc.security import Sealed
from kv_client.rpc.wire import Frame, PathChallenge, Ping, write_frame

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


def receive(connection: Connection, frame: Frame) -> None:
    connection.receive(Sealed(THEIRS, OURS, SHARED).seal(1, 0, write_frame(frame)), NODE)


@contextlib.contextmanager
def after_pause(seconds: float, wall_jump: float) -> Iterator[None]:
    loop: Any = asyncio.get_running_loop()
    loop.clock.now += seconds
    with mock.patch("time.time", lambda now=time.time: now() + wall_jump):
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
