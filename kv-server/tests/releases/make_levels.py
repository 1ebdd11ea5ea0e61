#!/usr/bin/env python3
"""Makes the fixtures of three members that were killed at a format level below 10. README.md describes their contents."""

from __future__ import annotations

import argparse
import base64
import itertools
import json
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "jepsen-tests/system"))
from recording import Recording
from rig import PATIENCE, Cluster, Failure, Rig, Settings, eventually

LEVELS = range(10)
PACKED_SIZE_MAX = 100_000

# The format levels at which features begin.
VERSIONS, TERMS, COMPACTION, USERS, USER_KEYS, FOUNDING, ALARMS, INCREMENTS = 1, 2, 4, 5, 6, 7, 8, 9

# The leader, which saves no state; the follower that saves its state; and the follower that lags.
REPLAYING, SAVED, LAGGING = 1, 2, 3

# More plain rows than one step of their conversion takes.
MANY_PLAIN_KEYS = 520
TRANSACTION_KEYS = 20
WRITERS = 3
ACKNOWLEDGED_MIN = 10


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def levels_up_to(level: int) -> list[int]:
    """Returns the levels through which a cluster goes, so that commands also meet the rows of earlier levels."""
    earlier = max(level - 1, 0)
    return sorted({earlier if earlier >= FOUNDING else 0, earlier, level})


