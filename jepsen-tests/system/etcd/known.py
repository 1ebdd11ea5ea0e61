"""Differences from etcd 3.5.1 that the comparison accepts. Each must be in "What differs" of docs/reference/etcd-api.md."""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum

from rig import TOP

from .client import Refusal
from .messages import Fields, Message, covers

MANUAL = TOP / "docs/reference/etcd-api.md"


class Known(Enum):
    """Difference, with the words by which the manual names it. Search for its name to see how it is accepted."""

    TIES = "keys that tie"
    HASH = "not the one that etcd computes"
    HASH_AT_COMPACTION = "refuses to hash"
    LONG_KEY = "a key of at most 4 KiB"
    SHORTEST_TTL = "shortest `TTL`"
    NESTING = "48 levels"
    NEGATIVE_REVISION = "negative `revision`"
    ORDER_OF_CHECKS = "first operation that fails"
    PUT_AND_DELETED = "both puts and deletes"
    LOGIN_FIRST = "checked before the request"
    EMPTY_RANGE = "needs no permission"
    STRICTER_RIGHTS = "renewing a lease"
    UNCHECKED_RIGHTS = "nested transactions"
    SAME_START = "ranges that begin with the same key"
    ID_AFTER_COMPACTION = "id of a watch that was canceled"
    DENIED_WATCH = "denied watch"
    EVENTS_AT_COMPACTION = "at the revision of a compaction"


def undocumented() -> list[Known]:
    """Returns the differences that the manual does not name."""
    after_title = MANUAL.read_text().partition("## What differs from etcd")[2]
    table = after_title.strip().partition("\n\n")[0]
    return [known for known in Known if known.value not in table]


def is_order_of_checks(ours: Message | Refusal, etcd: Message | Refusal) -> bool:
    """Returns whether two answers to a transaction name different ones of its faults (`Known.ORDER_OF_CHECKS`)."""
    if not isinstance(ours, Refusal) or not isinstance(etcd, Refusal):
        return False
    # etcd 3.5.1 checks all puts before any range, and the key of a put before its lease.
    no_key = Refusal("INVALID_ARGUMENT", "etcdserver: key not found")
    no_lease = Refusal("NOT_FOUND", "etcdserver: requested lease not found")
    return (ours.code == "OUT_OF_RANGE" and etcd in (no_key, no_lease)) or (ours, etcd) == (no_lease, no_key)


def puts_and_deletes_a_key(txn: Fields, answer: Message) -> bool:
    """Returns whether a transaction was performed although etcd's check for overlaps should have refused it."""
    performed = list(_performed(txn, answer))
    keys = [it["request_put"]["key"] for it in performed if "request_put" in it]
    deletes = [it["request_delete_range"] for it in performed if "request_delete_range" in it]
    return any(covers(delete, key) for delete in deletes for key in keys)


def _performed(txn: Fields, answer: Message) -> Iterator[Fields]:
    for operation, response in zip(txn.get("success" if answer.succeeded else "failure", []), answer.responses):
        if "request_txn" in operation:
            yield from _performed(operation["request_txn"], response.response_txn)
        else:
            yield operation
