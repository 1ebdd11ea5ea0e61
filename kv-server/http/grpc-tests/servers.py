"""Server processes on 127.0.0.1: three nodes of ours, and one of etcd. They end with the test, however it ends."""

from __future__ import annotations

import contextlib
import itertools
import os
import socket
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from client import PATIENCE, Client, Failure, until

NODES = (1, 2, 3)

# Below the range from which the kernel assigns ports to clients: a node that starts again needs its own.
_PORTS = itertools.count(int(os.environ.get("PORTS", "24000")))


class Cluster:
    """Three nodes with HTTP ports, by their ids. Their data and logs are in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self.udp = {node: _free_address() for node in NODES}
        self.clients = {node: Client(_free_address()) for node in NODES}

    def start(self, node: int, programs: Path, options: Sequence[str] = ()) -> None:
        members = ",".join(f"{member}={address}" for member, address in self.udp.items())
        command = [str(programs / "kv-server"), "run", "--id", str(node), "--members", members]
        command += ["--data", str(self._folder / f"node{node}"), "--http", self.clients[node].address]
        self._processes[node] = _start([*command, *options], self._log(node))

    def stop(self, node: int) -> None:
        """Stops a node as an operator does."""
        self.check()
        process = self._processes.pop(node)
        process.terminate()
        if process.wait(PATIENCE) != 0:
            raise Failure(f"node {node} stopped with {process.returncode}")

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            self.check()
            return all(client.serves() for client in self.clients.values())

        until("all nodes answer reads", is_ready)

    def check(self) -> None:
        """Fails if a node has ended by itself."""
        for node, process in self._processes.items():
            if process.poll() is not None:
                raise Failure(f"node {node} ended with {process.returncode}\n{self.log_tail(node)}")

    def log_tail(self, node: int) -> str:
        lines = self._log(node).read_text(errors="replace").splitlines()
        return "\n".join([f"end of the log of node {node}:", *lines[-25:]])

    def close(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def _log(self, node: int) -> Path:
        return self._folder / f"node{node}.log"


@contextlib.contextmanager
def etcd(program: Path, folder: Path) -> Iterator[Client]:
    """Runs etcd with its default limits."""
    client = Client(_free_address())
    peer_url = f"http://{_free_address()}"
    options = {
        "data-dir": folder / "etcd",
        "listen-client-urls": f"http://{client.address}",
        "advertise-client-urls": f"http://{client.address}",
        "listen-peer-urls": peer_url,
        "initial-advertise-peer-urls": peer_url,
        "initial-cluster": f"default={peer_url}",
        # These two only save time.
        "unsafe-no-fsync": "true",
        "bcrypt-cost": 4,
    }
    process = _start([str(program), *(f"--{name}={value}" for name, value in options.items())], folder / "etcd.log")
    try:
        until("etcd answers reads", client.serves)
        yield client
    finally:
        process.kill()
        process.wait()


def _start(command: list[str], log: Path) -> subprocess.Popen[bytes]:
    with log.open("ab") as output:
        dies_with_us = ["setpriv", "--pdeathsig", "KILL", "--"]
        return subprocess.Popen(dies_with_us + command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def _free_address() -> str:
    while True:
        port = next(_PORTS)
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            return f"127.0.0.1:{port}"
