"""A steady load, and a model that knows the store at each revision without having read it."""

from __future__ import annotations

import itertools
import random
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import NamedTuple

from kv_client import Client, Lease
from rig import PATIENCE, eventually

from .configured import ConfiguredCluster, encode

# Part of all keys, values and names of users. It must not appear in the bucket.
MARK = "plaintext-marker"
# Its lease is so short that it may also expire in a restored cluster, before the test has looked.
EXPIRING = f"{MARK}/expiring"


class Row(NamedTuple):
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int


@dataclass
class Change:
    puts: dict[str, bytes]
    deletes: list[str]
    lease: int
    acknowledged_at: float


class Model:
    def __init__(self) -> None:
        self.changes: dict[int, Change] = {}
        self.revision = 0
        self.rows: dict[str, Row] = {}
        # The revision at which each lease ended.
        self.ended: dict[int, int] = {}
        # The newest revision at the time when each user was added.
        self.users: dict[str, int] = {}

    def record(self, revision: int, puts: dict[str, bytes], deletes: list[str], lease: int = 0) -> None:
        assert not self.changes or revision == self.revision + 1, f"revision {revision} follows {self.revision}"
        self.changes[revision] = Change(puts, deletes, lease, time.time())
        apply(self.rows, revision, self.changes[revision])
        self.revision = revision

    def end_lease(self, lease: int) -> None:
        keys = [key for key, row in self.rows.items() if row.lease == lease]
        if keys:
            self.record(self.revision + 1, {}, keys)
            self.ended[lease] = self.revision

    def rows_at(self, until: int) -> dict[str, Row]:
        rows: dict[str, Row] = {}
        for revision, change in self.changes.items():
            if revision <= until:
                apply(rows, revision, change)
        return rows


def apply(rows: dict[str, Row], revision: int, change: Change) -> None:
    for key in change.deletes:
        del rows[key]
    for key, value in change.puts.items():
        before = rows.get(key, Row(b"", revision, 0, 0, 0))
        rows[key] = Row(value, before.create_revision, revision, before.version + 1, change.lease)


class Load:
    """The only writer. Its session settles each write across elections, so no outcome stays unknown."""

    def __init__(self, cluster: ConfiguredCluster, seed: int) -> None:
        self.cluster = cluster
        self.model = Model()
        self.random = random.Random(seed)
        self.client = Client(cluster.endpoints, timeout=PATIENCE)
        self.leases: list[Lease] = []
        self.stopping = threading.Event()
        self.running: Future[None] | None = None
        self.put()

    def start(self) -> None:
        self.running = ThreadPoolExecutor(1).submit(self.write)

    def check(self) -> None:
        """Raises the error that has ended the load, if any."""
        if self.running and self.running.done():
            self.running.result()

    def stop(self) -> None:
        self.stopping.set()
        if self.running:
            self.running.result()

    def write(self) -> None:
        kinds = [self.put, self.delete, self.transact, self.put_with_lease, self.revoke, self.delete_prefix]
        for number in itertools.count():
            if self.stopping.wait(0.005):
                return
            if number % 300 == 100:
                self.add_user(f"{MARK}-{number}")
            (kind,) = self.random.choices(kinds, weights=[100, 30, 30, 30, 4, 1])
            kind()

    def key(self) -> str:
        return f"{MARK}/{self.random.randrange(10)}/{self.random.randrange(40)}"

    def value(self) -> bytes:
        (size,) = self.random.choices([0, 30, 2_000, 100_000], weights=[10, 200, 20, 1])
        return MARK.encode() + self.random.randbytes(size) if size else b""

    def put(self, lease: Lease | None = None) -> None:
        key = self.key()
        value = self.value()
        self.model.record(self.client.put(key, value, lease=lease).revision, {key: value}, [], lease.id if lease else 0)

    def delete(self) -> None:
        key = self.key()
        if key in self.model.rows:
            self.model.record(self.client.delete(key).revision, {}, [key])

    def transact(self) -> None:
        puts = {self.key(): self.value() for _ in range(3)}
        deletes = sorted({self.key(), self.key()}.intersection(self.model.rows).difference(puts))
        self.model.record(self.client.txn(put=puts, delete=deletes).revision, puts, deletes)

    def put_with_lease(self) -> None:
        if len(self.leases) < 4:
            self.leases.append(self.client.grant(3_600))
        self.put(self.random.choice(self.leases))

    def revoke(self) -> None:
        if self.leases:
            lease = self.leases.pop(0)
            lease.revoke()
            self.model.end_lease(lease.id)

    def delete_prefix(self) -> None:
        prefix = f"{MARK}/{self.random.randrange(10)}/"
        keys = [key for key in self.model.rows if key.startswith(prefix)]
        if keys:
            self.model.record(self.cluster.client("delete", "--prefix", prefix)["rev"], {}, keys)

    def add_user(self, name: str) -> None:
        self.cluster.client("user", "add", name, "--no-password")
        self.model.users[name] = self.model.revision

    def let_a_lease_expire(self) -> None:
        """Runs before `start`, so that the revision of the expiry is known."""
        lease = int(self.cluster.etcd(1, "lease/grant", {"TTL": 6})["ID"])
        answer = self.cluster.etcd(1, "kv/put", {"key": encode(EXPIRING), "lease": lease})
        self.model.record(int(answer["header"]["revision"]), {EXPIRING: b""}, [], lease)
        eventually("the end of a lease", lambda: "kvs" not in self.cluster.etcd(1, "kv/range", {"key": encode(EXPIRING)}))
        self.model.end_lease(lease)
