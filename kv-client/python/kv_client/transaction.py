"""Transactions of `kv.commit`, which section 12 of kv-client/PROTOCOL.md describes: with leases, reads and a second branch."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Iterable, Mapping, NamedTuple, Optional, Union

from . import contract
from .contract import Bytes, Condition, Conditions, Values
from .outcome import NotCommitted, Revision

TTL_MS_MIN, TTL_MS_MAX = 1_000, 400 * 86_400_000
NEW_LEASE = "g"  # attaches a key to the lease that its transaction grants
TRACE, SPAN, BOUND_LEASE = 0, 1, 64  # metadata of a call; with the last one, the new lease ends soon after its key

Operation = Any
Attach = Union[None, int, str]
"""The lease of a key that is put: none, the one with this id, `NEW_LEASE`, or with `KEPT` the one that it has."""
KEPT = "k"
AUTO = "auto"  # for `from_write`: `KEPT` for a key that a condition expects to exist, and otherwise none


@dataclass
class Transaction:
    when: list[Any] = field(default_factory=list)
    then: list[Operation] = field(default_factory=list)
    otherwise: Optional[list[Operation]] = None
    """Performed if a condition does not hold; `None`: the transaction is not committed then."""
    grant_ms: Optional[int] = None
    """Time to live of the lease that it grants."""

    def to_body(self) -> Mapping[str, Any]:
        return {"i": self.when, "t": self.then, "e": self.otherwise, "g": self.grant_ms}


# --- conditions and operations ---------------------------------------------------------------------------------------


def absent(key: bytes) -> Any:
    return {"k": key, "r": "=", "t": {"c": 0}}


def exists(key: bytes) -> Any:
    return {"k": key, "r": "!", "t": {"c": 0}}


def unchanged(key: bytes, revision: int) -> Any:
    """The key was last written at this revision; at 0: it is not there."""
    return {"k": key, "r": "=", "t": {"m": revision}}


def has_lease(key: bytes, lease: int) -> Any:
    return {"k": key, "r": "=", "t": {"l": lease}}


def get(key: bytes) -> Operation:
    return get_range(of_key(key), 1)


def get_range(keys: Any, limit: int) -> Operation:
    return {"g": {"k": keys, "n": limit}}


def put(key: bytes, value: bytes, attach: Attach = None) -> Operation:
    return {"p": {"k": key, "v": value, "l": {"l": attach} if isinstance(attach, int) else attach or "n"}}


def delete(key: bytes) -> Operation:
    return delete_range(of_key(key))


def delete_range(keys: Any) -> Operation:
    return {"d": {"k": keys}}


def revoke(lease: int) -> Operation:
    return {"r": {"l": lease}}


def nested(transaction: Transaction) -> Operation:
    return {"t": transaction.to_body()}


def of_key(key: bytes) -> Any:
    """The range with this key only."""
    return {"f": key, "t": key + b"\0"}


# --- what users write ------------------------------------------------------------------------------------------------


def to_transaction(when: Conditions, puts: Values, deletes: Iterable[Bytes], attach: Attach) -> Transaction:
    """A transaction for `kv.commit` whose puts get the lease `attach`."""
    return from_write(contract.txn(when, puts, deletes), attach, {})


def from_write(operation: Any, attach: Attach, own: Mapping[bytes, Attach]) -> Transaction:
    """Converts a transaction of `kv.write`. Its puts get their lease in `own`, or else `attach`."""
    body = operation["t"]
    conditions = [to_condition(key, expected) for key, expected in body["i"]]
    tested = {key for key, expected in body["i"] if expected != "a"}

    def lease_of(key: bytes) -> Attach:
        if key in own:
            return own[key]
        if attach != AUTO:
            return attach
        return KEPT if key in tested else None

    changes = [delete(key) if value is None else put(key, value, lease_of(key)) for key, value in body["c"]]
    return Transaction(conditions, changes)


def to_cas(key: Bytes, condition: Condition, value: Bytes, attach: Attach) -> Transaction:
    """The transaction of `cas`. Unlike in others, both of its values may have the maximum size."""
    body = contract.cas(key, condition, value)["c"]
    return Transaction([to_condition(body["k"], body["e"])], [put(body["k"], body["v"], attach)])


def to_condition(key: bytes, expected: Any) -> Any:
    """A condition of `kv.write` as one of `kv.commit`."""
    if expected == "a":
        return absent(key)
    if "r" not in expected:
        return {"k": key, "r": "=", "t": expected}
    # No key was written at revision 0, which here would mean that the key is not there.
    return {"k": key, "r": "=" if expected["r"] else "<", "t": {"m": expected["r"]}}


def to_ttl_ms(ttl: float) -> int:
    if isinstance(ttl, bool) or not isinstance(ttl, (int, float)):
        raise TypeError(f"ttl must be a number of seconds, not {type(ttl).__name__}")
    if not TTL_MS_MIN <= ttl * 1000 <= TTL_MS_MAX:
        raise ValueError(f"ttl must be 1 second to 400 days, not {ttl} seconds")
    return int(ttl * 1000)


# --- answers ---------------------------------------------------------------------------------------------------------


class Performed(NamedTuple):
    """A transaction took effect."""

    revision: Revision
    held: bool
    """Whether all conditions held."""
    results: list[Any]
    """Those of the operations that were performed."""
    lease: Optional[int]
    """The new one."""
    read_revision: int
    """That of the state which its reads saw."""

    def existed(self) -> bool:
        """Whether any key was there before that was put or removed."""
        return any(_existed(result) for result in self.results if isinstance(result, dict))

    def found(self) -> Optional[Mapping[str, Any]]:
        """The first key that it has read."""
        items = [item for result in self.results if "g" in result for item in result["g"]["k"]]
        return items[0] if items else None


def _existed(result: Mapping[str, Any]) -> bool:
    ((kind, fields),) = result.items()
    return bool(fields["x"] if kind == "p" else fields.get("n") if kind == "d" else False)


def performed(reply: Mapping[str, Any]) -> Union[Performed, NotCommitted]:
    ((how, fields),) = reply.items()
    if how == "c":
        branch = fields["b"]
        return Performed(Revision(fields["r"]), branch["h"], branch["r"], fields.get("l"), fields["s"])
    if how == "j":
        revision, reason = fields["r"], fields["w"]
        return NotCommitted("rejected", f"refused at revision {revision}: {reason}", revision)
    refused = contract.settled(reply)
    assert isinstance(refused, NotCommitted)
    return refused
