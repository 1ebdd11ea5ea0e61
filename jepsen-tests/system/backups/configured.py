"""Processes of the test: nodes, and an S3 server."""

from __future__ import annotations

import base64
import json
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from relay import Relay

NETWORK = "127.47.6"
KEY_ID = "test-key-id"
SECRET_KEY = "test-secret-key"


def wait_for(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    error = None
    while time.monotonic() < deadline:
        try:
            if holds():
                return
        except OSError as failure:
            error = failure
        time.sleep(0.1)
    raise AssertionError(f"waited in vain for {what} (last error: {error})")


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    if done.returncode != 0:
        raise OSError(f"{' '.join(map(str, command))} ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def start(stack: ExitStack, log: Path, *command: str | Path) -> subprocess.Popen[bytes]:
    """Starts a process that ends with `stack`."""
    with log.open("ab") as output:
        process = stack.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
    stack.callback(process.kill)
    return process


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Store:
    """`rclone serve s3`, which keeps each object as a file."""

    HOST = f"{NETWORK}.10"
    PORT = 9000
    # The nodes reach it through the relay at PORT.
    OWN_PORT = 9001

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.stack = stack
        self.folder = folder
        self.bucket = folder / "s3/bucket"
        self.bucket.mkdir(parents=True)
        self.url = f"s3://bucket/some/prefix?endpoint=http://{self.HOST}:{self.PORT}"
        self.credentials = folder / "credentials"
        self.credentials.touch(0o600)
        self.credentials.write_text(f"[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET_KEY}\n")
        self.relay = Relay((self.HOST, self.PORT), (self.HOST, self.OWN_PORT))
        self.start()

    def start(self) -> None:
        # Its cache of folders must not expire during the test: rclone 1.73 can deadlock when that meets a request.
        flags = f"--config /dev/null --addr {self.HOST}:{self.OWN_PORT} --auth-key {KEY_ID},{SECRET_KEY} --dir-cache-time 1h"
        command = ["rclone", "serve", "s3", *flags.split(), str(self.bucket.parent)]
        self.process = start(self.stack, self.folder / "s3.log", *command)
        wait_for("the S3 server", self.accepts)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def replace(self, file: Path, content: bytes | None) -> None:
        """Changes or removes an object behind the server's back. The server only sees that after a restart."""
        self.stop()
        if content is None:
            file.unlink()
        else:
            file.write_bytes(content)
        self.start()

    def accepts(self) -> bool:
        with socket.create_connection((self.HOST, self.OWN_PORT), timeout=5):
            return True

    def files(self, folder: str = "*") -> list[Path]:
        """Returns the objects below a folder of the backups, oldest first."""
        return sorted(path for path in self.bucket.glob(f"some/prefix/*/{folder}/**/*") if path.is_file())


class Cluster:
    """Nodes with a configuration file each. Node N has the address NETWORK.N, for UDP and HTTP."""

    def __init__(self, stack: ExitStack, programs: Path, folder: Path, size: int, settings: dict[str, str]) -> None:
        self.stack = stack
        self.programs = programs
        self.folder = folder
        self.ids = range(1, size + 1)
        self.endpoints = ",".join(map(self.address, self.ids))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        folder.mkdir()
        for node in self.ids:
            own = {"id": node, "data": str(folder / f"data{node}"), "http": self.address(node)}
            lines = [f"{name} = {json.dumps(value)}" for name, value in {**own, **settings}.items()]
            lines += ["[members]", *(f'{member} = "{self.address(member)}"' for member in self.ids)]
            self.config(node).write_text("\n".join(lines))

    @staticmethod
    def address(node: int) -> str:
        return f"{NETWORK}.{node}:7301"

    def config(self, node: int) -> Path:
        return self.folder / f"node{node}.toml"

    def server(self, *arguments: str, node: int = 1) -> str:
        """Runs a command of kv-server with the settings of a node."""
        return run(self.programs / "kv-server", *arguments, "--config", self.config(node))

    def start(self, *nodes: int) -> None:
        for node in nodes:
            command = [str(self.programs / "kv-server"), "run", "--config", str(self.config(node))]
            self.processes[node] = start(self.stack, self.folder / f"node{node}.log", *command)

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            assert self.processes[node].poll() is None, f"node {node} has ended by itself"
            self.processes[node].kill()
        for node in nodes:
            self.processes[node].wait()

    def client(self, *arguments: str, timeout: str = "60s") -> Any:
        flags = ["--endpoints", self.endpoints, "--output", "json", "--timeout", timeout]
        return json.loads(run(self.programs / "kv-client", *flags, *arguments))

    def status(self) -> Any:
        return self.client("status", timeout="1s")

    def backed_up_revision(self) -> int:
        return int(self.status().get("backup", {}).get("rev") or 0)

    def wait_until_healthy(self) -> None:
        wait_for("a healthy cluster", lambda: self.client("status", "--check", timeout="1s"))

    def leader(self) -> int:
        """Returns the number in the address of the leader."""
        found: list[int] = []

        def find() -> list[int]:
            leading = [node["address"] for node in self.status()["nodes"] if node.get("role") == "leader"]
            found[:] = [node for node in self.ids if [self.address(node)] == leading]
            return found

        wait_for("one leader", find)
        return found[0]

    def etcd(self, node: int, path: str, request: dict[str, object]) -> Any:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.address(node)}/v3/{path}", json.dumps(request).encode(), 30) as answer:
            return json.load(answer)
