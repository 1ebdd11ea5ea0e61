"""Recovers from a path that has gone silent, and finds the cause for error messages.

A NAT or a firewall can keep a stale entry for a pair of ports, and each retransmission keeps that entry alive. So the
client sends to a silent peer from a new source port. Open connections migrate: the peer validates the new address with
PATH_CHALLENGE, and their calls go on.

Silence is checked only after a retransmission was due, so a healthy path costs no further packet or timer.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections import defaultdict
from typing import Any, Protocol

Address = tuple[Any, ...]  # as the socket gives it

SILENCE_MIN = 1.0  # seconds of silence before the first change of the port
SILENCE_PROBE_TIMEOUTS = 3  # the same in probe timeouts; the longer one applies
MOVE_PAUSE_FIRST = 2.0  # seconds between the first change and the second
MOVE_PAUSE = 3.0  # seconds between later changes
UNUSED_MAX = 10.0  # seconds for which a path outlives its last connection or setup
SOCKETS_MAX = 64  # besides the main socket
CHECK_AFTER = 0.4  # seconds of silence before the first ICMP check
CHECK_INTERVAL = 3.0  # seconds between ICMP checks
CHECK_TIME = 1.0  # seconds for which a check waits for an ICMP error
BACKLOG_MAX = 128  # datagrams that one turn of the event loop reads
DATAGRAM_SIZE_MAX = 65_535


class PathOwner(Protocol):
    """The peer whose connections and setups use the paths."""

    def on_datagram(self, datagram: bytes, address: Address) -> None: ...

    def addresses_in_use(self) -> set[Address]: ...

    def can_migrate(self, address: Address) -> bool: ...


class IcmpCheck:
    """One empty datagram from a temporary socket. Only a connected socket gets ICMP errors on every system."""

    def __init__(self, address: Address) -> None:
        """Raises OSError if no socket can be opened."""
        self._socket = _open_socket(address)
        self._error: str | None = None
        self._timer = asyncio.get_running_loop().call_later(CHECK_TIME, self.close)
        try:
            self._socket.connect(address)
            self._socket.send(b"")
        except OSError as error:
            self._error = _describe(error)

    def error(self) -> str | None:
        """Returns the system's text for the error, if one has arrived."""
        if not self._error and self.is_open():
            number = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            self._error = os.strerror(number) if number else None
        return self._error

    def is_open(self) -> bool:
        return self._socket.fileno() >= 0

    def close(self) -> None:
        self.error()  # The error is lost with the socket.
        self._timer.cancel()
        self._socket.close()


class Silence:
    """A period without an answer, from the first packet that needed an answer. Times are those of the loop."""

    def __init__(self, now: float) -> None:
        self.since = now
        self.move_at: float | None = None
        """Time of the next change of the port; `None` before the first one."""
        self.check_at = now + CHECK_AFTER
        self.check: IcmpCheck | None = None
        self.earlier_icmp_error: str | None = None
        """Result of the previous check, which holds until the current one has ended."""
        self.answered_from: Address | None = None

    def is_move_due(self, now: float, probe_timeout: float) -> bool:
        patience = max(SILENCE_MIN, SILENCE_PROBE_TIMEOUTS * probe_timeout)
        return now >= self.since + patience and (self.move_at is None or now >= self.move_at)

    def icmp_error(self) -> str | None:
        if not self.check:
            return None
        return self.check.error() or (self.earlier_icmp_error if self.check.is_open() else None)


class Path:
    """State for one remote address. It outlives single connections and setups."""

    def __init__(self) -> None:
        self.socket: socket.socket | None = None
        """`None` while the main socket is used."""
        self.silence: Silence | None = None
        self.send_error: str | None = None
        """Error of the latest send."""
        self.expiry: asyncio.TimerHandle | None = None
        """Set while no connection or setup uses the path."""

    def end_silence(self) -> None:
        if self.silence and self.silence.check:
            self.silence.check.close()
        self.silence = None

    def cancel_expiry(self) -> None:
        if self.expiry:
            self.expiry.cancel()
            self.expiry = None


