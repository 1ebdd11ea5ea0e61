"""A peer that also accepts connections and knows node keys: setup (section 3) and resets (2.2)."""

import asyncio
import os
import random
import time

from kv_client.rpc import peer, wire
from kv_client.rpc.connection import method_id
from kv_client.rpc.packets import NODE_KEYS, Checked
from kv_client.rpc.params import Params
from kv_client.rpc.peer import init_body, prologue, reply_body, versions_list
from kv_client.rpc.security import Noise, hmac_sha256, reset_key
from kv_client.rpc.wire import INIT, REPLY, RETRY, VERSIONS, Malformed, Reader, setup_packet, u

from .connection import Connection

__all__ = ["Params", "Peer", "init_body", "prologue", "reply_body"]


def reset(dcid, low_number, random_bytes, token):
    """Section 2.2. `token` makes 16 bytes of the 23 before it; of the first random byte 6 bits are used."""
    data = u(0x40 | random_bytes[0] & 0x3F, 1) + u(dcid, 8) + u(low_number, 4) + random_bytes[1:]
    return data + token(data)


class NodeNoise(Noise):
    """The initiator's side with node keys: it leaves an acceptor alone that has another key than the allowed one, and
    sends `payload` in a third message."""

    def read(self, message):
        payload = super().read(message)
        if self.theirs["s"] != self.allowed:
            raise Malformed("a node that is not allowed")
        return payload

    def packets(self):
        self.third = self.write(self.payload)
        return super().packets()


