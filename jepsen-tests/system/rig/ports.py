"""Free ports that stay reserved while their server is down."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from pathlib import Path

from .errors import Failure

# The tests in Rust and those of the Python client take ports from 10,000 to 32,767.
CANDIDATES: list[int] = [*range(61_000, 65_536), *range(8_000, 10_000)]


def reserve(stack: ExitStack) -> int:
    """Returns a port of 127.0.0.1 that is free for TCP and UDP. No other rig takes it until `stack` is closed."""
    # The kernel could give an ephemeral port to a client while a node restarts.
    first, last = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    for port in CANDIDATES:
        if first <= port <= last:
            continue

        # An abstract socket is a lock that has the same scope as the port, and ends with its process.
        lock = socket.socket(socket.AF_UNIX)
        try:
            lock.bind(f"\0kv-rig-port-{port}")
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                _probe(port, kind)
        except OSError:
            lock.close()
        else:
            stack.enter_context(lock)
            return port
    raise Failure(f"no port is free outside the ephemeral range ({first} to {last})")


def accepts(port: int) -> bool:
    """Returns whether a TCP port of 127.0.0.1 accepts connections."""
    with socket.socket() as probe:
        probe.settimeout(5)
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _probe(port: int, kind: socket.SocketKind) -> None:
    with socket.socket(type=kind) as probe:
        probe.bind(("127.0.0.1", port))
