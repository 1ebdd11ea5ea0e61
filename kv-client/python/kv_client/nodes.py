"""Where the nodes are, and which one to ask next."""

from __future__ import annotations

import asyncio
import socket
from typing import Any, Awaitable, Callable, Iterable, Optional, Tuple, TypeVar, Union

from . import native
from .key_file import READ_INTERVAL, KeyFile, Keys, UserKey
from .rpc.connection import Address, Connection
from .rpc.errors import RpcError
from .rpc.paths import Paths
from .rpc.peer import Peer

ENDPOINTS = "127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303"
SUSPICION = 1.0  # seconds for which a node that was silent is only asked if there is no other
DETOUR = 0.1  # the same for one that could not serve
NAMES_AGE_MAX = 30.0  # seconds after which a name is looked up again
NAMES_PAUSE = 1.0  # seconds between look-ups of a name with a silent address, or none
QUORUM_TIMEOUT = 1.0  # seconds
QUORUM_AGE_MAX = 0.1  # seconds for which an answer serves other requests, too

T = TypeVar("T")


class Endpoint:
    """`host:port` as the user wrote it, and its addresses as they were found last."""

    def __init__(self, text: str) -> None:
        self.text = text
        host, _, port = text.rpartition(":")
        if not port.isascii() or not port.isdigit() or not 0 < int(port) < 65_536:
            raise ValueError("endpoint must be host:port with a port from 1 to 65535")
        if host.startswith("[") and host.endswith("]"):
            host = host[1:-1]
        elif ":" in host and "/" not in host and "@" not in host:
            raise ValueError("endpoint must have its IPv6 address in brackets, as in [::1]:7301")
        if not host or any(character.isspace() or character in "/@" for character in host):
            raise ValueError("endpoint must be host:port, not a URL or a list")
        self.host, self.port = host, int(port)
        self.lookup: Optional[asyncio.Task[None]] = None
        self.looked_up = float("-inf")
        self.addresses = self._find(socket.AI_NUMERICHOST)
        self.is_name = not self.addresses

    async def look_up(self) -> None:
        try:
            await native.in_thread(self._refresh)
        except RuntimeError:
            # Python 3.12 starts no thread in an atexit handler. Blocking is then the only way to a first address.
            if not self.addresses:
                self._refresh()
        self.looked_up = asyncio.get_running_loop().time()

    def _refresh(self) -> None:
        # After a failure, the known addresses may still be right.
        self.addresses = self._find() or self.addresses

    def _find(self, flags: int = 0) -> list[Address]:
        try:
            found = native.original(socket, "getaddrinfo")(self.host, self.port, type=socket.SOCK_DGRAM, flags=flags)
        except (OSError, UnicodeError):
            return []
        return [address for *_, address in found]


def to_endpoints(endpoints: Union[str, Iterable[str]]) -> list[Endpoint]:
    if not isinstance(endpoints, Iterable):
        raise TypeError(f"endpoints must be str or a list of them, not {type(endpoints).__name__}")
    texts = endpoints.split(",") if isinstance(endpoints, str) else list(endpoints)
    for text in texts:
        if not isinstance(text, str):
            raise TypeError(f"endpoints must be texts like 127.0.0.1:7301, not {type(text).__name__}")
    found = [Endpoint(text.strip()) for text in texts if text.strip()]
    if not found:
        raise ValueError("endpoints is empty; it must name at least one node, like 127.0.0.1:7301")
    return found