class Peer(peer.Peer):
    """`methods`: names to coroutine functions. `loss`: the share of datagrams that is dropped in each direction, chosen by
    `seed`. `cookies`: answer every INIT with RETRY first. `node`, `allowed`: the own node key and the peer's public one.
    `memory`: bytes for the large messages of a connection, but always for one."""

    connection_type = Connection

    def __init__(self, key, methods, loss, seed, cookies, rotate_after, memory, node, allowed, params):
        super().__init__(key, **{"features": 1, **params})
        self.mode = NODE_KEYS if node else self.mode
        self.node, self.allowed = node, allowed
        self.methods = {method_id(name): handler for name, handler in methods.items()}
        self.loss, self.dice, self.cookies = loss, random.Random(seed), cookies
        self.rotate_after, self.memory, self.retries = rotate_after, memory, 0
        self.cookie_key, self.resets = os.urandom(32), (0.0, 0)
        self.half_open = {}
        self.waiting = {}  # for message 3: handshake, scid and address by the id of the connection to be
        self.dropped = 0
        self.established = []  # also those that have ended, which `connections` soon forgets

    @classmethod
    async def start(cls, address=("127.0.0.1", 0), key=None, methods=None, loss=0.0, seed=0, cookies=False,
                    rotate_after=peer.Peer.rotate_after, memory=256 << 20, node=None, allowed=None, **params):
        it = cls(key, methods or {}, loss, seed, cookies, rotate_after, memory, node, allowed, params)
        return await it.bind(address)

    @property
    def address(self):
        return self.transport.get_extra_info("sockname")

    def forget(self, connection):
        super().forget(connection)
        self.half_open = {key: it for key, it in self.half_open.items() if it[1] is not connection}

    def on_connected(self, connection):
        """A process that was started anew ends what the older one left."""
        self.established.append(connection)
        theirs = connection.theirs
        for other in list(self.connections.values()):
            if other.theirs.client_id == theirs.client_id and other.theirs.epoch != theirs.epoch:
                other.end_restarted()

    # --- datagrams ---------------------------------------------------------------------------------------------------

    def transmit(self, datagram, address):
        if not self._is_dropped():
            super().transmit(datagram, address)

    def on_datagram(self, datagram, address):
        if not self._is_dropped():
            super().on_datagram(datagram, address)

    def _is_dropped(self):
        is_dropped = self.dice.random() < self.loss
        self.dropped += is_dropped
        return is_dropped

    def on_stranger(self, datagram, address):
        super().on_stranger(datagram, address)
        if len(datagram) >= wire.ACKNOWLEDGED_SIZE and self._may_reset():
            dcid, number = int.from_bytes(datagram[1:9], "big"), int.from_bytes(datagram[9:13], "big")
            self.transmit(reset(dcid, number, os.urandom(11), self._token), address)

    def _token(self, data):
        return hmac_sha256(reset_key(self.key), data)[:16] if self.key else Checked().reset_token(data)

    def _may_reset(self):
        now = time.monotonic()
        since, count = self.resets if now - self.resets[0] < 0.1 else (now, 0)
        self.resets = since, count + 1
        return count < 100

    def on_setup(self, datagram, address):
        packet = wire.read_long(datagram)
        if packet.kind != INIT:
            super().on_setup(datagram, address)
        elif packet.version != wire.VERSION and len(datagram) >= wire.SETUP_SIZE:
            self.transmit(setup_packet(VERSIONS, packet.version, packet.scid, 0, versions_list([wire.VERSION])), address)
        elif packet.version == wire.VERSION and wire.untagged(datagram) is not None:
            if packet.dcid == 0 and len(datagram) >= wire.SETUP_SIZE:
                self._on_init(packet, address)
            elif packet.dcid in self.waiting:
                self._on_third(packet, address)

    # --- the initiator -----------------------------------------------------------------------------------------------

    def first_payload(self):
        return b"" if self.node else super().first_payload()

    def handshake(self, initiator, scid, versions):
        if not self.node:
            return super().handshake(initiator, scid, versions)
        kind = NodeNoise if initiator else Noise
        it = kind(self.mode, initiator, self.key, prologue(wire.VERSION, scid, versions), static=self.node)
        it.allowed, it.payload = self.allowed, self.params.write()
        return it

    def on_retry(self, packet, attempt):
        self.retries += 1
        super().on_retry(packet, attempt)

    def on_reply(self, packet, attempt):
        connection = super().on_reply(packet, attempt)
        if self.node:
            body = reply_body(self.mode, attempt.handshake.third)
            third = setup_packet(INIT, wire.VERSION, connection.remote, packet.dcid, body)
            connection.third = asyncio.ensure_future(self._repeat(third, attempt.address))
        return connection

    async def _repeat(self, packet, address):
        """Message 3, until a data packet opens."""
        pause, until = 0.020, time.monotonic() + 5
        while time.monotonic() < until:
            self.transmit(packet, address)
            await asyncio.sleep(pause)
            pause = min(1.0, 2 * pause)

    # --- the acceptor ------------------------------------------------------------------------------------------------

    def _on_init(self, packet, address):
        body = packet.body
        versions = [body.u(4) for _ in range(body.u(1))]
        mode, cookie = body.u(1), body.take(body.u(1))
        message = body.take(body.u(2))
        if mode != self.mode or wire.VERSION not in versions:
            return
        if self.cookies and not self._is_good(cookie, address, packet.scid):
            fresh = self._cookie(int(time.monotonic() * 1e6), address, packet.scid)
            self.transmit(setup_packet(RETRY, wire.VERSION, packet.scid, 0, u(len(fresh), 1) + fresh), address)
            return
        key = address, packet.scid, message
        if key not in self.half_open:
            if sum(not (it and it.connected) for _, it in self.half_open.values()) >= 1000:
                return
            self.half_open[key] = self._accept(packet.scid, versions, message, address)
        self.transmit(self.half_open[key][0], address)

    def _accept(self, scid, versions, message, address):
        """REPLY, and the connection to be."""
        handshake = self.handshake(False, scid, versions)
        payload = Reader(handshake.read(message))
        local = int.from_bytes(os.urandom(8), "big") | 1
        answer = handshake.write(u(local, 8) + self.params.write())
        reply = setup_packet(REPLY, wire.VERSION, scid, local, reply_body(self.mode, answer), padded=True)
        if self.node:
            self.waiting[local] = handshake, scid, address
            asyncio.get_running_loop().call_later(5, self.waiting.pop, local, None)
            return reply, None
        connection = self._accepted(handshake, Params.read(payload), local, scid, address)
        asyncio.get_running_loop().call_later(10, lambda: connection.connected or self.forget(connection))
        return reply, connection

    def _accepted(self, handshake, theirs, local, scid, address):
        it = Connection(self, address, local, scid, handshake.packets(), theirs, initiator=False)
        self.connections[local] = it
        return it

    def _on_third(self, packet, address):
        handshake, scid, known = self.waiting[packet.dcid]
        if packet.body.u(1) != self.mode or address != known or packet.dcid in self.connections:
            return
        theirs = Params.read(Reader(handshake.read(packet.body.take(packet.body.u(2)))))
        connection = self._accepted(handshake, theirs, packet.dcid, scid, address)
        if handshake.theirs["s"] != self.allowed:
            connection.close(3, "not allowed")
        else:
            connection.on_connected()

    def _cookie(self, at, address, scid):
        claim = u(at, 8) + repr(address).encode() + u(scid, 8)
        return u(at, 8) + hmac_sha256(self.cookie_key, claim)[:16]

    def _is_good(self, cookie, address, scid):
        at = int.from_bytes(cookie[:8], "big")
        return cookie == self._cookie(at, address, scid) and time.monotonic() * 1e6 - at < 10e6
