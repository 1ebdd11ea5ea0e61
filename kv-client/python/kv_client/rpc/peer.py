"""A UDP socket that connects to others: setup (section 3), connections by their id, resets (2.2)."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from typing import Any, List, Optional, Type, TypeVar

from . import wire
from .connection import Address, Connection
from .errors import Code, Outcome, RpcError
from .packets import INSECURE, SHARED_KEY, Clear, Handshake
from .params import Params
from .paths import BACKLOG_MAX, DATAGRAM_SIZE_MAX, Paths
from .restores import RestoreWatch
from .wire import INIT, REPLY, RETRY, VERSIONS, Long, Malformed, Reader, setup_packet, u

SETUP_TIMEOUT = 5.0
RETRIES_MAX = 4
DATAGRAM_SIZE_ACCEPTED = 65_000  # the most that the protocol allows
RECEIVE_BUFFER = 4 << 20  # bytes. The usual default holds only three of the largest datagrams.

AnyPeer = TypeVar("AnyPeer", bound="Peer")


def versions_list(versions: List[int]) -> bytes:
    return u(len(versions), 1) + b"".join(u(version, 4) for version in versions)


def prologue(version: int, scid: int, versions: List[int]) -> bytes:
    """Section 3.4."""
    return b"rpc-core" + u(version, 4) + u(scid, 8) + versions_list(versions)


def init_body(versions: List[int], mode: int, cookie: bytes, message: bytes) -> bytes:
    return versions_list(versions) + u(mode, 1) + u(len(cookie), 1) + cookie + u(len(message), 2) + message


def reply_body(mode: int, message: bytes) -> bytes:
    return u(mode, 1) + u(len(message), 2) + message


class Attempt:
    """The initiator's side of a setup."""

    def __init__(self, address: Address, handshake: Handshake, message: bytes, is_encrypted: bool) -> None:
        self.address, self.handshake, self.message = address, handshake, message
        self.restores = RestoreWatch(is_encrypted)
        """Two copies that complete one handshake would get the same keys."""
        self.connection: asyncio.Future[Connection] = asyncio.get_running_loop().create_future()
        self.cookie, self.retries = b"", 0
        self.old: Optional[tuple[Handshake, bytes]] = None
        """The handshake with the old key and its first message, once they are offered too (section 3.9)."""

    def read_reply(self, message: bytes) -> bytes:
        """The payload of the second message. Afterwards, `handshake` is the one that was answered."""
        try:
            return self.handshake.read(message)
        except Malformed:
            if not self.old:
                raise
            payload = self.old[0].read(message)
            self.handshake = self.old[0]
            return payload


