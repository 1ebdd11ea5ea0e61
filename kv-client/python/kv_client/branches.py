"""The branches of `txn`: their reads, and the lifetime of each key that they put."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, Union

from . import contract, expiry, transaction
from .contract import Bytes, Conditions, to_key
from .expiry import Expiry
from .items import Ask
from .lease import AsyncLease, Lease, lease_id
from .outcome import Committed, Entry
from .pages import PAGE_KEYS, Pages, to_entries, to_found
from .transaction import Attach, Performed, Transaction


@dataclass(frozen=True)
class Put:
    """A value in `txn` with its own lifetime. The arguments are those of `put`; without any, the transaction's apply.

    A transaction can create only one lease, and only if its conditions hold. So all its `ttl` must be equal, and
    `otherwise` has none.
    """

    value: Bytes
    lease: Lease | AsyncLease | None = None
    ttl: float | None = None
    keep_lease: bool | None = None


PutValue = Union[Bytes, Put]
# With a union of mappings, mypy could not infer the type of a dict that has both texts and a `Put`.
Puts = Mapping[Any, PutValue]


@dataclass(frozen=True)
class Branch:
    """The operations that `txn` performs if a condition does not hold. The arguments are those of `txn`."""

    put: Puts = field(default_factory=dict)
    delete: Iterable[Bytes] = ()
    get: Iterable[Bytes] = ()
    get_prefix: Iterable[Bytes] = ()


class Reads(NamedTuple):
    """The reads of a branch, which come first among its operations."""

    keys: list[Bytes]
    prefixes: list[Bytes]

    def ranges(self) -> list[Any]:
        keys = [transaction.of_key(to_key(key)) for key in self.keys]
        return keys + [contract.key_range(prefix, None, None) for prefix in self.prefixes]

    async def added_to(self, committed: Committed, done: Performed, read: Ask) -> Committed:
        """Returns the outcome with the results of the reads. Raises Unavailable or Compacted."""
        results: list[list[Entry]] = []
        for keys, result in zip(self.ranges(), done.results):
            if isinstance(result, dict) and not result["g"]["x"]:
                results.append(to_entries(result["g"]["k"]))
            else:
                # The answer had no room for it.
                results.append(await Pages(read, keys, revision=done.read_revision).all())

        found = {key: to_found(entries, done.read_revision) for key, entries in zip(self.keys, results)}
        return replace(committed, found=found, listed=dict(zip(self.prefixes, results[len(self.keys) :])))


class Plan(NamedTuple):
    """A `txn` whose arguments are checked."""

    transaction: Transaction
    plain: Any
    """The operation of `kv.write` that release 0.1.5 sends for the same arguments, if any."""
    then: Reads
    otherwise: Reads


def canonical(branch: Branch) -> Branch:
    """Sorts the keys of a branch, so that a repeated call sends the same request, even with a `set`."""
    if not isinstance(branch, Branch):
        raise TypeError(f"otherwise must be a Branch, not {type(branch).__name__}")
    contract.check_parts(branch.delete, put=branch.put)
    puts: dict[Bytes, PutValue] = dict(sorted(branch.put.items(), key=lambda pair: to_key(pair[0])))
    return Branch(puts, _sorted("delete", branch.delete), *to_reads(branch.get, branch.get_prefix))


def to_reads(get: Iterable[Bytes], get_prefix: Iterable[Bytes]) -> Reads:
    return Reads(_sorted("get", get), _sorted("get_prefix", get_prefix))


def _sorted(name: str, keys: Iterable[Bytes]) -> list[Bytes]:
    contract.check_keys(name, keys)
    return sorted(keys, key=to_key)


def plan(when: Conditions, then: Branch, otherwise: Branch | None, attach: Attach, increment_count: int) -> Plan:
    """`attach` is the lease of the puts that name none. Raises TypeError or ValueError."""
    planned, plain, reads = _plan_branch(when, then, attach, increment_count)
    other_reads = Reads([], [])
    if otherwise is not None:
        if not when and not increment_count:
            raise ValueError("otherwise needs a condition in `when`")
        other, _, other_reads = _plan_branch(when, otherwise, attach, 0, may_be_empty=True)
        if other.grant_ms is not None:
            raise ValueError("a put in otherwise cannot have a ttl; give it a lease")
        planned.otherwise = other.then

    has_leases = isinstance(attach, int) or any(_lifetime(value) for value in then.put.values())
    needs_commit = has_leases or otherwise is not None or any(reads) or contract.has_guard(when)
    return Plan(planned, None if needs_commit or not contract.fits_write(plain) else plain, reads, other_reads)


def _plan_branch(
    when: Conditions, branch: Branch, attach: Attach, increment_count: int, may_be_empty: bool = False
) -> tuple[Transaction, Any, Reads]:
    reads = Reads([*branch.get], [*branch.get_prefix])
    gets = [transaction.get_range(keys, PAGE_KEYS) for keys in reads.ranges()]
    values: dict[Bytes, Bytes] = {key: it.value if isinstance(it, Put) else it for key, it in branch.put.items()}
    # An increment is a get and a put.
    plain = contract.txn(when, values, branch.delete, len(gets) + 2 * increment_count, may_be_empty)

    lifetimes = {to_key(key): lifetime for key, it in branch.put.items() if (lifetime := _lifetime(it))}
    planned = transaction.from_write(plain, attach, {key: it.attach for key, it in lifetimes.items()})
    planned.then[:0] = gets
    times_ms = {it.grant_ms for it in lifetimes.values()} - {None}
    if len(times_ms) > 1:
        raise ValueError("a transaction can have only one ttl; give the other keys a lease, or write them separately")
    planned.grant_ms = next(iter(times_ms), None)
    return planned, plain, reads


def _lifetime(value: PutValue) -> Expiry | None:
    """Returns `None` for a value that leaves its lifetime to the transaction."""
    if not isinstance(value, Put) or (value.lease is None and value.ttl is None and value.keep_lease is None):
        return None
    lease = value.lease.source if isinstance(value.lease, Lease) else value.lease
    return expiry.to_expiry(None if lease is None else lease_id(lease), value.ttl, bool(value.keep_lease))