class Paths:
    """The paths of a `Peer` whose source port does not matter to its owner."""

    def __init__(self, peer: PathOwner) -> None:
        self._peer = peer
        self._loop = asyncio.get_running_loop()
        self._paths: defaultdict[Address, Path] = defaultdict(Path)
        self._sending: Path | None = None
        """The path whose datagram is being passed to the main socket."""
        self._is_closed = False

    def cause(self, address: Address) -> str | None:
        """Returns the reason why a peer is silent, if one is known."""
        path = self._paths.get(address)
        if not path or not path.silence:
            return None
        if path.send_error:
            return f"cannot send to {_text(address)}: {path.send_error}"
        if path.silence.answered_from:
            return f"{_text(address)} answers from another address, {_text(path.silence.answered_from)}"
        if error := path.silence.icmp_error():
            return f"{_text(address)}: {error}"
        return None

    def close(self) -> None:
        self._is_closed = True
        for address in list(self._paths):
            self._remove(address)

    # --- datagrams ---------------------------------------------------------------------------------------------------

    def send(self, datagram: bytes, address: Address, main: asyncio.DatagramTransport) -> None:
        """Sends from the path's current socket. A datagram that cannot be sent counts as lost."""
        path = self._paths[address]
        path.send_error = None
        if not path.socket:
            # The transport reports a failure to `on_send_error` before it returns, but without the address.
            self._sending = path
            main.sendto(datagram, address)
            self._sending = None
            return

        try:
            path.socket.sendto(datagram, address)
        except BlockingIOError:
            pass  # A full buffer is no fault of the path.
        except OSError as error:
            path.send_error = _describe(error)

    def on_send_error(self, error: Exception) -> None:
        if self._sending and isinstance(error, OSError):
            self._sending.send_error = _describe(error)

    def has_moved(self, address: Address) -> bool:
        """Returns whether the main socket must drop this peer's datagrams.

        A REPLY there would start a connection that the peer expects at the old port.
        """
        path = self._paths.get(address)
        return path is not None and path.socket is not None

    def _read(self, own: socket.socket) -> None:
        for _ in range(BACKLOG_MAX):
            try:
                datagram, address = own.recvfrom(DATAGRAM_SIZE_MAX)
            except OSError:  # None is waiting.
                return
            self._peer.on_datagram(datagram, address)

    # --- silence -----------------------------------------------------------------------------------------------------

    def expect(self, address: Address) -> None:
        """Notes that a packet is sent that needs an answer."""
        path = self._paths[address]
        path.cancel_expiry()
        if not path.silence:
            path.silence = Silence(self._loop.time())

    def on_heard(self, address: Address) -> None:
        """Notes that the peer has answered a packet."""
        if path := self._paths.get(address):
            path.end_silence()

    def on_answer_from(self, address: Address, source: Address) -> None:
        """Notes that a setup with `address` was answered from another address."""
        path = self._paths.get(address)
        if path and path.silence:
            path.silence.answered_from = source

    def on_overdue(self, address: Address, probe_timeout: float = 0.0) -> None:
        """Acts on a long silence. Call it before a packet is sent, which then leaves from the new port."""
        path = self._paths.get(address)
        if self._is_closed or not path or not path.silence:
            return
        silence = path.silence
        now = self._loop.time()

        if now >= silence.check_at:
            self._check(address, silence, now)

        if silence.is_move_due(now, probe_timeout) and self._peer.can_migrate(address):
            silence.move_at = now + (MOVE_PAUSE_FIRST if silence.move_at is None else MOVE_PAUSE)
            self._move(address, path)

    def _check(self, address: Address, silence: Silence, now: float) -> None:
        silence.check_at = now + CHECK_INTERVAL
        if silence.check:
            silence.check.close()
            silence.earlier_icmp_error = silence.check.error()
        try:
            silence.check = IcmpCheck(address)
        except OSError:
            silence.check = None

    # --- sockets -----------------------------------------------------------------------------------------------------

    def _move(self, address: Address, path: Path) -> None:
        """Gives a path a new source port. It keeps the old one if no socket can be opened."""
        if not path.socket and sum(it.socket is not None for it in self._paths.values()) >= SOCKETS_MAX:
            return

        # The old socket is closed last, so that the system cannot choose its port again.
        try:
            new = _open_socket(address)
        except OSError:
            return
        try:
            new.bind(("", 0))
            self._loop.add_reader(new.fileno(), self._read, new)
        except (OSError, NotImplementedError):  # The default loop of Windows has no readers.
            new.close()
            return
        self._close_socket(path)
        path.socket = new

    def expire_unused(self) -> None:
        """Starts the expiry of each path without a connection or setup. Call it when one of these has ended."""
        if self._is_closed:
            return
        for address in self._paths.keys() - self._peer.addresses_in_use():
            path = self._paths[address]
            if not path.socket and not path.silence:
                self._remove(address)
            elif not path.expiry:
                path.expiry = self._loop.call_later(UNUSED_MAX, self._remove, address)

    def _remove(self, address: Address) -> None:
        path = self._paths.pop(address)
        path.cancel_expiry()
        path.end_silence()
        self._close_socket(path)

    def _close_socket(self, path: Path) -> None:
        if path.socket:
            self._loop.remove_reader(path.socket.fileno())
            path.socket.close()
            path.socket = None


def _open_socket(remote: Address) -> socket.socket:
    own = socket.socket(socket.AF_INET if len(remote) == 2 else socket.AF_INET6, socket.SOCK_DGRAM)
    own.setblocking(False)
    return own


def _describe(error: OSError) -> str:
    text = error.strerror or str(error)
    return f"{text}, as behind a blackhole route" if error.errno == errno.EINVAL else text


def _text(address: Address) -> str:
    host, port = address[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
