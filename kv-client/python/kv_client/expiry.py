"""The time to live (TTL) of a single key, which is that of its lease."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, NamedTuple

from .contract import Change
from .items import Ask
from .outcome import Unavailable
from .transaction import BOUND_LEASE, KEPT, NEW_LEASE, Attach, Transaction, of_key, to_ttl_ms


class Expiry(NamedTuple):
    """The lifetime that a write gives to its key. By default, the key is permanent."""

    attach: Attach = None
    grant_ms: int | None = None


PERMANENT = Expiry()
UNCHANGED = Expiry(KEPT)
LEVEL_LARGE_CAS = 11  # format level from which on every member takes a cas of any size through `kv.commit`


def meta(transaction: Transaction) -> Mapping[int, Any] | None:
    """Returns the metadata of a write with a TTL: its new lease ends with its last key."""
    return None if transaction.grant_ms is None else {BOUND_LEASE: b""}


def after(ttl: float) -> Expiry:
    return Expiry(NEW_LEASE, to_ttl_ms(ttl))


def to_expiry(lease: int | None, ttl: float | None, keep_lease: bool) -> Expiry:
    """Converts the arguments of `put` and `cas`."""
    if lease is not None and ttl is not None:
        raise ValueError("a key has either a lease or a ttl: give one of them")
    if keep_lease and (lease is not None or ttl is not None):
        raise ValueError("keep_lease cannot be combined with lease or ttl")
    if ttl is not None:
        return after(ttl)
    return Expiry(KEPT if keep_lease else lease)


async def read_item(read: Ask, key: bytes, with_value: bool) -> Mapping[str, Any] | None:
    """Returns a key with its metadata, or `None` if it does not exist. `read` calls `kv.read`."""
    page = await read({"k": of_key(key), "n": 1, "w": "v" if with_value else "k", "c": "l"})
    return page["k"][0] if page["k"] else None


async def needs_plain_cas(read: Ask, status: Ask, key: bytes) -> bool:
    """Returns whether a cas above the size of a transaction must use `kv.write`, because a member may be too old to
    take it otherwise. That cannot keep a lease, so a key that has one gets the member's refusal."""
    try:
        if dict((await status(None))["counters"]).get("format_level", LEVEL_LARGE_CAS) >= LEVEL_LARGE_CAS:
            return False
        item = await read_item(read, key, with_value=False)
    except Unavailable:
        return False
    return item is None or item.get("l") is None


async def time_left(read: Ask, leases: Ask, key: bytes) -> float | None:
    """Implements `ttl`. `read` and `leases` call the methods of these names, and must fail after one shared deadline."""
    while item := await read_item(read, key, with_value=False):
        if item.get("l") is None:
            return math.inf
        page = await leases({"f": item["l"], "n": 1, "k": False, "c": "l"})
        if page["l"] and page["l"][0]["i"] == item["l"]:
            return float(page["l"][0]["x"]) / 1000
        # The lease has ended between the two reads: the key is gone, or has another one.
    return None


async def has_expired(ttl_events: Ask, change: Change) -> bool | None:
    """Implements `has_expired`. `ttl_events` calls the method of that name."""
    if change.value is not None:
        return False
    reply = await ttl_events({"c": [{"k": change.key, "r": int(change.revision)}]})
    (event,) = reply["e"]
    return None if event == "u" else bool(event == "x")
