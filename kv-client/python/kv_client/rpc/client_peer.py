"""A peer that connects with a key of its own instead of the shared one: section 3.8. Needs `cryptography`."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from .connection import Address, Connection
from .errors import Code, Outcome, RpcError
from .packets import NODE_KEYS, Handshake, Packets
from .peer import SETUP_TIMEOUT, Attempt, Peer, prologue, reply_body
from .security import Noise
from .wire import INIT, VERSION, Close, Frame, Long, setup_packet

NOT_ALLOWED = 3  # code of CLOSE
KEY_ID_SIZE = 8  # bytes
PAUSE_MIN, PAUSE_MAX = 0.020, 1.0  # seconds between copies of the third message


class ClientHandshake:
    """The initiator's side of mode 2. Its third message carries `params`."""

    def __init__(self, noise: Noise, params: bytes) -> None:
        self._noise, self._params = noise, params
        self.third = b""
        """Known after `packets`."""

    def write(self, payload: bytes) -> bytes:
        return self._noise.write(payload)

    def read(self, message: bytes) -> bytes:
        return self._noise.read(message)

    def packets(self) -> Packets:
        # The keys of the packets depend on all three messages.
        self.third = self._noise.write(self._params)
        return self._noise.packets()


class ClientConnection(Connection):
    """Ends its calls with UNAUTHORIZED if the acceptor does not know the key."""

    is_accepted = False
    """A data packet has come, so the acceptor has the third message."""

    def on_frame(self, frame: Frame, address: Address) -> None:
        self.is_accepted = True
        super().on_frame(frame, address)

    def _on_close(self, frame: Close) -> None:
        if frame.code != NOT_ALLOWED:
            return super()._on_close(frame)
        # The acceptor refuses a key before it reads any call.
        why = "the key is not allowed"
        for call in self.open.values():
            if not call.answer.done():
                call.answer.set_exception(RpcError(Code.UNAUTHORIZED, Outcome.NOT_EXECUTED, why))
        self.end(why)
        self.ended = RpcError(Code.UNAUTHORIZED, Outcome.NOT_EXECUTED, why)


class ClientPeer(Peer):
    """`shared`: the key of all clients. `private`: the key of this one. `acceptor`: the only public key that it
    connects to."""

    connection_type = ClientConnection

    def __init__(self, shared: bytes, private: bytes, acceptor: bytes) -> None:
        super().__init__(shared)
        self.mode = NODE_KEYS
        self.use_keys(private, {acceptor: shared})

    def use_keys(self, private: bytes, acceptors: Mapping[bytes, bytes]) -> None:
        """Sets the keys of further connections. `acceptors`: each allowed public key with its shared key."""
        self._acceptors = acceptors
        self._private = X25519PrivateKey.from_private_bytes(private)

    def first_payload(self) -> bytes:
        return b"".join(public[:KEY_ID_SIZE] for public in self._acceptors)

    def handshake(self, initiator: bool, scid: int, versions: list[int]) -> Handshake:
        start = prologue(VERSION, scid, versions)
        # The second message decides which shared key the third one uses.
        noise = Noise(self.mode, initiator, b"", start, static=self._private, psks=self._acceptors)
        return ClientHandshake(noise, self.params.write())

    def on_reply(self, packet: Long, attempt: Attempt) -> Connection:
        connection = super().on_reply(packet, attempt)
        assert isinstance(attempt.handshake, ClientHandshake) and isinstance(connection, ClientConnection)
        body = reply_body(self.mode, attempt.handshake.third)
        third = setup_packet(INIT, VERSION, connection.remote, packet.dcid, body)
        self._send_third(connection, third, PAUSE_MIN, asyncio.get_running_loop().time() + SETUP_TIMEOUT)
        return connection

    def _send_third(self, connection: ClientConnection, third: bytes, pause: float, deadline: float) -> None:
        """Repeats the third message until a data packet shows that the acceptor has it."""
        loop = asyncio.get_running_loop()
        if connection.end_if_restored() or connection.ended or connection.is_accepted:
            return
        if loop.time() >= deadline:
            # The acceptor has forgotten the exchange.
            return connection.end("no answer")
        self.transmit(third, connection.address)
        loop.call_later(pause, self._send_third, connection, third, min(PAUSE_MAX, 4 * pause), deadline)
