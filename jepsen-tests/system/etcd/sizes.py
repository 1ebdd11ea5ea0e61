"""Requests and answers that are large in some way. Each function begins with empty stores."""

from __future__ import annotations

from rig import eventually

from .messages import ALL_KEYS, Fields, nested, prefix
from .pair import Pair
from .watches import Watches

# etcd's default for `--max-txn-ops`.
OPERATIONS_MAX = 128
# etcd's default for `--max-request-bytes`.
REQUEST_SIZE_MAX = 1536 * 1024


def many_keys(pair: Pair) -> None:
    """Comparisons, ranges and a delete over 52,000 keys."""
    keys = prefix(b"many/")
    _fill(pair, b"many/", 52_000)
    # Only the last key fails the first comparison.
    pair.compare("Put", {"key": b"many/051999", "value": b"again"})
    for relation, version in [("EQUAL", 1), ("LESS", 3)]:
        comparison = keys | {"target": "VERSION", "result": relation, "version": version}
        pair.compare("Txn", {"compare": [comparison], "success": [_put(b"held")], "failure": [_put(b"failed")]})
    pair.compare("Range", keys | {"limit": 10})
    pair.compare("Range", keys | {"sort_order": 2, "keys_only": True})
    pair.compare("Range", keys | {"sort_order": 2, "sort_target": 4, "limit": 10})
    watches = Watches(pair)
    watches.create(keys)
    revision = pair.compare("DeleteRange", keys | {"prev_kv": True}).header.revision
    watches.wait_for(0, revision)
    watches.finish()
    pair.compare("Range", keys | {"count_only": True, "revision": revision - 1})
    pair.compare("Range", ALL_KEYS)


def large_lease(pair: Pair) -> None:
    """A lease with 5,000 keys that is revoked, one with the same id that expires, and the longest one."""
    keys = prefix(b"leased/")
    pair.compare("LeaseGrant", {"ID": 77, "TTL": 600})
    _fill(pair, b"leased/", 5_000, lease=77)
    pair.compare("LeaseTimeToLive", {"ID": 77, "keys": True})
    watches = Watches(pair)
    watches.create(keys | {"prev_kv": True})
    watches.wait_for(0, pair.compare("LeaseRevoke", {"ID": 77}).header.revision)
    pair.compare("LeaseGrant", {"ID": 77, "TTL": 6})
    pair.compare("Txn", {"success": [_put(b"leased/%d" % number, lease=77) for number in (2, 3, 1)]})
    watches.wait_for(0, eventually("the lease expires", lambda: _revision_if_empty(pair)))
    watches.finish()
    pair.compare("LeaseTimeToLive", {"ID": 77})
    pair.compare("LeaseGrant", {"ID": 78, "TTL": 9_000_000_000})
    pair.compare("Range", ALL_KEYS)


def large_answers(pair: Pair) -> None:
    """Answers of 10 MiB that are sorted, filtered, of a transaction, of a delete, and of a watch."""
    keys = prefix(b"large/")
    first = pair.etcd.revision() + 1
    for number in range(40):
        pair.compare("Put", {"key": b"large/%02d" % number, "value": pair.random.randbytes(256 * 1024)})
    for options in [{}, {"sort_order": 2}, {"sort_order": 1, "sort_target": 4}, {"min_mod_revision": first + 1}]:
        pair.compare("Range", keys | options)
    pair.compare("Txn", {"success": [{"request_range": keys}]})
    pair.compare("Txn", {"success": [_put(b"large/new"), {"request_range": keys}]})
    keep = [{"request_put": {"key": b"large/%02d" % it, "ignore_value": True, "prev_kv": True}} for it in range(40)]
    pair.compare("Txn", {"success": keep})
    watches = Watches(pair)
    watches.create(keys | {"start_revision": first}, keys | {"prev_kv": True, "fragment": True})
    revision = pair.compare("DeleteRange", keys | {"prev_kv": True}).header.revision
    for watch in watches.requests:
        watches.wait_for(watch, revision)
    watches.finish()


def large_transactions(pair: Pair) -> None:
    """Transactions at and above the limit of operations, which nested ones share."""
    for count in (OPERATIONS_MAX, OPERATIONS_MAX, OPERATIONS_MAX + 1):
        puts = [_put(b"key%d" % number, prev_kv=True) for number in range(count)]
        comparisons = [{"key": b"key%d" % number, "result": "LESS", "version": 9} for number in range(count)]
        pair.compare("Txn", {"compare": comparisons, "success": puts, "failure": puts})
        pair.compare("Txn", {"compare": comparisons})
    for outer, inner in [(64, 64), (64, 65), (1, 127), (1, 128)]:
        groups = [[_put(b"nested%d/%d" % (group, it)) for it in range(inner)] for group in range(outer)]
        pair.compare("Txn", {"success": [{"request_txn": {"success": group}} for group in groups]})
    # More levels are `Known.NESTING`.
    for levels in (5, 49):
        pair.compare("Txn", nested(_put(b"deep", prev_kv=True), levels))
    pair.compare("Range", ALL_KEYS)


def large_requests(pair: Pair) -> None:
    """Requests around the limit of their size, and compressed ones."""
    for size in (REQUEST_SIZE_MAX - 100, REQUEST_SIZE_MAX + 100):
        pair.compare("Put", {"key": b"value", "value": bytes(size), "prev_kv": True})
        pair.compare("Txn", {"success": [_put(key, value=bytes(size // 2)) for key in (b"one", b"two")]})
    pair.compare("Put", {"key": b"k" * 4096})
    for size in (100, REQUEST_SIZE_MAX - 100):
        pair.compare("Put", {"key": b"compressed", "value": bytes(size), "prev_kv": True}, gzip=True)
    pair.compare("Range", ALL_KEYS)


def many_watches(pair: Pair) -> None:
    """8,000 watches in one stream."""
    watches = Watches(pair)
    watches.create(*({"key": b"watched%d" % (number % 2)} for number in range(8_000)))
    revision = pair.compare("Txn", {"success": [_put(b"watched0"), _put(b"watched1")]}).header.revision
    for watch in watches.requests:
        watches.wait_for(watch, revision)
    watches.finish()


def _fill(pair: Pair, start: bytes, count: int, lease: int = 0) -> None:
    for first in range(0, count, OPERATIONS_MAX):
        numbers = range(first, min(first + OPERATIONS_MAX, count))
        pair.compare("Txn", {"success": [_put(start + b"%06d" % number, lease=lease) for number in numbers]})


def _put(key: bytes, **fields: object) -> Fields:
    return {"request_put": {"key": key, "value": key, **fields}}


def _revision_if_empty(pair: Pair) -> int:
    answer = pair.etcd.must("Range", ALL_KEYS)
    return 0 if answer.kvs else int(answer.header.revision)
