"""Backs up three nodes under load, and compares restores with a model."""

from __future__ import annotations

import base64
import random
import re
import time
from collections.abc import Callable
from datetime import datetime, timezone
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from rig import S3, Rig, eventually

from .configured import ConfiguredCluster
from .model import EXPIRING, MARK, Load, Row

# The promise for a loss of all machines, with the default `backup_every`.
LOSS_SECONDS_MAX = 10
RANDOM_RESTORES = 5


class Segment(NamedTuple):
    """Object with the changes after the revision `begin`, up to `end`."""

    file: Path
    begin: int
    end: int

    @staticmethod
    def of(file: Path) -> Segment:
        _time, begin, _index, end, *_ = file.name.split("-")
        return Segment(file, int(begin), int(end))

    @property
    def revisions(self) -> range:
        return range(self.begin + 1, self.end + 1)


class Story:
    """Three nodes with a load. `place` has the settings that say where their backups go."""

    def __init__(self, rig: Rig, place: dict[str, object]) -> None:
        self.rig = rig
        self.random = random.Random(rig.seed)
        self.settings = place | {"backup-key-file": rig.keygen("backup.key")}
        self.cluster = ConfiguredCluster(rig, options=self.settings).up()
        self.cluster.wait_until_healthy()

        self.load = Load(self.cluster, rig.seed)
        rig.cleanup.callback(self.load.client.close)
        rig.cleanup.callback(self.load.stopping.set)
        self.model = self.load.model
        self.restores = 0

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        def check() -> object:
            self.load.check()
            return holds()

        eventually(what, check)

    def backup_status(self) -> Any:
        return self.cluster.status().get("backup", {})

    def wait_for_writes(self, count: int) -> None:
        goal = self.model.revision + count
        self.wait(f"{count} writes", lambda: self.model.revision >= goal)

    def wait_for_backup(self) -> None:
        goal = self.model.revision
        self.wait(f"a backup of revision {goal}", lambda: self.cluster.backed_up_revision() >= goal)

    def restorable(self) -> list[int]:
        """Returns the revisions that `backup list` offers. The history bridges each fault, so they have no gap."""
        (backups,) = self.cluster.server("backup", "list", "--output", "json").json()["clusters"]
        chain, *later = backups["chains"]
        # The last snapshot may have overtaken the last segment.
        assert [it["last_rev"] - it["first_rev"] for it in later] in ([], [0]) and not backups["problems"], backups
        return [revision for revision in self.model.changes if chain["first_rev"] <= revision <= chain["last_rev"]]

    def cluster_without_data(self, size: int = 1) -> ConfiguredCluster:
        self.restores += 1
        cluster = ConfiguredCluster(self.rig, size, name=f"restored{self.restores}-", options=self.settings)
        # The new machines take the addresses of the lost ones.
        cluster.addresses = {node: self.cluster.addresses[node] for node in cluster.ids}
        return cluster

    def restore(self, until: str, size: int = 1) -> ConfiguredCluster:
        """Restores and starts a cluster. One of a single node makes no backups."""
        cluster = self.cluster_without_data(size)
        for node in cluster.ids:
            cluster.server("restore", "--until", until, node=node)
        if size == 1:
            cluster.options.clear()
        cluster.start(*cluster.ids)
        cluster.wait_until_healthy()
        return cluster

    def compare(self, cluster: ConfiguredCluster, revision: int, node: int = 1) -> None:
        answer = cluster.etcd(node, "kv/range", {"key": "AA==", "range_end": "AA=="})
        assert int(answer["header"]["revision"]) > self.model.revision, "the new cluster repeats revisions"
        found = {}
        for item in answer.get("kvs", []):
            numbers = [int(item.get(name, 0)) for name in Row._fields[1:]]
            found[base64.b64decode(item["key"]).decode()] = Row(base64.b64decode(item.get("value", "")), *numbers)
        expected = self.model.rows_at(revision)
        if EXPIRING not in found:
            expected.pop(EXPIRING, None)
        for key in sorted({*found, *expected}):
            assert found.get(key) == expected.get(key), (
                f"{key} at revision {revision}: {found.get(key)!r:.300} instead of {expected.get(key)!r:.300}"
            )

        leases = {int(lease["ID"]) for lease in cluster.etcd(node, "lease/leases", {}).get("leases", [])}
        used = {row.lease for key, row in expected.items() if row.lease and key != EXPIRING}
        ended = {lease for lease, end in self.model.ended.items() if end <= revision}
        assert used <= leases, f"the leases {used - leases} are missing at revision {revision}"
        assert not ended & leases, f"the leases {ended & leases} are back at revision {revision}"

        users = cluster.etcd(node, "auth/user/list", {}).get("users", [])
        for name, added_after in self.model.users.items():
            # Adding a user takes no revision, so either answer is right for the revision just before.
            if added_after != revision:
                assert (name in users) == (added_after < revision), f"the user {name} at revision {revision}"

    def check_restore(self, until: str, revision: int) -> None:
        cluster = self.restore(until)
        self.compare(cluster, revision)
        cluster.kill(1)

    def expect_failure(self, named: str, *command: str) -> int:
        """Runs a command that must fail with `named` in its message. Returns the revision that it offers instead."""
        ended = self.cluster_without_data().server(*command, code=None)
        assert ended.code != 0, f"{command} succeeded instead of naming {named}"
        message = ended.output
        offer = re.search(r"the last revision that can be reached is (\d+)", message)
        assert named in message and offer, message
        return int(offer[1])


