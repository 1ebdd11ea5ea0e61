"""The methods `kv.*` as kv-client/PROTOCOL.md describes them: their limits, what they take, answer and refuse."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from enum import Enum
from typing import Any, Iterable, Iterator, Mapping, NamedTuple, Optional, Sequence, Tuple, Union

from .outcome import Committed, ConditionFailed, CreateRevision, Found, NotCommitted, OutcomeLost, Revision

KEY_SIZE_MAX = 4 << 10
VALUE_SIZE_MAX = 2 << 20
TXN_KEYS_MAX = 128
TXN_SIZE_MAX = 2 << 20
CAS_SIZE_MAX = 2 * (KEY_SIZE_MAX + VALUE_SIZE_MAX)
SEQUENCE_WINDOW = 960
WATCH_WAIT_MS = 750  # of a poll with retries: after a second, another node would be asked beside the first

Bytes = Union[str, bytes]
"""A text is sent as UTF-8."""


Condition = Union[Bytes, Revision, CreateRevision, None]
"""What must be true of a key: its value, its `Revision`, or with `None` that it is not there."""

# To a type checker the keys of a mapping are of one type.
Conditions = Union[Mapping[str, Condition], Mapping[bytes, Condition], Mapping[Bytes, Condition]]
Values = Union[Mapping[str, Bytes], Mapping[bytes, Bytes], Mapping[Bytes, Bytes]]


# --- bad input, in one sentence --------------------------------------------------------------------------------------


def to_bytes(name: str, data: Bytes, size_max: int) -> bytes:
    if isinstance(data, str):
        try:
            data = data.encode()
        except UnicodeEncodeError as error:
            raise ValueError(f"{name} is a text that UTF-8 cannot hold: {error.reason}") from None
    elif not isinstance(data, bytes):
        raise TypeError(f"{name} must be str or bytes, not {type(data).__name__}")
    if len(data) > size_max:
        raise ValueError(f"{name} has {len(data)} bytes, more than the limit of {size_max}")
    return data


def to_key(key: Bytes, name: str = "key") -> bytes:
    written = to_bytes(name, key, KEY_SIZE_MAX)
    if not written:
        raise ValueError(f"{name} is empty; it must have at least one byte")
    return written


def to_condition(condition: Condition) -> Any:
    if condition is None:
        return "a"
    if isinstance(condition, Revision):
        return {"r": to_revision("condition", condition)}
    if isinstance(condition, CreateRevision):  # Only `kv.commit` has it.
        return {"c": to_revision("condition", condition.revision)}
    if isinstance(condition, int):
        raise TypeError("condition must be str, bytes, Revision or None, not int: Revision(7) is a revision")
    return {"v": to_bytes("condition", condition, VALUE_SIZE_MAX)}


def to_revision(name: str, revision: int) -> int:
    if isinstance(revision, bool) or not isinstance(revision, int):
        raise TypeError(f"{name} must be a revision, an int, not {type(revision).__name__}")
    if not 0 <= revision < 1 << 64:
        raise ValueError(f"{name} must be a revision from 0 to 2^64-1, not {revision}")
    return int(revision)


def to_limit(limit: int) -> int:
    if isinstance(limit, bool) or not isinstance(limit, int):
        raise TypeError(f"limit must be an int, not {type(limit).__name__}")
    if limit < 1:
        raise ValueError(f"limit must be at least 1, not {limit}")
    return limit


# --- writes ----------------------------------------------------------------------------------------------------------


def put(key: Bytes, value: Bytes) -> Any:
    return {"p": {"k": to_key(key), "v": to_bytes("value", value, VALUE_SIZE_MAX)}}


def delete(key: Bytes) -> Any:
    return {"d": {"k": to_key(key)}}


def cas(key: Bytes, condition: Condition, value: Bytes) -> Any:
    written = to_bytes("value", value, VALUE_SIZE_MAX)
    return {"c": {"k": to_key(key), "e": to_condition(condition), "v": written}}


def exceeds_txn(operation: Any) -> bool:
    """Returns whether a `cas` has more bytes than other transactions may have."""
    body = operation["c"]
    expected = body["e"]["v"] if "v" in body["e"] else b""
    return 2 * len(body["k"]) + len(expected) + len(body["v"]) > TXN_SIZE_MAX


def check_parts(deletes: object, **mappings: object) -> None:
    """Checks the types of the arguments of a transaction."""
    for name, mapping in mappings.items():
        if not isinstance(mapping, Mapping):
            raise TypeError(f"{name} must be a dict with keys, not {type(mapping).__name__}")
    check_keys("delete", deletes)


def check_keys(name: str, keys: object) -> None:
    if isinstance(keys, (str, bytes)) or not isinstance(keys, Iterable):
        raise TypeError(f"{name} must be a list of keys, not {type(keys).__name__}")


def txn(when: Conditions, puts: Values, deletes: Iterable[Bytes], other_count: int = 0, may_be_empty: bool = False) -> Any:
    """`other_count`: the number of operations that the caller will add."""
    check_parts(deletes, when=when, put=puts)
    conditions = [(to_key(key), to_condition(condition)) for key, condition in when.items()]
    changes: list[Tuple[bytes, Optional[bytes]]] = [
        (to_key(key), to_bytes("value", value, VALUE_SIZE_MAX)) for key, value in puts.items()
    ]
    changes += [(to_key(key), None) for key in deletes]
    operation_count = len(changes) + other_count
    if not conditions and not operation_count and not may_be_empty:
        raise ValueError("the transaction is empty")
    for name, count in (("conditions", len(conditions)), ("operations", operation_count)):
        if count > TXN_KEYS_MAX:
            raise ValueError(f"the transaction has {count} {name}, more than the limit of {TXN_KEYS_MAX}")
    for name, keys in (("when", [key for key, _ in conditions]), ("put and delete", [key for key, _ in changes])):
        twice = next((key for key in keys if keys.count(key) > 1), None)
        if twice:
            raise ValueError(f"the transaction names {twice!r} twice in {name}")
    body = {"i": conditions, "c": changes}
    size = _txn_size(body)
    size_max = CAS_SIZE_MAX if _is_cas_or_rename(body) and not other_count else TXN_SIZE_MAX
    if size > size_max:
        raise ValueError(f"the transaction has {size} bytes of keys and values, more than the limit of {size_max}")
    return {"t": body}


def fits_write(operation: Any) -> bool:
    """Returns whether a `txn` is within the limits of `kv.write`, which are lower than those of `kv.commit`."""
    body = operation["t"]
    return len(body["i"]) + len(body["c"]) <= TXN_KEYS_MAX and _txn_size(body) <= TXN_SIZE_MAX


def _txn_size(body: Any) -> int:
    expected = sum(len(key) + len(condition["v"] if "v" in condition else b"") for key, condition in body["i"])
    return expected + sum(len(key) + len(value or b"") for key, value in body["c"])


def _is_cas_or_rename(body: Any) -> bool:
    """Returns whether a transaction is one put and at most one delete, with conditions only on these keys."""
    changes = dict(body["c"])
    put_count = sum(value is not None for value in changes.values())
    is_guarded = bool(body["i"]) and all(key in changes for key, _ in body["i"])
    return is_guarded and put_count == 1 and len(changes) <= 2


def has_guard(when: Conditions) -> bool:
    """Returns whether a condition is one that `kv.write` does not have."""
    return any(isinstance(condition, CreateRevision) for condition in when.values())


def settled(reply: Mapping[str, Any]) -> Union[Committed, NotCommitted]:
    """The outcome that a write has for ever."""
    ((how, fields),) = reply.items()
    revision: int = fields["r"]
    if how == "c":
        return Committed(Revision(revision), fields["x"])
    if how == "f":
        written = fields.get("m")
        return condition_failed(revision, None if written is None else Revision(written), fields.get("n"))
    if how == "b":
        return NotCommitted("rolled_back", f"rolled back at revision {revision}", revision)
    if how == "j":
        return NotCommitted("rejected", f"refused by the state machine at revision {revision}", revision)
    raise ValueError(f"an outcome of a newer version: {how}")


def condition_failed(
    revision: int, found: Optional[Revision], number: Optional[int], key: Optional[bytes] = None
) -> ConditionFailed:
    name = f"condition {number}" if number else "the condition"
    subject = "the key" if key is None else f"the key {key.decode(errors='backslashreplace')!r}"
    state = f"was last written at {found}" if found is not None else "is not there"
    return ConditionFailed(f"{name} failed at revision {revision}: {subject} {state}", revision, found, number, key)


@contextlib.contextmanager
def naming_key(keys: Sequence[Bytes], is_numbered: bool = True) -> Iterator[None]:
    """Adds the key to a ConditionFailed, since a node answers only with a number. `keys`: those of the conditions."""
    try:
        yield
    except ConditionFailed as failed:
        index = (failed.number or 1) - 1
        if failed.key is not None or index >= len(keys):
            raise
        number = failed.number if is_numbered else None
        raise condition_failed(failed.revision or 0, failed.mod_revision, number, to_key(keys[index])) from None


LOST = {
    "session_expired": "its session has expired or was closed",
    "answer_received": "its answer was received before, and dropped after that",
    "foreign_cluster": "it belongs to another cluster",
    "token_used": "its token was used before, either for this write or for a different one",
}


def resolved(answer: Mapping[str, Any]) -> Union[Committed, NotCommitted, OutcomeLost]:
    if "u" in answer:
        return lost({"x": "session_expired", "s": "answer_received", "c": "foreign_cluster"}[answer["u"]])
    outcome = settled(answer["s"])
    return replace(outcome, held=None) if isinstance(outcome, Committed) else outcome


def lost(reason: str) -> OutcomeLost:
    return OutcomeLost(reason, f"the outcome of the write cannot be known any more: {LOST[reason]}")


# --- reads -----------------------------------------------------------------------------------------------------------


class Change(NamedTuple):
    """A key that was set or removed."""

    key: bytes
    value: Optional[bytes]
    """`None` if the key was removed."""
    revision: Revision
    """The revision of the write. All changes of one transaction have the same."""


def found(reply: Mapping[str, Any]) -> Found:
    value, revision = reply.get("v"), reply["r"]
    if value is None:
        return Found(None, None, revision, _age(reply["a"]))
    return Found(value["v"], Revision(value["m"]), revision, _age(reply["a"]))


def _age(age: Any) -> float:
    if age == "l":
        return 0.0
    return float("inf") if age == "u" else float(age["m"]) / 1000


def key_range(prefix: Bytes, start: Optional[Bytes], end: Optional[Bytes]) -> Any:
    """The keys that begin with `prefix`, or those from `start` up to but without `end`."""
    first = to_bytes("prefix", prefix, KEY_SIZE_MAX)
    if first and (start is not None or end is not None):
        raise ValueError("a prefix has no start and no end: give either of them")
    if not first:
        # The range of a single key ends with the key and a zero byte.
        stop = None if end is None else to_bytes("end", end, KEY_SIZE_MAX + 1)
        return {"f": b"" if start is None else to_bytes("start", start, KEY_SIZE_MAX), "t": stop}
    # The next greater prefix; after 0xff there is none.
    shorter = first.rstrip(b"\xff")
    return {"f": first, "t": shorter[:-1] + bytes((shorter[-1] + 1,)) if shorter else None}


# --- refusals --------------------------------------------------------------------------------------------------------


class Next(Enum):
    """What to do after an attempt that was refused."""

    AGAIN = "again"
    ELSEWHERE = "elsewhere"
    STOP = "stop"


class Refusal(NamedTuple):
    """Why a node did not do what it was asked."""

    reason: str
    next: Next
    message: str
    fields: Mapping[str, Any] = {}

    def is_token_used(self) -> bool:
        return self.reason == "denied" and self.fields.get("w") == TOKEN_USED

    def is_from_follower(self) -> bool:
        return self.reason == "denied" and str(self.fields.get("w")).startswith(FOLLOWS)


REFUSALS: Mapping[str, Tuple[str, Next, str]] = {
    "l": ("not_leader", Next.ELSEWHERE, "the asked node is not the leader and could not reach it"),
    "q": ("no_quorum", Next.ELSEWHERE, "no quorum answers"),
    "b": ("busy", Next.AGAIN, "the node is busy, and asked for a pause of {w} ms"),
    "t": ("too_large", Next.STOP, "{s} bytes are more than the limit of {m}"),
    "tk": ("too_many_keys", Next.STOP, "the transaction names {n} keys, more than the limit of {m}"),
    "e": ("empty_key", Next.STOP, "the key is empty; it must have at least one byte"),
    "sf": ("sessions_full", Next.STOP, "the cluster has 100000 sessions, its limit"),
    "sx": ("session_expired", Next.STOP, "the session has expired"),
    "st": ("stale", Next.STOP, "the answer was received before, or a copy of this client uses its session"),
    "sr": ("records_full", Next.AGAIN, f"{SEQUENCE_WINDOW} writes of the session are not acknowledged yet"),
    "dr": ("draining", Next.ELSEWHERE, "the node is stopping"),
    "nm": ("not_member", Next.ELSEWHERE, "the node is not part of a cluster: {w}"),
    "fc": ("foreign_cluster", Next.STOP, "the node belongs to another cluster"),
    "dl": ("deadline", Next.ELSEWHERE, "the time was over before the request could be served"),
    "dn": ("denied", Next.STOP, "denied: {w}"),
    "dk": ("disk", Next.ELSEWHERE, "the node's disk failed: {w}"),
    "df": ("disk_full", Next.ELSEWHERE, "the leader's disk is full: {f} bytes are left, of which {r} are kept free"),
    "cp": ("compacted", Next.STOP, "changes are forgotten: only those after revision {r} are known"),
}

# Beginnings of the denials of a cluster that leaves requests to another one, to which other endpoints may belong.
FOLLOWS = "this cluster follows"
STANDBY = (FOLLOWS, "this cluster is fenced")

TOKEN_USED = "the token belongs to a different write"
UNKNOWN_KEY = Refusal("denied", Next.STOP, "denied: permission denied: the key belongs to no user")


def refusal(error: Any) -> Optional[Refusal]:
    """Reads the error of a method: `None` if it is not definite."""
    fields: Any = {}
    try:
        if isinstance(error, dict):
            ((error, fields),) = error.items()
        reason, then, message = REFUSALS[error]
        if reason == "denied" and str(fields["w"]).startswith(STANDBY):
            then = Next.ELSEWHERE
        return Refusal(reason, then, message.format(**fields), fields)
    except (KeyError, TypeError, ValueError):  # "u", and errors of a newer version
        return None
