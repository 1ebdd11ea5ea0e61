"""The handshake with keys, and the packets that it leads to: sections 2.2 and 3.4 to 3.7. Needs `cryptography`."""

from __future__ import annotations

import hashlib
import hmac
from typing import Mapping, Optional

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from .packets import NODE_KEYS, SHARED_KEY, Packets
from .wire import Malformed, short_header, u

PATTERNS = {
    SHARED_KEY: (b"Noise_NNpsk0_25519_AESGCM_SHA256", (("psk", "e"), ("e", "ee"))),
    NODE_KEYS: (b"Noise_XXpsk3_25519_AESGCM_SHA256", (("e",), ("e", "ee", "s", "es"), ("s", "se", "psk"))),
}


def hmac_sha256(key: bytes, data: bytes) -> bytes:
    return hmac.digest(key, data, "sha256")


def expand(secret: bytes, label: bytes, size: int) -> bytes:
    """HKDF-Expand of RFC 5869 for at most 32 bytes."""
    return hmac_sha256(secret, label + b"\x01")[:size]


def reset_key(shared_key: bytes) -> bytes:
    return expand(hmac_sha256(b"rpc-core", shared_key), b"reset", 32)


class Noise:
    """Modes 1 and 2: The Noise Protocol Framework, revision 34, sections 5.1 to 5.3.

    `expected`: the only public node key of the other side that is accepted. `psks`: the same for several keys, each
    with the shared key that replaces `psk` then.
    """

    def __init__(
        self,
        mode: int,
        initiator: bool,
        psk: bytes,
        prologue: bytes,
        static: Optional[X25519PrivateKey] = None,
        ephemeral: Optional[X25519PrivateKey] = None,
        expected: Optional[bytes] = None,
        psks: Optional[Mapping[bytes, bytes]] = None,
    ) -> None:
        name, messages = PATTERNS[mode]
        self.messages = list(messages)
        self.initiator, self.psk, self.expected = initiator, psk, expected
        self.psks = psks
        self.own = {"s": static, "e": ephemeral or X25519PrivateKey.generate()}
        self.theirs: dict[str, X25519PublicKey] = {}
        self.hash = self.chain = name  # both names are as long as a hash
        self.key: Optional[bytes] = None
        self.nonce = 0
        self._mix_hash(prologue)

    def write(self, payload: bytes) -> bytes:
        out = b""
        for token in self.messages.pop(0):
            if token == "e":
                public = self._public("e")
                out += public
                self._mix_hash(public)
                self._mix_key(public)
            elif token == "s":
                out += self._encrypt_and_hash(self._public("s"))
            else:
                self._mix_secret(token)
        return out + self._encrypt_and_hash(payload)

    def read(self, message: bytes) -> bytes:
        """The payload; raises Malformed if it does not open, and forgets that it came."""
        before = {**self.__dict__, "messages": list(self.messages), "theirs": dict(self.theirs)}
        try:
            for token in self.messages.pop(0):
                if token == "e":
                    public, message = message[:32], message[32:]
                    self.theirs["e"] = X25519PublicKey.from_public_bytes(public)
                    self._mix_hash(public)
                    self._mix_key(public)
                elif token == "s":
                    size = 48 if self.key else 32
                    public = self._decrypt_and_hash(message[:size])
                    if self.expected not in (None, public) or self.psks and public not in self.psks:
                        raise ValueError("another node key")
                    if self.psks:
                        self.psk = self.psks[public]
                    self.theirs["s"] = X25519PublicKey.from_public_bytes(public)
                    message = message[size:]
                else:
                    self._mix_secret(token)
            return self._decrypt_and_hash(message)
        except (InvalidTag, ValueError, IndexError) as error:  # also: a key of another length, an all-zero result
            self.__dict__ = before
            raise Malformed("a handshake message that does not open") from error

    def packets(self) -> Packets:
        """Split(): the keys of the packets of both directions."""
        first, second = self._hkdf(b"", 2)
        mine, theirs = (first, second) if self.initiator else (second, first)
        return Sealed(hmac_sha256(self.hash, mine), hmac_sha256(self.hash, theirs), reset_key(self.psk))

    def _public(self, name: str) -> bytes:
        return self._own(name).public_key().public_bytes_raw()

    def _own(self, name: str) -> X25519PrivateKey:
        key = self.own[name]
        assert key, "mode 2 has a node key"
        return key

    def _mix_secret(self, token: str) -> None:
        if token == "psk":
            self.chain, mixed, key = self._hkdf(self.psk, 3)
            self._mix_hash(mixed)
            self.key, self.nonce = key, 0
            return
        own, other = (token[0], token[1]) if self.initiator else (token[1], token[0])
        self._mix_key(self._own(own).exchange(self.theirs[other]))

    def _hkdf(self, material: bytes, count: int) -> list[bytes]:
        temp, out = hmac_sha256(self.chain, material), [b""]
        for i in range(1, count + 1):
            out.append(hmac_sha256(temp, out[-1] + u(i, 1)))
        return out[1:]

    def _mix_hash(self, data: bytes) -> None:
        self.hash = hashlib.sha256(self.hash + data).digest()

    def _mix_key(self, material: bytes) -> None:
        self.chain, self.key = self._hkdf(material, 2)
        self.nonce = 0

    def _next_nonce(self) -> bytes:
        self.nonce += 1
        return bytes(4) + u(self.nonce - 1, 8)

    def _encrypt_and_hash(self, plain: bytes) -> bytes:
        sealed = AESGCM(self.key).encrypt(self._next_nonce(), plain, self.hash) if self.key else plain
        self._mix_hash(sealed)
        return sealed

    def _decrypt_and_hash(self, sealed: bytes) -> bytes:
        plain = AESGCM(self.key).decrypt(self._next_nonce(), sealed, self.hash) if self.key else sealed
        self._mix_hash(sealed)
        return plain


