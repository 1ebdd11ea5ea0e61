#!/usr/bin/env python3
"""Makes the fixture of a release with that release's own binaries. README.md describes its contents."""

from __future__ import annotations

import argparse
import json
import os
import sys
import tarfile
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "jepsen-tests/system"))
from rig import Cluster, Failure, Rig, Settings, eventually, tools

MIB = 1024 * 1024
JOURNAL_FILE_MIB = 16
PACKED_SIZE_MAX = 1_000_000


def numbered_lines(size: int) -> str:
    """Returns a value that compresses well, but in which no chunk can stand for another."""
    return "".join(f"{offset:.<999}\n" for offset in range(0, size, 1000))[:size]


class Release:
    """A single node of a release, which writes as much of a fixture as it has the features for."""

    def __init__(self, rig: Rig) -> None:
        self.folder = rig.folder
        commands = rig.run(rig.kv_client, "--help")
        self.has_history = commands.says("\n  history ")
        self.has_leases = commands.says("\n  lease ")
        self.has_users = commands.says("\n  user ")
        self.has_backups = rig.run(rig.kv_server, "run", "--help").says("--backup-to")

        options: dict[str, object] = {"http": None}
        if self.has_backups:
            options |= {"backup-to": self.folder / "backups", "backup-key-file": rig.keygen("backup.key")}
        self.cluster = Cluster(rig, 1, options=options)
        self.kv = self.cluster.kv

    def ask(self, *arguments: object) -> list[Any]:
        return [json.loads(line) for line in self.kv("--output=json", *arguments).raw.splitlines()]

    def write_keys(self, prefix: str, large_size: int) -> None:
        if self.has_leases:
            # A new cluster refuses leases until it has raised its format level.
            [granted] = eventually("a lease", lambda: self.ask("lease", "grant", "720h"))
            self.kv("put", f"{prefix}/leased", "held", "--lease", granted["lease"])

        puts = [{"key": f"{prefix}/small/{number}", "value": f"value {number}"} for number in range(100)]
        puts += [
            {"key": f"{prefix}/empty", "value": ""},
            {"key": f"{prefix}/long/".ljust(4096, "k"), "value": "värde"},
        ]
        self.kv("batch", stdin="".join(json.dumps({"op": "put"} | put) + "\n" for put in puts))
        self.kv("put", os.fsdecode(b"\xff\x01"), "-", stdin=b"\0\xff\xfe")
        self.kv("txn", stdin=json.dumps({"delete": [f"{prefix}/small/0", f"{prefix}/small/1"]}))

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

    def force_checkpoint(self) -> None:
        """Fills a journal file with failed swaps, which leave the state small."""
        for _ in range(JOURNAL_FILE_MIB):
            self.kv("cas", "history", "other", "-", stdin="." * (MIB - 100), code=4)
        database = self.cluster.data(1) / "sled/db"
        eventually("sled has the keys", lambda: b"k" * 4000 in database.read_bytes())

    def write_with_token(self) -> int:
        """Commits a write whose client dies before it reports the outcome. Returns its revision."""
        # The client blocks on a full pipe. If it finished, the first release would close the token's session.
        script = '{ head -c 65536 /dev/zero; "$0" --output=json --token-file=token put last write; } | sleep 600'
        rig = self.cluster.rig
        client = rig.start("client", "sh", "-c", script, rig.kv_client, env=self.cluster.variables())
        [written] = eventually("the write is committed", lambda: self.ask("get", "last"))
        client.kill()
        self.kv("--token-file=token", "resolve")
        return int(written["mod_rev"])

    def wait_for_backup(self, revision: int) -> None:
        eventually("a backup", lambda: (self.cluster.status().get("backup", {}).get("rev") or 0) >= revision)

    def write(self) -> None:
        self.cluster.up()
        # A value of 1 MiB makes the node save its state.
        self.write_keys("saved", MIB)
        if self.has_users:
            self.add_users()
        self.force_checkpoint()
        self.kv("snapshot", "save", "snapshot")
        in_snapshot = self.contents()

        # These writes are only in the log, so the next start must apply them.
        self.write_keys("logged", 70_000)
        if self.has_history:
            # More than 64 keys, for a bulk removal.
            self.kv("delete", "--prefix", "logged/small/")
        self.kv("delete", "saved/small/2")
        revision = self.write_with_token()
        if self.has_backups:
            self.wait_for_backup(revision)

        expected = {
            "snapshot": in_snapshot,
            "last": self.contents(),
            "token_rev": revision,
            "has_backups": self.has_backups,
        }
        (self.folder / "expected.json").write_text(json.dumps(expected))
        self.cluster.kill()

    def contents(self) -> dict[str, object]:
        return {
            "keys": self.ask("list", "--values"),
            "history": self.ask("history", "history") if self.has_history else None,
            "leases": self.ask("lease", "list") if self.has_leases else [],
            "has_users": self.has_users,
        }

    def pack(self, path: Path) -> None:
        # It only reserves space, and the next start creates it again.
        (self.cluster.data(1) / "BALLAST").unlink()
        backups = ["backups", "backup.key"] if self.has_backups else []
        with tarfile.open(path, "w:gz") as archive:
            archive.add(self.cluster.data(1), "data")
            for name in ["expected.json", "snapshot", "token", *backups]:
                archive.add(self.folder / name, name)
        if path.stat().st_size > PACKED_SIZE_MAX:
            raise Failure(f"{path} has more than {PACKED_SIZE_MAX:,} bytes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="commit of the release, which names the fixture")
    parser.add_argument("--programs", type=Path, metavar="DIR", help="its binaries [default: build them from git]")
    options = parser.parse_args()

    programs = options.programs or tools.release(options.commit)
    with Rig(Settings(programs.resolve())) as rig:
        release = Release(rig)
        release.write()
        release.pack(Path(__file__).with_name(f"{options.commit}.tar.gz"))


if __name__ == "__main__":
    main()
