"""Socket buffers of watchers that read nothing (kv-server/design/overload.md)."""

from __future__ import annotations

import socket
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.parse import urlsplit

from rig import Cluster, Rig, eventually

STALLED_COUNT = 800
CHANGE_COUNT = 10


def stalled_watcher(url: str) -> socket.socket:
    address = urlsplit(url)
    watcher = socket.socket()
    watcher.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    watcher.connect((address.hostname, address.port))
    watcher.sendall(f"GET /watch/w HTTP/1.1\r\nHost: {address.netloc}\r\n\r\n".encode())
    watcher.recv(1)
    return watcher


def put(url: str, key: str, value: bytes) -> None:
    urllib.request.urlopen(urllib.request.Request(f"{url}/kv/{key}", value, method="PUT"), timeout=60).close()


def test_only_stalled_watchers_are_closed_and_no_write_is_refused(rig: Rig) -> None:
    cluster = Cluster(rig, 1, options={"memory": "256MiB"}).up()
    url = cluster.url(1)
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor())
        healthy = stack.enter_context(urllib.request.urlopen(f"{url}/watch/w", timeout=60))
        stalled = [stack.enter_context(stalled_watcher(url)) for _ in range(STALLED_COUNT)]
        last_change = pool.submit(next, (line for line in healthy if b'"w-last"' in line))

        for number in range(CHANGE_COUNT):
            put(url, f"w{number}", b"x" * 40_000)
        cluster.processes[1].wait_for_output("socket buffers take too much memory")
        eventually("a reset", lambda: any(it.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) for it in stalled))

        put(url, "w-last", b"1")
        last_change.result()