class Peer(asyncio.DatagramProtocol):
    """`key`: the 32 bytes that all sides share; `None` for the insecure mode."""

    connection_type: Type[Connection] = Connection
    rotate_after = 1 << 23  # packets

    def __init__(self, key: Optional[bytes] = None, **params: int) -> None:
        self.key, self.mode = key, SHARED_KEY if key else INSECURE
        self.old_key: Optional[bytes] = None
        """A second key for acceptors that do not have `key` yet."""
        identity = int.from_bytes(os.urandom(8), "big"), int.from_bytes(os.urandom(16), "big")
        self.params = Params(*identity, datagram_size_max=DATAGRAM_SIZE_ACCEPTED)._replace(**params)
        self.attempts: dict[int, Attempt] = {}
        self.connections: dict[int, Connection] = {}
        self.transport: Optional[asyncio.DatagramTransport] = None
        self._socket: Optional[socket.socket] = None
        self.paths: Optional[Paths] = None
        """Changes the source port for silent peers. Without it, every datagram leaves from the bound socket."""

    async def bind(self: AnyPeer, address: Address = ("127.0.0.1", 0), family: int = socket.AF_INET) -> AnyPeer:
        own = socket.socket(family, socket.SOCK_DGRAM)
        try:
            own.setblocking(False)
            with contextlib.suppress(OSError):  # Some systems refuse a size above their limit.
                own.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER)
            own.bind(address)
        except OSError:
            own.close()
            raise
        self._socket = own
        await asyncio.get_running_loop().create_datagram_endpoint(lambda: self, sock=own)
        return self

    def close(self) -> None:
        for connection in list(self.connections.values()):
            if connection.connected:
                connection.close()
        if self.transport:
            self.transport.close()
        if self.paths:
            self.paths.close()

    def forget(self, connection: Connection) -> None:
        self.connections.pop(connection.local, None)
        if self.paths:
            self.paths.expire_unused()

    def addresses_in_use(self) -> set[Address]:
        """Returns the remote addresses of all setups and connections."""
        return {it.address for it in self.attempts.values()} | {it.address for it in self.connections.values()}

    def can_migrate(self, address: Address) -> bool:
        """Returns whether each open connection to `address` has received a data packet.

        Until then, the acceptor may drop packets from any other address than that of the setup.
        """
        connections = (it for it in self.connections.values() if it.address == address and not it.ended)
        return all(it.received.largest() >= 0 for it in connections)

    # --- datagrams ---------------------------------------------------------------------------------------------------

    def transmit(self, datagram: bytes, address: Address) -> None:
        if self.transport and not self.transport.is_closing():
            if self.paths:
                self.paths.send(datagram, address, self.transport)
            else:
                self.transport.sendto(datagram, address)

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def error_received(self, error: Exception) -> None:
        """A datagram that could not be sent counts as lost."""
        if self.paths:
            self.paths.on_send_error(error)

    def datagram_received(self, datagram: bytes, address: Address) -> None:
        self._on_main_socket(datagram, address)

        # asyncio reads one datagram per turn. While the loop is blocked, the other side repeats its packets, so a loop that
        # gets few turns would never reach the answer behind them.
        for _ in range(BACKLOG_MAX):
            waiting = self._next_datagram()
            if not waiting:
                break
            self._on_main_socket(*waiting)

    def _on_main_socket(self, datagram: bytes, address: Address) -> None:
        if not (self.paths and self.paths.has_moved(address)):
            self.on_datagram(datagram, address)

    def _on_heard(self, address: Address) -> None:
        if self.paths:
            self.paths.on_heard(address)

    def _next_datagram(self) -> Optional[tuple[bytes, Address]]:
        try:
            return self._socket.recvfrom(DATAGRAM_SIZE_MAX) if self._socket else None
        except OSError:  # None is waiting, or the socket is closed.
            return None

    def on_datagram(self, datagram: bytes, address: Address) -> None:
        if len(datagram) < wire.SHORT_HEADER + wire.TAG:
            return
        if datagram[0] & 0xC0 == 0x40:
            connection = self.connections.get(int.from_bytes(datagram[1:9], "big"))
            if connection:
                connection.receive(datagram, address)
            else:
                self.on_stranger(datagram, address)
        elif datagram[0] & 0xC0 == 0xC0 and len(datagram) >= wire.LONG_HEADER + wire.TAG:
            try:
                self.on_setup(datagram, address)
            except Malformed:
                pass

    def on_stranger(self, datagram: bytes, address: Address) -> None:
        """A data packet for a connection that is not known here: a reset names the id that the other side chose."""
        dcid, number = int.from_bytes(datagram[1:9], "big"), int.from_bytes(datagram[9:13], "big")
        if len(datagram) != wire.RESET_SIZE:
            return
        for connection in list(self.connections.values()):
            if (connection.remote, connection.address) == (dcid, address) and number < connection.next_number:
                if connection.packets.reset_token(datagram[:23]) == datagram[23:]:
                    self._on_heard(address)
                    connection.on_reset()

    def on_setup(self, datagram: bytes, address: Address) -> None:
        packet = wire.read_long(datagram)
        attempt = self.attempts.get(packet.dcid)
        if not attempt or attempt.connection.done() or attempt.restores.is_restored():
            return
        if packet.version != wire.VERSION or wire.untagged(datagram) is None:
            return
        if attempt.address != address:
            if self.paths and packet.kind in (REPLY, RETRY):
                self.paths.on_answer_from(attempt.address, address)
            return
        if packet.kind == RETRY:
            self._on_heard(address)
            self.on_retry(packet, attempt)
        elif packet.kind == REPLY and len(datagram) >= wire.SETUP_SIZE and packet.body.u(1) == self.mode:
            attempt.connection.set_result(self.on_reply(packet, attempt))
            self._on_heard(address)
        elif packet.kind == VERSIONS:
            versions = [packet.body.u(4) for _ in range(packet.body.u(1))]
            if not self.key and wire.VERSION not in versions:
                error = RpcError(Code.VERSION, Outcome.NOT_EXECUTED, f"the peer speaks {versions}")
                attempt.connection.set_exception(error)

    # --- the initiator -----------------------------------------------------------------------------------------------

    async def connect(self, address: Address) -> Connection:
        """Raises RpcError, CONNECTION_LOST, when no answer came within 5 s."""
        scid = int.from_bytes(os.urandom(8), "big") | 1
        handshake = self.handshake(True, scid, [wire.VERSION])
        message = handshake.write(self.first_payload())
        attempt = self.attempts[scid] = Attempt(address, handshake, message, is_encrypted=bool(self.key))
        loop, pause = asyncio.get_running_loop(), 0.020
        deadline = loop.time() + SETUP_TIMEOUT
        try:
            while not attempt.connection.done():
                if loop.time() >= deadline or attempt.restores.is_restored():
                    raise RpcError(Code.CONNECTION_LOST, Outcome.NOT_EXECUTED, "no answer")
                self._send_init(scid, attempt)
                await asyncio.wait([attempt.connection], timeout=min(pause, deadline - loop.time()))
                pause = min(1.0, 2 * pause)
                if self.paths and not attempt.connection.done():
                    self.paths.on_overdue(address)
                if self.old_key and not attempt.old and not attempt.connection.done():
                    old = self._noise(True, self.old_key, scid, [wire.VERSION])
                    attempt.old = old, old.write(self.first_payload())
            return attempt.connection.result()
        finally:
            del self.attempts[scid]
            if self.paths:
                self.paths.expire_unused()

    def first_payload(self) -> bytes:
        return self.params.write()

    def handshake(self, initiator: bool, scid: int, versions: List[int]) -> Handshake:
        return self._noise(initiator, self.key, scid, versions) if self.key else Clear()

    def _noise(self, initiator: bool, key: bytes, scid: int, versions: List[int]) -> Handshake:
        from .security import Noise

        return Noise(self.mode, initiator, key, prologue(wire.VERSION, scid, versions))

    def _send_init(self, scid: int, attempt: Attempt) -> None:
        if self.paths:
            self.paths.expect(attempt.address)
        for message in [attempt.message, attempt.old[1]] if attempt.old else [attempt.message]:
            body = init_body([wire.VERSION], self.mode, attempt.cookie, message)
            self.transmit(setup_packet(INIT, wire.VERSION, 0, scid, body, padded=True), attempt.address)

    def on_retry(self, packet: Long, attempt: Attempt) -> None:
        attempt.cookie, attempt.retries = packet.body.take(packet.body.u(1)), attempt.retries + 1
        if attempt.retries <= RETRIES_MAX:
            self._send_init(packet.dcid, attempt)

    def on_reply(self, packet: Long, attempt: Attempt) -> Connection:
        payload = Reader(attempt.read_reply(packet.body.take(packet.body.u(2))))
        remote, theirs = payload.u(8), Params.read(payload)
        packets = attempt.handshake.packets()
        connection = self.connection_type(self, attempt.address, packet.dcid, remote, packets, theirs)
        self.connections[packet.dcid] = connection
        connection.on_connected()
        return connection