class Faults(Story):
    """Steps with backups to S3. Each builds on the ones before it."""

    def __init__(self, rig: Rig) -> None:
        self.store = S3(rig)
        place = {"backup-to": self.store.url, "backup-credentials-file": self.store.credentials}
        super().__init__(rig, place | {"backup-full-every": "15s"})

    def files(self, folder: str = "*") -> list[Path]:
        """Returns the objects below a folder of the backups, oldest first."""
        return sorted(path for path in self.store.prefix.glob(f"*/{folder}/**/*") if path.is_file())

    def the_first_backup_and_a_lease_that_expires(self) -> None:
        self.wait_for_backup()
        self.first_backed_up = self.model.revision
        self.load.let_a_lease_expire()
        self.load.start()

    def kill_the_uploader_twice(self) -> None:
        for _ in range(2):
            self.wait_for_writes(self.random.randrange(50, 250))
            leader = self.cluster.leader()
            self.cluster.kill(leader)
            self.wait_for_writes(50)
            self.cluster.start(leader)
            self.cluster.wait_until_healthy()

    def let_two_uploaders_overlap(self) -> None:
        """A paused leader wakes up with changes that its successor has already uploaded."""
        self.wait_for_writes(50)
        paused = self.cluster.processes[self.cluster.leader()]
        paused.pause()
        self.wait_for_writes(50)
        self.wait_for_backup()
        paused.resume()
        self.cluster.wait_until_healthy()

    def write_while_the_store_hangs_and_the_leader_moves(self) -> None:
        self.store.process.pause()
        self.wait("backups that fall behind", lambda: self.backup_status().get("age_ms", 0) > 3_000)
        self.wait_for_writes(50)
        successor = str(self.cluster.leader() % 3 + 1)
        # Another node takes the lead if this one is slow.
        self.wait("the move of the leader", lambda: self.cluster.client("leader", "move", successor))
        self.wait_for_writes(50)
        self.store.process.resume()
        self.wait_for_backup()

    def write_while_the_store_is_down(self) -> None:
        self.store.stop()
        self.wait("an error in the status", lambda: "cannot reach" in (self.backup_status().get("error") or ""))
        self.wait_for_writes(100)
        self.store.start()
        self.wait_for_backup()
        self.wait("a status without an error", lambda: self.backup_status().get("error", "") is None)

    def lose_all_machines(self) -> None:
        # Long enough to break the promise if the uploads had stopped now.
        end = time.monotonic() + LOSS_SECONDS_MAX + 1
        self.wait("the time to pass", lambda: time.monotonic() > end)
        self.load.stop()
        killed_at = time.time()
        self.cluster.kill(1, 2, 3)
        self.load.client.close()
        self.revisions = self.restorable()
        assert self.revisions[0] <= self.first_backed_up, "the oldest backups are gone"
        first_lost = self.model.changes.get(self.revisions[-1] + 1)
        loss = killed_at - first_lost.acknowledged_at if first_lost else 0
        print(f"        {len(self.revisions)} revisions can be restored; the writes of {loss:.1f} s are lost")
        assert loss <= LOSS_SECONDS_MAX
        self.cluster.server("backup", "verify")

    def find_no_plaintext(self) -> None:
        assert self.files()
        for file in self.files():
            assert MARK.encode() not in file.read_bytes(), f"{file} is not encrypted"
        for log in [self.rig.folder / f"node{node}.log" for node in self.cluster.ids]:
            assert S3.SECRET_KEY not in log.read_text(), f"{log} has the secret key"

    def restore_at_random_revisions(self) -> None:
        for revision in self.random.sample(self.revisions, RANDOM_RESTORES):
            self.check_restore(str(revision), revision)

    def restore_at_a_time(self) -> None:
        # The first changes are left out, because the test learns late of the expiry among them.
        revision = self.random.choice(self.revisions[10:-1])
        moment = datetime.fromtimestamp(self.model.changes[revision].acknowledged_at, timezone.utc)
        until = moment.isoformat(timespec="milliseconds")
        reached = self.cluster.server("backup", "verify", "--until", until, "--output", "json").json()["rev"]
        # The next write may have begun in the same millisecond.
        assert reached in (revision, revision + 1), f"{until} is revision {revision}, not {reached}"
        self.check_restore(until, reached)

    def name_a_damaged_and_a_missing_piece(self) -> None:
        # A later snapshot or an overlapping segment would take the place of the piece.
        for file in self.files("full")[1:]:
            self.store.replace(file, None)
        segments = [Segment.of(file) for file in self.files("changes")]
        needed = [it for it in segments if sum(it.end in other.revisions for other in segments) == 1]
        piece = self.random.choice([it for it in needed[1:-1] if it.revisions])
        content = piece.file.read_bytes()
        damaged = bytearray(content)
        damaged[self.random.randrange(len(damaged))] ^= 1
        self.store.replace(piece.file, bytes(damaged))
        reachable = self.expect_failure(f"{piece.file.name} is damaged", "backup", "verify")
        assert piece.begin <= reachable < piece.end
        assert self.expect_failure(piece.file.name, "restore", "--until", "latest") == reachable
        self.check_restore(str(reachable), reachable)
        self.store.replace(piece.file, None)
        assert self.expect_failure(f"between revisions {reachable} and", "backup", "verify") == reachable
        self.store.replace(piece.file, content)

    def restore_three_nodes_with_one_command_each(self) -> None:
        cluster = self.restore("latest", size=3)
        for node in cluster.ids:
            self.compare(cluster, self.revisions[-1], node)
        cluster.kill(cluster.leader())
        revision = cluster.client("put", "after", "the restore")["rev"]
        eventually("a backup of the new cluster", lambda: cluster.backed_up_revision() >= revision)


STEPS = [
    Faults.the_first_backup_and_a_lease_that_expires,
    Faults.kill_the_uploader_twice,
    Faults.let_two_uploaders_overlap,
    Faults.write_while_the_store_hangs_and_the_leader_moves,
    Faults.write_while_the_store_is_down,
    Faults.lose_all_machines,
    Faults.find_no_plaintext,
    Faults.restore_at_random_revisions,
    Faults.restore_at_a_time,
    Faults.name_a_damaged_and_a_missing_piece,
    Faults.restore_three_nodes_with_one_command_each,
]


def test_backups_to_s3_under_faults(rig: Rig) -> None:
    story = Faults(rig)
    for step in STEPS:
        step(story)
        rig.say(step.__name__.replace("_", " "))


@pytest.mark.gate
def test_backup_to_a_folder_and_restore(rig: Rig) -> None:
    story = Story(rig, {"backup-to": rig.folder / "backups"})
    story.wait_for_backup()
    story.load.start()
    story.wait_for_writes(150)
    story.load.stop()
    story.wait_for_backup()
    story.cluster.kill()
    story.load.client.close()

    story.cluster.server("backup", "verify")
    story.check_restore("latest", story.model.revision)
    story.check_restore("100", 100)