class Nodes:
    """The endpoints are asked in their order. A node that answered stays preferred; one that failed is avoided for a
    while; the leader that an answer names becomes the preferred node once it was reached from here."""

    def __init__(self, endpoints: list[Endpoint], key_file: Optional[KeyFile]) -> None:
        self.endpoints, self.key_file = endpoints, key_file
        self.keys = key_file.keys if key_file else None
        self.peers: dict[int, asyncio.Task[Peer]] = {}  # by address family
        self.connections: dict[Address, asyncio.Task[Connection]] = {}
        self.avoided_until: dict[Address, float] = {}
        self.silent: set[Address] = set()
        self.preferred: Optional[Address] = None
        self.leader: Optional[Address] = None  # the last one that an answer named
        self.quorums: dict[Address, Tuple[asyncio.Task[bool], float]] = {}  # whether it reaches one; asked when
        self.following: Optional[asyncio.Task[None]] = None
        self.nameless: Tuple[str, float] = "", 0.0  # last leader whose name was not found, next look-up
        self.is_closed = False
        for endpoint in endpoints:
            endpoint.lookup = None  # It may belong to another event loop.

    def choose(self, busy: Iterable[Address]) -> Optional[Address]:
        """The node to ask now, which is none of `busy`; `None` if there is none."""
        self._follow_key_file(READ_INTERVAL)
        now = asyncio.get_running_loop().time()
        known = [self.preferred] if self.preferred else []
        for endpoint in self.endpoints:
            self._look_up(endpoint, now)
            known += endpoint.addresses
        if self.preferred and self.preferred not in busy and not self._is_avoided(self.preferred, now):
            return self.preferred
        free = [address for address in known if address not in busy]
        # Nodes that have not failed come first, and then the one whose failure is oldest. The pauses of a request
        # outlast a detour, so the given order alone would never get past the first nodes.
        return min(free, key=lambda address: self.avoided_until.get(address, 0), default=None)

    def _look_up(self, endpoint: Endpoint, now: float) -> None:
        """Looks a name up beside the requests: it may take many seconds."""
        if endpoint.is_name and is_over(endpoint.lookup):
            is_doubtful = not endpoint.addresses or not self.silent.isdisjoint(endpoint.addresses)
            if now - endpoint.looked_up >= (NAMES_PAUSE if is_doubtful else NAMES_AGE_MAX):
                endpoint.lookup = asyncio.ensure_future(endpoint.look_up())

    def _follow_key_file(self, interval: float) -> None:
        """After a change of the keys, open calls go on, and new ones use new connections."""
        keys = self.key_file.read_again(interval) if self.key_file else None
        if keys != self.keys:
            self.keys = keys
            for connection in filter(None, map(result_of, self.connections.values())):
                connection.peer_drains = True

    # --- what is known of them ---------------------------------------------------------------------------------------

    def _is_avoided(self, address: Address, now: float) -> bool:
        return self.avoided_until.get(address, now) > now

    def heard(self, address: Address) -> None:
        self.avoided_until.pop(address, None)
        self.silent.discard(address)
        self.preferred = self.preferred or address

    def avoid(self, address: Address, seconds: float) -> None:
        self.avoided_until[address] = asyncio.get_running_loop().time() + seconds
        if self.preferred == address:
            self.preferred = None

    def is_silent(self, address: Address) -> None:
        self.silent.add(address)
        self.avoid(address, SUSPICION)

    def follow(self, leader: Any) -> None:
        """Takes the leader that an answer named, if it was not the node that answered."""
        # In the answer of `leases`, this field is a list.
        if isinstance(leader, dict) and is_over(self.following) and not self._is_nameless(leader["a"]):
            self.following = asyncio.ensure_future(self._follow(leader["a"]))

    def _is_nameless(self, text: str) -> bool:
        name, until = self.nameless
        return text == name and asyncio.get_running_loop().time() < until

    async def _follow(self, text: str) -> None:
        now = asyncio.get_running_loop().time()
        try:
            endpoint = Endpoint(text)
            if endpoint.is_name:
                await endpoint.look_up()
                if not endpoint.addresses:  # It may have one inside the network of the nodes only.
                    self.nameless = text, now + NAMES_AGE_MAX
        except ValueError:
            return  # A hint, no more.
        for address in endpoint.addresses:
            if address != self.preferred and not self._is_avoided(address, now):
                try:
                    await self.connect(address)
                    self.heard(address)
                    self.preferred = self.leader = address
                    return
                except (OSError, RpcError):
                    # Perhaps one that only the nodes can reach: later answers will name it again.
                    self.avoid(address, NAMES_AGE_MAX)

    # --- connections -------------------------------------------------------------------------------------------------

    async def connect(self, address: Address) -> Connection:
        """The connection to a node, which all requests share. Raises OSError or RpcError."""
        task = self.connections.get(address)
        if not task or is_over(task) and not self.connection(address):
            task = self.connections[address] = shared(self._connect(address))
        return await asyncio.shield(task)

    async def _connect(self, address: Address) -> Connection:
        family, any_address = (socket.AF_INET, "0.0.0.0") if len(address) == 2 else (socket.AF_INET6, "::")
        task = self.peers.get(family)
        if not task or is_over(task) and result_of(task) is None:
            peer = _peer(self.keys)
            peer.paths = Paths(peer)
            task = self.peers[family] = shared(peer.bind((any_address, 0), family))
        peer = await asyncio.shield(task)
        # The last connection may have ended because its key was dropped.
        self._follow_key_file(0)
        _give_keys(peer, self.keys)
        return await peer.connect(address)

    def connection(self, address: Address) -> Optional[Connection]:
        """The connection to a node, if there is one now that takes calls."""
        connection = result_of(self.connections.get(address))
        return connection if connection and not (connection.ended or connection.peer_drains) else None

    def ask_quorum(self, address: Address, connection: Connection) -> asyncio.Task[bool]:
        """Asks a node whether it reaches a quorum. Requests that wait for it together ask once."""
        now = asyncio.get_running_loop().time()
        task, asked = self.quorums.get(address, (None, 0.0))
        if not task or task.done() and now - asked > QUORUM_AGE_MAX:
            task = shared(connection.call("kv.reaches_quorum", None, QUORUM_TIMEOUT))
            self.quorums[address] = task, now
        return task

    def was_reached(self) -> bool:
        """Whether any node ever took a connection."""
        return any(result_of(task) for task in self.connections.values())

    def causes(self) -> list[str]:
        """Returns the known reasons why endpoints are silent."""
        addresses = dict.fromkeys(address for endpoint in self.endpoints for address in endpoint.addresses)
        paths = [peer.paths for peer in map(result_of, self.peers.values()) if peer and peer.paths]
        return [cause for address in addresses for it in paths if (cause := it.cause(address))]

    def close(self) -> None:
        self.is_closed = True
        lookups = (endpoint.lookup for endpoint in self.endpoints)
        for task in (self.following, *self.connections.values(), *lookups):
            if task:
                task.cancel()
        for socket_of_family in self.peers.values():
            peer = result_of(socket_of_family)
            if peer:
                peer.close()
            else:
                socket_of_family.cancel()


