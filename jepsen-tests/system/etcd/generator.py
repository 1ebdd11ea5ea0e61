"""Random requests on a few keys and leases, so that they often meet. Some of them are invalid."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from .messages import ALL_KEYS, Fields, Message, prefix

KEYS = [b"\0", b"a", b"a\0", b"a/", b"a/1", b"a/2", b"a/2/x", b"a0", b"b", b"b/1", b"b/2", b"c", b"c\xff", b"\xff\xff"]
LEASES = [1001, 1002, 1003, 2**62 + 1]
# Field of a comparison for each of its targets.
COMPARED_FIELDS = ["version", "create_revision", "mod_revision", "value", "lease"]
REVISION_FILTERS = ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"]

# Name of a method, and the fields of its request.
Call = tuple[str, Fields]


class Generator:
    """Source of requests. It looks at the state of the store to aim at the edges of conditions."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.revision = 1
        self.compacted = 0
        # While set, requests avoid `Known.EMPTY_RANGE` and those parts of `Known.UNCHECKED_RIGHTS` for which
        # etcd 3.5.1 cannot be asked: leases in transactions, and watches without an end.
        self.has_users = False
        self.chooses_watch_ids = False
        self._state: dict[bytes, Message] = {}
        self._values = 0

    def observe(self, everything: Message) -> None:
        """Takes note of the answer to a range of all keys."""
        self.revision = everything.header.revision
        self._state = {kv.key: kv for kv in everything.kvs}

    def key_call(self) -> Call:
        """Returns a read or a write of keys."""
        makers: dict[str, Callable[[], Fields]] = {
            "Range": self.range,
            "Put": self.put,
            "DeleteRange": self.delete,
            "Txn": self.txn,
        }
        [method] = self.random.choices(list(makers), weights=[6, 5, 1, 8])
        return method, makers[method]()

    def lease_call(self) -> Call:
        lease = self.random.choice(LEASES)
        grant = ("LeaseGrant", {"ID": lease, "TTL": self.random.choice([600, 3600, 86_400, 9_000_000_001])})
        others: list[Call] = [
            ("LeaseRevoke", {"ID": lease}),
            ("LeaseKeepAlive", {"ID": lease}),
            ("LeaseTimeToLive", {"ID": lease, "keys": self.chance(0.7)}),
            ("LeaseLeases", {}),
        ]
        return grant if self.chance(0.4) else self.random.choice(others)

    def range(self) -> Fields:
        request = self.span(0.75) | self._flags(serializable=0.15, keys_only=0.15, count_only=0.1)
        if self.chance(0.4):
            request["limit"] = self.random.choice([-1, 1, 1, 2, 3, 5, 100])
        if self.chance(0.25):
            request["revision"] = self.any_revision()
        if self.chance(0.5):
            request["sort_order"] = self.random.randrange(3)
            request["sort_target"] = self.random.randrange(5)
        for name in REVISION_FILTERS:
            if self.chance(0.08):
                request[name] = self.any_revision()
        return request

    def put(self, *, with_lease: bool = True) -> Fields:
        request = {"key": self._key()} | self._flags(prev_kv=0.4, ignore_value=0.08, ignore_lease=0.08)
        # Values never tie in a sorted range: they are unique, and only one key can have the empty one.
        is_empty = request["key"] == b"a" and self.chance(0.3)
        if not is_empty and ("ignore_value" not in request or self.chance(0.1)):
            self._values += 1
            request["value"] = self.random.randbytes(1) + b"%d" % self._values
        if with_lease and self.chance(0.2):
            request["lease"] = self.random.choice(LEASES)
        return request

    def delete(self) -> Fields:
        return self.span(0.3) | self._flags(prev_kv=0.5)

    def txn(self, depth: int = 0) -> Fields:
        only_reads = self.chance(0.2)

        def some(make: Callable[[], Fields]) -> list[Fields]:
            return [make() for _ in range(self.random.choice([0, 1, 1, 2, 2, 4 if depth == 0 else 1]))]

        def operation() -> Fields:
            return self._range_operation() if only_reads else self._operation(depth)

        return {"compare": some(self._comparison), "success": some(operation), "failure": some(operation)}

    def watch(self) -> Fields:
        request = self.span(0.7) | self._flags(prev_kv=0.5, fragment=0.1)
        if self.has_users and request.get("range_end") == b"\0":
            request["range_end"] = KEYS[-1] + b"z"
        if self.chance(0.6):
            # Where ids are chosen, no watch is canceled as compacted (`Known.ID_AFTER_COMPACTION`).
            request["start_revision"] = max(self.any_revision(), self.compacted if self.chooses_watch_ids else 0)
        if self.chance(0.3):
            request["filters"] = self.random.choice([[0], [1], [0, 1]])
        if self.chooses_watch_ids and self.chance(0.5):
            request["watch_id"] = self.random.randint(1, 4)
        return request

    def span(self, range_share: float) -> Fields:
        """Returns `key`, and in this share of cases `range_end`. The range may be empty or inverted."""
        key = self._key()
        if not self.chance(range_share):
            return {"key": key}
        end = self.random.choice(KEYS)
        if self.has_users and end <= key:
            end = key + b"z"
        spans = [
            ALL_KEYS,
            prefix(self.random.choice([b"a", b"a/", b"b"])),
            {"key": key, "range_end": b"\0"},
            {"key": key, "range_end": end},
        ]
        return dict(self.random.choice(spans))

    def any_revision(self) -> int:
        """Returns a revision of the history, or one at or beyond its ends."""
        if self.chance(0.6):
            return max(self.revision - self.random.randrange(20), 1)
        ends = [-1, 1, self.compacted - 1, self.compacted, self.compacted + 1, self.revision, self.revision + 1]
        return self.random.choice([*ends, self.revision + 2])

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def _operation(self, depth: int) -> Fields:
        dice = self.random.random()
        if dice < 0.005:
            return {}
        if dice < 0.2 and depth < 5:
            return {"request_txn": self.txn(depth + 1)}
        if dice < 0.5:
            return self._range_operation()
        if dice < 0.88:
            return {"request_put": self.put(with_lease=not self.has_users and self.chance(0.5))}
        return {"request_delete_range": self.delete()}

    def _range_operation(self) -> Fields:
        request = self.range()
        # `Known.NEGATIVE_REVISION`
        if request.get("revision", 0) < 0:
            del request["revision"]
        return {"request_range": request}

    def _comparison(self) -> Fields:
        request = self.span(0.2)
        target = self.random.randrange(len(COMPARED_FIELDS))
        field = COMPARED_FIELDS[target]
        kv = self._state.get(request["key"])
        if field == "value":
            request[field] = (kv.value if kv else b"") + self.random.choice([b"", b"", b"x"])
        else:
            request[field] = (getattr(kv, field) if kv else 0) + self.random.choice([0, 0, 0, 1, -1])
        return request | {"target": target, "result": self.random.choice([0, 0, 1, 2, 3])}

    def _key(self) -> bytes:
        return b"" if self.chance(0.005) else self.random.choice(KEYS)

    def _flags(self, **shares: float) -> Fields:
        return {name: True for name, share in shares.items() if self.chance(share)}
