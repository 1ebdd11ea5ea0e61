"""The writes and the expected contents that all fixtures have in common."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from rig import Cluster, Failure, eventually


def numbered_lines(size: int) -> str:
    """Returns a value that compresses well, but in which no chunk can stand for another."""
    return "".join(f"{offset:.<999}\n" for offset in range(0, size, 1000))[:size]


class Recording:
    """A cluster of released binaries, whose directories become a fixture."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.rig = cluster.rig
        self.folder = cluster.rig.folder
        self.kv = cluster.kv

    def ask(self, *arguments: object) -> list[Any]:
        return [json.loads(line) for line in self.kv("--output=json", *arguments).raw.splitlines()]

    def txn(self, transaction: object, code: int = 0) -> None:
        self.kv("txn", stdin=json.dumps(transaction), code=code)

    def grant_lease(self) -> str:
        [granted] = self.ask("lease", "grant", "720h")
        return str(granted["lease"])

    def write_keys(self, prefix: str, count: int, large_size: int) -> None:
        """Writes `count` small keys, keys and values of unusual sizes, and versions of the key `history`."""
        puts = [{"key": f"{prefix}/small/{number}", "value": f"value {number}"} for number in range(count)]
        puts += [
            {"key": f"{prefix}/empty", "value": ""},
            {"key": f"{prefix}/long/".ljust(4096, "k"), "value": "värde"},
        ]
        self.kv("batch", stdin="".join(json.dumps({"op": "put"} | put) + "\n" for put in puts))
        self.kv("put", os.fsdecode(b"\xff\x01"), "-", stdin=b"\0\xff\xfe")
        self.txn({"delete": [f"{prefix}/small/0", f"{prefix}/small/1"]})

        self.kv("put", "history", f"{prefix} 1")
        self.kv("delete", "history")
        self.kv("put", "history", f"{prefix} 2")
        # The index keeps values of up to 4 KiB, and a row has at most 16 KiB.
        for size in (5_000, large_size):
            self.kv("put", f"{prefix}/large/{size}", "-", stdin=numbered_lines(size))

    def add_users(self) -> None:
        self.kv("role", "add", "app")
        self.kv("role", "grant-permission", "app", "read", "saved/", "--prefix")
        self.kv("user", "add", "alice", "--password-file=-", stdin="an old password\n")
        self.kv("user", "grant-role", "alice", "app")
        self.kv("user", "add", "root", "--no-password")
        self.kv("user", "grant-role", "root", "root")
        self.kv("auth", "enable")

    def write_with_token(self) -> int:
        """Commits a write whose client dies before it reports the outcome. Returns its revision."""
        # The client blocks on a full pipe, so it never closes the token's session.
        script = '{ head -c 65536 /dev/zero; "$0" --output=json --token-file=token put last write; } | sleep 600'
        client = self.rig.start("client", "sh", "-c", script, self.rig.kv_client, env=self.cluster.variables())
        [written] = eventually("the write is committed", lambda: self.ask("get", "last"))
        client.kill()
        self.kv("--token-file=token", "resolve")
        return int(written["mod_rev"])

    def contents(self, *, has_versions: bool = True, has_users: bool = True) -> dict[str, object]:
        return {
            "keys": self.ask("list", "--values"),
            "history": self.ask("history", "history") if has_versions else None,
            "leases": self.ask("lease", "list") if has_versions else [],
            "has_users": has_users,
        }

    def pack(self, path: Path, names: list[str], size_max: int) -> None:
        """Packs files and directories of the scenario's folder."""
        # The ballast only reserves space, and the next start creates it again. The large files are mostly zeros.
        options = ["--exclude=BALLAST", "--sparse", "--hole-detection=raw", "--owner=0", "--group=0", "--numeric-owner"]
        for file in [*self.folder.glob("*/JOURNAL.*"), *self.folder.glob("*/sled/db")]:
            self.rig.run("fallocate", "--dig-holes", file)
        self.rig.run("tar", "--create", "--use-compress-program=gzip -9", *options, "--file", path, *names)
        if path.stat().st_size > size_max:
            raise Failure(f"{path} has more than {size_max:,} bytes")