def _peer(keys: Optional[Keys]) -> Peer:
    key = keys.newest if keys else None
    if isinstance(key, UserKey):
        from .rpc.client_peer import ClientPeer  # It needs `cryptography`, which is optional.

        return ClientPeer(key.shared, key.private, key.cluster)
    return Peer(key)


def _give_keys(peer: Peer, keys: Optional[Keys]) -> None:
    """Sets the keys for the next connections of a peer that `_peer` made from the same kind of keys."""
    if not keys:
        return
    if isinstance(keys.newest, UserKey):
        from .rpc.client_peer import ClientPeer

        assert isinstance(peer, ClientPeer)
        users = [key for key in (keys.newest, keys.old) if isinstance(key, UserKey)]
        peer.use_keys(keys.newest.private, {key.cluster: key.shared for key in users})
    else:
        assert not isinstance(keys.old, UserKey)
        peer.key, peer.old_key = keys.newest, keys.old


def shared(work: Any) -> asyncio.Task[Any]:
    """A task that may fail after its caller has stopped waiting."""
    task: asyncio.Task[Any] = asyncio.ensure_future(work)
    task.add_done_callback(result_of)
    return task


async def as_value(work: Callable[[], Awaitable[T]]) -> Union[T, Exception]:
    """Returns the exception of some work instead of raising it. A task that outlives its client may fail while
    `asyncio.run` ends, which would log that."""
    try:
        return await work()
    except Exception as error:
        return error


def unwrap(value: Union[T, Exception]) -> T:
    """Raises what `as_value` has caught."""
    if isinstance(value, Exception):
        raise value
    return value


def is_over(task: Optional[asyncio.Task[Any]]) -> bool:
    return task is None or task.done()


def result_of(task: Optional[asyncio.Task[T]]) -> Optional[T]:
    """The result of a task that ended well."""
    return task.result() if task and task.done() and not task.cancelled() and not task.exception() else None