class Level(Recording):
    """Three members that `format_level_max` holds at a level."""

    def __init__(self, rig: Rig, level: int) -> None:
        super().__init__(Cluster(rig, options={"enable-faults": "true"}, key_file=rig.keygen()))
        self.level = level
        self.has_users = False
        # Headers of HTTP requests, with the token of a login once there are users.
        self.headers: dict[str, str] = {}
        # Leases with keys, which the next level changes.
        self.earlier_leases: tuple[str, str] | None = None
        self.compacted = 0
        self.acknowledged: list[dict[str, object]] = []

    def record(self, path: Path) -> None:
        for level in levels_up_to(self.level):
            self.restart_at(level)
            if level == self.level:
                self.cluster.kill(LAGGING)
            self.write_at(level)

        token_revision = self.write_with_token()
        expected = {
            "members": self.cluster.addresses,
            "contents": self.contents(has_versions=self.level >= VERSIONS, has_users=self.has_users),
            "changes": self.changes() if self.level >= VERSIONS else None,
            "token_rev": token_revision,
        }
        written = self.node_status(REPLAYING)["applied"]

        # A node saves its state when it is stopped. The others must reach that state from the log.
        eventually("the follower has applied all", lambda: self.node_status(SAVED)["applied"] >= written)
        self.cluster.stop(SAVED)
        self.cluster.start(SAVED)
        self.lead(REPLAYING)
        self.kill_under_load()
        self.check_directories(written)

        expected |= {"acknowledged": self.acknowledged, "killed_ms": int(time.time() * 1000)}
        (self.folder / "expected.json").write_text(json.dumps(expected))
        directories = [self.cluster.data(node).name for node in self.cluster.ids]
        self.pack(path, [*directories, "expected.json", "token", "unsettled-token"], PACKED_SIZE_MAX)

    def restart_at(self, level: int) -> None:
        self.cluster.kill()
        self.cluster.options["format-level-max"] = level
        self.cluster.up()

        def has_switched(node: int) -> bool:
            return bool(self.node_status(node).get("counters", {}).get("format_level") == level)

        eventually(f"level {level}", lambda: all(map(has_switched, self.cluster.ids)))
        self.lead(REPLAYING)

    def lead(self, node: int) -> None:
        self.cluster.wait_until_ready()
        eventually(f"node {node} leads", lambda: self.kv("leader", "move", node) and self.cluster.leader() == node)

    def node_status(self, node: int) -> Any:
        return next(view for view in self.cluster.status()["nodes"] if view["address"] == self.cluster.addresses[node])

    def etcd(self, method: str, request: object, node: int = REPLAYING) -> Any:
        call = urllib.request.Request(f"{self.cluster.url(node)}/v3/{method}", json.dumps(request).encode(), self.headers)
        with urllib.request.urlopen(call, timeout=PATIENCE) as answer:
            return json.load(answer)

    def write_at(self, level: int) -> None:
        """Sends the commands that a level has. Their effects stay in the state, so that they count in its hash."""
        prefix = f"level{level}"
        if level >= USERS:
            self.write_users(level)
        self.write_keys(prefix, 4, 20_000)
        self.kv("cas", f"{prefix}/swapped", "--absent", "first")
        self.kv("cas", f"{prefix}/swapped", "first", "second")
        self.kv("cas", f"{prefix}/swapped", "first", "third", code=4)
        self.txn({"if": [{"key": f"{prefix}/swapped", "absent": True}], "put": {f"{prefix}/never": ""}}, code=4)
        if level == 0:
            count = MANY_PLAIN_KEYS if self.level == 0 else TRANSACTION_KEYS
            for first in range(0, count, TRANSACTION_KEYS):
                self.txn({"put": {f"plain/{first + number:03}": "first" for number in range(TRANSACTION_KEYS)}})
            self.kv("put", "plain/001", "second")
        if level >= COMPACTION:
            self.compacted = self.ask("get", "history")[0]["create_rev"] - 3
            self.etcd("kv/compaction", {"revision": self.compacted})
        if level >= VERSIONS:
            self.write_transactions(prefix, level)
            self.write_leases(prefix)
        if level >= TERMS:
            self.write_as_etcd(prefix, level)
        if level >= ALARMS:
            for action in ("ACTIVATE", "DEACTIVATE"):
                self.etcd("maintenance/alarm", {"action": action, "alarm": "NOSPACE", "memberID": REPLAYING})
        if level >= INCREMENTS:
            self.kv("incr", f"{prefix}/counter", 7)
            self.txn({"put": {f"{prefix}/counted": ""}, "increment": {f"{prefix}/counter": -2, f"{prefix}/other": 1}})

    def write_users(self, level: int) -> None:
        login = {"name": "operator", "password": "another old password"}
        if not self.has_users:
            self.kv("put", "saved/empty", "")
            self.add_users()
            self.kv("user", "add", login["name"], "--password-file=-", stdin=login["password"])
            self.kv("user", "grant-role", login["name"], "root")
            self.has_users = True
        self.headers = {"Authorization": self.etcd("auth/authenticate", login)["token"]}

        user = f"user{level}"
        self.etcd("auth/user/add", {"name": user, "password": "first"})
        self.etcd("auth/user/changepw", {"name": user, "password": "second"})
        self.etcd("auth/user/grant", {"user": user, "role": "app"})
        if level >= USER_KEYS:
            self.kv("user", "new-key", user, f"{user}.key")

    def write_transactions(self, prefix: str, level: int) -> None:
        # More than 64 keys, for a bulk removal.
        count = 70 if level == self.level else 3
        self.txn({"put": {f"{prefix}/range/{number}": "" for number in range(count)}})
        self.kv("delete", "--prefix", f"{prefix}/range/")

        # The operations are not in the order of their keys.
        puts = [{"put": f"{prefix}/{name}", "value": name} for name in "za"]
        self.txn({"then": [puts[0], {"delete_prefix": f"{prefix}/small/"}, {"get": "history"}, puts[1]]})
        self.txn({"if": [{"key": "history", "absent": True}], "then": [], "else": [{"delete": f"{prefix}/z"}]})
        self.txn({"put": {"plain/002": prefix}, "delete": [f"plain/{level:03}"] if level > 2 else []})

    def write_leases(self, prefix: str) -> None:
        kept, spare, revoked = self.grant_lease(), self.grant_lease(), self.grant_lease()
        for name, lease in {"a": kept, "b": kept, "c": kept, "d": spare, "e": revoked, "f": revoked, "g": revoked}.items():
            self.kv("put", f"{prefix}/leased/{name}", "held", "--lease", lease)
        self.kv("put", f"{prefix}/leased/a", "permanent")
        self.kv("delete", f"{prefix}/leased/b")
        self.kv("put", f"{prefix}/leased/e", "moved", "--lease", spare)
        self.kv("lease", "renew", kept)
        self.kv("lease", "revoke", revoked)

        if self.earlier_leases:
            joined, ended = self.earlier_leases
            self.kv("put", f"{prefix}/leased/late", "held", "--lease", joined)
            self.kv("lease", "revoke", ended)
        self.earlier_leases = (kept, spare)

        # From level 4 on, the lease of one key ends with that key.
        for name in ("kept", "deleted"):
            self.kv("put", f"{prefix}/ttl/{name}", "held", "--ttl=720h")
        self.kv("delete", f"{prefix}/ttl/deleted")
        self.kv("put", f"{prefix}/ttl/expired", "held", "--ttl=1s")
        eventually("the key expires", lambda: self.kv("get", f"{prefix}/ttl/expired", code=3))

    def write_as_etcd(self, prefix: str, level: int) -> None:
        lease = 1_000_000 + level
        self.etcd("lease/grant", {"ID": lease, "TTL": 1_000_000})
        key = encode(f"{prefix}/etcd/b")
        self.etcd("kv/put", {"key": key, "value": encode("first"), "lease": lease})
        operations = [
            {"request_put": {"key": key, "value": encode("second"), "ignore_lease": True, "prev_kv": True}},
            {"request_txn": {"success": [{"request_put": {"key": encode(f"{prefix}/etcd/a")}}]}},
            {"request_delete_range": {"key": encode(f"{prefix}/large/5"), "range_end": encode(f"{prefix}/large/6")}},
        ]
        self.etcd("kv/txn", {"compare": [{"key": key, "target": "VERSION", "version": 1}], "success": operations})

    def changes(self) -> dict[str, object]:
        """Returns all events of the history, up to the write with the token."""
        after = max(self.node_status(REPLAYING)["counters"]["history_oldest_rev"], self.compacted)
        command = [self.rig.kv_client, "--quiet", "--output=json", "watch", f"--after={after}"]
        watch = self.rig.start("watch", *command, env=self.cluster.variables())
        watch.wait_for_output('"key":"last".*\n')
        watch.kill()
        return {"after": after, "events": [json.loads(line) for line in watch.output().splitlines()]}

    def write_until_killed(self, writer: int) -> None:
        """Puts new keys through the follower, and notes those that were acknowledged."""
        for number in itertools.count():
            key, value = f"load/{writer}/{number}", str(number)
            try:
                answer = self.etcd("kv/put", {"key": encode(key), "value": encode(value)}, SAVED)
            except OSError:
                return
            self.acknowledged.append({"key": key, "value": value, "rev": int(answer["header"]["revision"])})
            # An unlimited load would make the leader save its state.
            time.sleep(0.05)

    def kill_under_load(self) -> None:
        """Cuts the leader off when it gets the write `unsettled`, and kills both members."""
        leader = f"--endpoints={self.cluster.addresses[REPLAYING]}"
        with ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(self.write_until_killed, writer) for writer in range(WRITERS)]
            try:
                eventually("writes are acknowledged", lambda: len(self.acknowledged) >= ACKNOWLEDGED_MIN)
                # The command waits for the lagging member until its timeout.
                self.kv("--timeout=500ms", "fault", "isolate", REPLAYING, "--at-next-write")
                self.kv(leader, "--timeout=1s", "--token-file=unsettled-token", "put", "unsettled", "write", code=6)
                if any(writer.done() for writer in writers):
                    raise Failure("the load has ended before the kill")
            finally:
                self.cluster.kill()
        for writer in writers:
            writer.result()

    def check_directories(self, written: int) -> None:
        """Checks that each member has played its part. `written` is the index of the last entry before the load."""
        ends = {}
        for node in self.cluster.ids:
            inspected = self.rig.run(self.rig.kv_server, "inspect", "--output=json", self.cluster.data(node))
            ends[node] = inspected.json()["last_log"]["index"]
        if not ends[LAGGING] < written < ends[SAVED] < ends[REPLAYING]:
            raise Failure(f"the logs must have different ends: {ends}")

        # A journal has a key once for its log entry, and again if the state was saved.
        copies = self.copies_in_journals(f"level{self.level}/empty")
        if copies[REPLAYING] != 1 or copies[SAVED] < 2 or copies[LAGGING] != 0:
            raise Failure(f"only node {SAVED} must have saved the writes of the last level: {copies}")
        copies = self.copies_in_journals("unsettled")
        if copies != {REPLAYING: 1, SAVED: 0, LAGGING: 0}:
            raise Failure(f"only the leader must have the unsettled write: {copies}")
        self.rig.say(f"level {self.level}: the logs end at {ends}")

    def copies_in_journals(self, key: str) -> dict[int, int]:
        journals = {node: self.cluster.data(node).glob("JOURNAL.*") for node in self.cluster.ids}
        return {node: sum(file.read_bytes().count(key.encode()) for file in files) for node, files in journals.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="directory with kv-server and kv-client of 0b4327b")
    parser.add_argument("levels", type=int, nargs="*", default=LEVELS, help="levels to record [default: all]")
    options = parser.parse_args()

    for level in options.levels:
        with Rig(Settings(options.programs.resolve())) as rig:
            Level(rig, level).record(Path(__file__).resolve().with_name(f"level-{level}.tar.gz"))


if __name__ == "__main__":
    main()
