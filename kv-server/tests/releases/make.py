#!/usr/bin/env python3
"""Makes the fixture of a new release with that release's own binaries. README.md describes its contents."""

from __future__ import annotations

import argparse
import json
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "jepsen-tests/system"))
from recording import Recording
from rig import Cluster, Rig, Settings, eventually

MIB = 1024 * 1024
JOURNAL_FILE_MIB = 16
PACKED_SIZE_MAX = 1_000_000


class Release(Recording):
    """A single node with continuous backups."""

    def __init__(self, rig: Rig) -> None:
        options = {"http": None, "backup-to": rig.folder / "backups", "backup-key-file": rig.keygen("backup.key")}
        super().__init__(Cluster(rig, 1, options=options))

    def record(self, path: Path) -> None:
        self.cluster.up()
        self.kv("put", "saved/leased", "held", "--lease", self.grant_lease())
        # A value of 1 MiB makes the node save its state.
        self.write_keys("saved", 100, MIB)
        self.add_users()
        self.force_checkpoint()
        self.kv("snapshot", "save", "snapshot")
        in_snapshot = self.contents()

        # These writes are only in the log, so the next start must apply them.
        self.kv("put", "logged/leased", "held", "--lease", self.grant_lease())
        self.write_keys("logged", 100, 70_000)
        # More than 64 keys, for a bulk removal.
        self.kv("delete", "--prefix", "logged/small/")
        self.kv("delete", "saved/small/2")
        revision = self.write_with_token()
        eventually("a backup", lambda: (self.cluster.status().get("backup", {}).get("rev") or 0) >= revision)

        expected = {"snapshot": in_snapshot, "last": self.contents(), "token_rev": revision, "has_backups": True}
        (self.folder / "expected.json").write_text(json.dumps(expected))
        self.cluster.kill()
        self.cluster.data(1).rename(self.folder / "data")
        self.pack(path, ["data", "expected.json", "snapshot", "token", "backups", "backup.key"], PACKED_SIZE_MAX)

    def force_checkpoint(self) -> None:
        """Fills a journal file with failed swaps, which leave the state small."""
        for _ in range(JOURNAL_FILE_MIB):
            self.kv("cas", "history", "other", "-", stdin="." * (MIB - 100), code=4)
        database = self.cluster.data(1) / "sled/db"
        eventually("sled has the keys", lambda: b"k" * 4000 in database.read_bytes())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="commit of the release, which names the fixture")
    parser.add_argument("programs", type=Path, help="directory with its kv-server and kv-client")
    options = parser.parse_args()

    with Rig(Settings(options.programs.resolve())) as rig:
        Release(rig).record(Path(__file__).resolve().with_name(f"{options.commit}.tar.gz"))


if __name__ == "__main__":
    main()