class Phase:
    """The key of one direction in one phase: section 3.5."""

    def __init__(self, secret: bytes, number: int = 0) -> None:
        self.secret, self.number = secret, number
        self.aead, self.iv = AESGCM(expand(secret, b"key", 16)), int.from_bytes(expand(secret, b"iv", 12), "big")

    def next(self) -> Phase:
        return Phase(expand(self.secret, b"ku", 32), self.number + 1)

    def nonce(self, packet: int) -> bytes:
        return u(self.iv ^ packet, 12)


class Sealed:
    """Packets of section 3.5, and the receiver's side of 3.7."""

    encrypted = True

    def __init__(self, my_secret: bytes, their_secret: bytes, key_of_resets: bytes) -> None:
        self.tx, self.rx = Phase(my_secret), Phase(their_secret)
        self.previous: Optional[Phase] = None
        self.lowest: Optional[int] = None  # packet number that was opened in the present phase
        self.key_of_resets = key_of_resets

    @property
    def phase(self) -> int:
        return self.tx.number

    @property
    def received_phase(self) -> int:
        return self.rx.number

    def rotate(self) -> None:
        self.tx = self.tx.next()

    def forget_before(self, phase: int) -> None:
        if self.previous and self.previous.number < phase:
            self.previous = None

    def seal(self, dcid: int, number: int, frames: bytes) -> bytes:
        header = short_header(self.tx.number, dcid, number)
        return header + self.tx.aead.encrypt(self.tx.nonce(number), frames, header)

    def open(self, datagram: bytes, number: int) -> Optional[bytes]:
        phase: Optional[Phase] = self.rx
        if datagram[0] >> 5 & 1 != self.rx.number & 1:
            late = self.lowest is not None and number < self.lowest
            phase = self.previous if late else self.rx.next()
        if phase is None:
            return None
        try:
            frames = phase.aead.decrypt(phase.nonce(number), datagram[13:], datagram[:13])
        except InvalidTag:
            return None
        if phase.number > self.rx.number:
            self.previous, self.rx, self.lowest = self.rx, phase, number
        elif phase.number == self.rx.number:
            self.lowest = number if self.lowest is None else min(number, self.lowest)
        return frames

    def reset_token(self, data: bytes) -> bytes:
        return hmac_sha256(self.key_of_resets, data)[:16]
