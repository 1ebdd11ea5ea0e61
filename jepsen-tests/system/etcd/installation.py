"""Members that an installer has set up for etcd, and whose program can be swapped for ours."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from rig import Ended, Etcd, Rig, eventually, flags, tools

from .programs import Etcdctl, as_etcd


class Installation(Etcd):
    """Runs our server as `etcd`, unless `use_etcd` was called. `own` has further flags of single members."""

    def __init__(self, rig: Rig, size: int = 3, options: Mapping[str, object] | None = None) -> None:
        super().__init__(rig, size, options={"log-level": "info", **(options or {})})
        self.own: dict[int, dict[str, object]] = {node: {} for node in self.ids}
        # Members whose peer URL has https://.
        self.with_tls: set[int] = set()
        self.use_ours()

    def use_ours(self) -> Installation:
        as_etcd(self.rig)
        self.program = self.rig.folder / "bin/etcd"
        return self

    def use_etcd(self) -> Installation:
        self.program = tools.etcd()
        return self

    def peer_url(self, node: int) -> str:
        return f"{'https' if node in self.with_tls else 'http'}://{self.addresses[node]}"

    def command(self, node: int) -> Sequence[object]:
        urls = {
            "listen-peer-urls": self.peer_url(node),
            "listen-client-urls": self.url(node),
            "advertise-client-urls": self.url(node),
        }
        return [self.program, *flags(self._identity(node) | urls | self.options | self.own[node])]

    def client(self, node: int = 1, *options: str) -> Etcdctl:
        return Etcdctl(self.rig, f"--endpoints={self.url(node)}", *options)

    def attempt(self, *arguments: object, node: int = 1) -> Ended:
        """Runs etcdctl with little patience. It may fail."""
        return self.rig.run(
            tools.etcdctl(), f"--endpoints={self.url(node)}", "--command-timeout=2s", *arguments, code=None
        )

    def value(self, key: str, node: int = 1) -> str:
        return self.ctl("get", key, "--print-value-only", node=node).stdout.strip()

    def rows(self, node: int = 1, *options: str) -> list[Any]:
        """Returns all keys with their values, revisions, versions and leases."""
        rows: list[Any] = self.ctl("get", "", "--prefix", "--write-out=json", *options, node=node).json().get("kvs", [])
        return rows

    def status(self, node: int) -> Any:
        return self.ctl("endpoint", "status", "--write-out=json", node=node).json()[0]["Status"]

    def leader(self) -> int:
        def find() -> int | None:
            statuses = {node: self.status(node) for node in self.processes}
            return next((node for node, it in statuses.items() if it.get("leader") == it["header"]["member_id"]), None)

        return eventually("a leader", find)

    def member_id(self, node: int, asked: int) -> str:
        pattern = rf"^(\w+), started, etcd{node},"
        listed = eventually(f"etcd{node} is listed", lambda: re.search(pattern, self._members(asked), re.MULTILINE))
        return listed[1]

    def wait_for_voters(self, count: int, asked: int = 1) -> None:
        def has_them() -> bool:
            rows = self._members(asked).splitlines()
            return len(rows) == count and all(", started, " in row and row.endswith("false") for row in rows)

        eventually(f"{count} voters", has_them)

    def add_again(self, node: int, asked: int) -> None:
        """Adds a member whose folder is empty, and starts it."""
        command = ["member", "add", f"etcd{node}", f"--peer-urls={self.peer_url(node)}"]
        output = eventually(f"etcd{node} is added", lambda: self.ctl(*command, node=asked)).stdout
        [members] = re.findall('ETCD_INITIAL_CLUSTER="(.*)"', output)
        self.own[node] |= {"initial-cluster": members, "initial-cluster-state": "existing"}
        self.start(node)
        self.wait_until_ready()

    def _members(self, asked: int) -> str:
        return self.ctl("member", "list", node=asked).stdout

    def _identity(self, node: int) -> dict[str, object]:
        return super()._identity(node) | {
            "initial-advertise-peer-urls": self.peer_url(node),
            "initial-cluster": ",".join(f"etcd{it}={self.peer_url(it)}" for it in self.ids),
        }


def digests(folder: Path) -> dict[Path, str]:
    """Returns the hash of each file below a folder."""
    return {file: hashlib.sha256(file.read_bytes()).hexdigest() for file in folder.rglob("*") if file.is_file()}
