"""A client changes its source port for a silent peer, and names the cause. The sockets are real, the time is not."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import os
import socket
import unittest
from collections.abc import AsyncIterator
from typing import Any
from unittest import mock

from kv_client import AsyncClient, Unavailable
from kv_client.nodes import Nodes
from kv_client.rpc import paths, wire
from kv_client.rpc.connection import Address, Connection
from kv_client.rpc.errors import RpcError
from kv_client.rpc.packets import INSECURE, Checked
from kv_client.rpc.peer import Peer, reply_body

from .virtual_time import in_virtual_time_with_sockets, now

NULL = b"\xf6"  # in CBOR


class Accepted(Connection):
    """Executes each call once, as a node does."""

    def on_request(self, number: int, method: int, flags: int, left_us: int, body: bytes) -> None:
        acceptor: Any = self.peer
        acceptor.calls.add((self.local, number))
        self.small.append(wire.Resp(number, 0, flags & wire.LANE, NULL))


class Acceptor(Peer):
    """A node behind a middlebox that drops the datagrams of some client ports, in both directions."""

    def __init__(self) -> None:
        super().__init__()
        self.first_seen: dict[Address, float] = {}
        self.empty_datagrams: list[float] = []
        self.calls: set[tuple[int, int]] = set()
        self.dropped_sources: set[Address] = set()
        self.drops_all = False
        self.drops_data = False
        self.reply_from: Peer = self
        self.reply_to: Address | None = None

    @property
    def address(self) -> Address:
        return self.transport.get_extra_info("sockname")

    def go_stale(self) -> None:
        self.dropped_sources = set(self.first_seen)

    def transmit(self, datagram: bytes, address: Address) -> None:
        if not self._is_dropped(address):
            super().transmit(datagram, address)

    def _is_dropped(self, address: Address) -> bool:
        return self.drops_all or address in self.dropped_sources

    def on_datagram(self, datagram: bytes, address: Address) -> None:
        if not datagram:
            self.empty_datagrams.append(now())
            return
        self.first_seen.setdefault(address, now())
        is_data = datagram[0] & 0xC0 == 0x40
        if not (self._is_dropped(address) or (is_data and self.drops_data)):
            super().on_datagram(datagram, address)

    def on_setup(self, datagram: bytes, address: Address) -> None:
        remote = wire.read_long(datagram).scid
        local = len(self.connections) + 1
        self.connections[local] = Accepted(self, address, local, remote, Checked(), self.params, initiator=False)
        body = reply_body(INSECURE, wire.u(local, 8) + self.params.write())
        reply = wire.setup_packet(wire.REPLY, wire.VERSION, remote, local, body, padded=True)
        self.reply_from.transmit(reply, self.reply_to or address)


@contextlib.asynccontextmanager
async def network(count: int = 1) -> AsyncIterator[tuple[Any, ...]]:
    """Yields the `Nodes` of a client, followed by `count` acceptors."""
    nodes = Nodes([], None)
    acceptors = [await Acceptor().bind() for _ in range(count)]
    try:
        yield nodes, *acceptors
    finally:
        for it in (nodes, *acceptors):
            it.close()
        await asyncio.sleep(0)


async def call(nodes: Nodes, acceptor: Acceptor) -> Connection:
    connection = await nodes.connect(acceptor.address)
    await connection.call("any")
    return connection


async def fail_to_connect(client: Nodes | Peer, acceptor: Acceptor) -> None:
    with contextlib.suppress(RpcError):
        await client.connect(acceptor.address)
        raise AssertionError("the setup has succeeded")


def is_bound(address: Address) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        try:
            other.bind(address)
        except OSError:
            return True
    return False


class SourcePorts(unittest.TestCase):
    @in_virtual_time_with_sockets
    async def test_a_healthy_path_keeps_its_port_and_gets_no_check(self) -> None:
        async with network() as (nodes, node):
            for _ in range(5):
                await call(nodes, node)
                await asyncio.sleep(4)
            self.assertEqual((len(node.first_seen), node.empty_datagrams), (1, []))

    @in_virtual_time_with_sockets
    async def test_a_short_loss_changes_no_port(self) -> None:
        async with network() as (nodes, node):
            for _ in range(3):
                await call(nodes, node)
                await asyncio.sleep(2)
                node.drops_all = True
                asyncio.get_running_loop().call_later(0.2, setattr, node, "drops_all", False)
            self.assertEqual((len(node.first_seen), node.empty_datagrams), (1, []))

    @in_virtual_time_with_sockets
    async def test_an_open_call_migrates_and_other_peers_keep_their_port(self) -> None:
        async with network(2) as (nodes, stale, healthy):
            connection = await call(nodes, stale)
            await call(nodes, healthy)
            stale.go_stale()
            begun = now()

            self.assertIs(await call(nodes, stale), connection)
            self.assertTrue(1 <= now() - begun < 2.1, now() - begun)
            self.assertEqual((len(stale.first_seen), len(stale.calls)), (2, 2))
            await call(nodes, healthy)
            self.assertEqual(len(healthy.first_seen), 1)

    @in_virtual_time_with_sockets
    async def test_a_path_that_carries_only_the_packets_of_the_node_is_silent(self) -> None:
        async with network() as (nodes, node):
            await call(nodes, node)
            node.drops_data = True
            (accepted,) = node.connections.values()
            accepted.ping()
            with self.assertRaises(RpcError):
                await (await nodes.connect(node.address)).call("any", timeout=2)
            self.assertEqual(len(node.first_seen), 2)

    @in_virtual_time_with_sockets
    async def test_a_slow_path_gets_three_probe_timeouts(self) -> None:
        async with network() as (nodes, node):
            connection = await call(nodes, node)
            node.go_stale()
            begun = now()
            with mock.patch.object(connection, "probe_timeout", lambda: 0.9):
                await call(nodes, node)
            self.assertGreaterEqual(now() - begun, 2.7)

    @in_virtual_time_with_sockets
    async def test_the_pauses_between_ports_and_checks_outlive_a_setup(self) -> None:
        async with network() as (nodes, node):
            node.drops_all = True
            # The system may choose a port again, so the test counts the sockets.
            moves = []
            move = paths.Paths._move
            with mock.patch.object(paths.Paths, "_move", lambda *it: (moves.append(now()), move(*it))):
                for _ in range(3):
                    await fail_to_connect(nodes, node)

            # Each step waits for the next INIT, which is up to a second later.
            pauses = [later - earlier for earlier, later in zip([0, *moves], moves)]
            self.assertGreaterEqual(len(pauses), 4)
            for pause, least in zip(pauses, itertools.chain([1, 2], itertools.repeat(3))):
                self.assertTrue(least <= pause < least + 1.01, pauses)
            checks = node.empty_datagrams
            self.assertGreaterEqual(checks[0], 0.4)
            self.assertGreater(min(later - earlier for earlier, later in zip(checks, checks[1:])), 2.9)

    @in_virtual_time_with_sockets
    async def test_a_reply_to_the_earlier_port_is_dropped(self) -> None:
        async with network() as (nodes, node):
            node.drops_all = True
            await fail_to_connect(nodes, node)
            node.drops_all = False
            node.reply_to = next(iter(node.first_seen))
            await fail_to_connect(nodes, node)

    @in_virtual_time_with_sockets
    async def test_a_connection_stays_until_its_first_data_packet(self) -> None:
        async with network() as (nodes, node):
            node.drops_data = True
            with self.assertRaises(RpcError):
                await call(nodes, node)
            self.assertEqual(len(node.first_seen), 1)

    @in_virtual_time_with_sockets
    async def test_a_peer_that_its_caller_has_bound_never_moves(self) -> None:
        async with network(2) as (_, node, bound):
            node.drops_all = True
            await fail_to_connect(bound, node)
            self.assertEqual((list(node.first_seen), node.empty_datagrams), ([bound.address], []))

    @in_virtual_time_with_sockets
    async def test_an_extra_socket_is_closed_when_unused_and_with_the_client(self) -> None:
        async with network(2) as (nodes, unused, used):
            for node in (unused, used):
                await call(nodes, node)
                node.go_stale()
                await call(nodes, node)
            sockets = [list(node.first_seen)[-1] for node in (unused, used)]

            nodes.connection(unused.address).close()
            for expected in ([True, True], [False, True]):
                await asyncio.sleep(7)
                await call(nodes, used)
                self.assertEqual(list(map(is_bound, sockets)), expected)
            nodes.close()
            self.assertFalse(is_bound(sockets[1]))

    @in_virtual_time_with_sockets
    async def test_a_peer_beyond_the_limit_of_sockets_keeps_its_port(self) -> None:
        async with network(2) as (nodes, first, second):
            with mock.patch.object(paths, "SOCKETS_MAX", 1):
                for node in (first, second):
                    node.drops_all = True
                    await fail_to_connect(nodes, node)
            self.assertGreater(len(first.first_seen), 2)
            self.assertEqual(len(second.first_seen), 1)

    @in_virtual_time_with_sockets
    async def test_the_old_socket_serves_if_no_other_can_be_opened(self) -> None:
        async with network() as (nodes, node):
            await call(nodes, node)
            # Otherwise a retransmission of the node would wake a client whose timer has failed.
            await asyncio.sleep(0.1)
            node.drops_all = True
            asyncio.get_running_loop().call_later(3, setattr, node, "drops_all", False)
            with mock.patch("socket.socket", side_effect=OSError(errno.EMFILE, "Too many open files")):
                await call(nodes, node)
            self.assertEqual(len(node.first_seen), 1)


@contextlib.asynccontextmanager
async def client_of(node: Acceptor) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(f"127.0.0.1:{node.address[1]}", timeout=1) as kv:
        yield kv


class Causes(unittest.TestCase):
    async def complaint(self, kv: AsyncClient, timeout: float = 1) -> str:
        with self.assertRaisesRegex(Unavailable, "no node answered") as raised:
            await kv.get("key", timeout=timeout)
        return str(raised.exception)

    @in_virtual_time_with_sockets
    async def test_a_failed_send_is_named_while_it_fails(self) -> None:
        refusal = OSError(errno.EPERM, os.strerror(errno.EPERM))
        async with network() as (_, node), client_of(node) as kv:
            node.drops_all = True
            with mock.patch("socket.socket.sendto", side_effect=refusal):
                # The first one ends on the main socket, the second one on an extra socket.
                for timeout in (0.1, 3):
                    said = await self.complaint(kv, timeout)
                    self.assertRegex(said, rf"cannot send to 127.0.0.1:{node.address[1]}: Operation not permitted$")
            self.assertIn("without a key file?", await self.complaint(kv, 2))

    @in_virtual_time_with_sockets
    async def test_a_closed_port_is_named_until_it_is_open(self) -> None:
        async with network() as (_, node), client_of(node) as kv:
            address = node.address
            node.close()
            await asyncio.sleep(0)
            for _ in range(5):
                self.assertRegex(await self.complaint(kv), rf"\): 127.0.0.1:{address[1]}: Connection refused$")

            node.drops_all = True
            await node.bind(address)
            self.assertIn("without a key file?", await self.complaint(kv, 6))

    @in_virtual_time_with_sockets
    async def test_a_reply_from_another_address_is_named(self) -> None:
        async with network(2) as (_, node, other), client_of(node) as kv:
            node.reply_from = other
            self.assertRegex(await self.complaint(kv), rf"answers from another address, 127.0.0.1:{other.address[1]}$")
