"""Removes from answers what two etcd clusters need not agree on either, and describes what still differs."""

from __future__ import annotations

import itertools
import reprlib
from collections.abc import Iterator

from google.protobuf import unknown_fields

from .client import Refusal
from .messages import Fields, Message

# Seconds by which the remaining times of a lease may differ, since the stores are asked one after the other.
TTL_TOLERANCE = 5
# Field of a key for each sort target but the key itself.
SORT_FIELDS = {1: "version", 2: "create_revision", 3: "mod_revision", 4: "value"}


def canonicalize(method: str, request: Fields, ours: Message, etcd: Message) -> None:
    """Changes two answers to the same request in place, so that equal meaning gives equal messages."""
    if method == "LeaseTimeToLive" and min(ours.TTL, etcd.TTL) >= 0 and abs(ours.TTL - etcd.TTL) <= TTL_TOLERANCE:
        ours.TTL = etcd.TTL
    for answer in (ours, etcd):
        hide_ids(answer)
        if method == "Range":
            _order_ties(request, answer)
        elif method == "Txn":
            _order_ties_in_txn(request, answer)
        elif method == "LeaseTimeToLive":
            answer.keys.sort()
        elif method == "LeaseLeases":
            answer.leases.sort(key=lambda lease: lease.ID)
        elif method == "Authenticate":
            answer.token = "set" if answer.token else ""
        elif method == "HashKV":
            # `Known.HASH`: it compares only with those of the same cluster.
            answer.hash = 0
            # etcd has this field since 3.6.
            answer.ClearField("hash_revision")


def hide_ids(answer: Message) -> None:
    """Leaves of the cluster, the member and the term in a header only whether they are set."""
    for name in ("cluster_id", "member_id", "raft_term"):
        if getattr(answer.header, name):
            setattr(answer.header, name, 1)


def differences(ours: Message | Refusal, etcd: Message | Refusal) -> list[str]:
    """Returns a line for each of the first fields in which two answers differ."""
    if isinstance(ours, Refusal) or isinstance(etcd, Refusal):
        return [] if ours == etcd else [f"ours {outcome(ours)}, etcd {outcome(etcd)}"]
    return list(itertools.islice(_field_differences("", ours, etcd), 5))


def outcome(answer: Message | Refusal) -> str:
    return f"{answer.code} {answer.text!r}" if isinstance(answer, Refusal) else "OK"


def brief(value: object) -> str:
    """Returns a value as Python code. Only the requests of the test of sizes are so large that they are cut."""
    shortener = reprlib.Repr()
    shortener.maxlevel = 14
    shortener.maxdict = 20
    shortener.maxother = 100
    shortener.maxstring = 200
    return shortener.repr(value)


def _order_ties(request: Fields, answer: Message) -> None:
    """Orders keys with the same sort value by key, since etcd's sort is not stable (`Known.TIES`)."""
    field = SORT_FIELDS.get(request.get("sort_target", 0))
    if field is None or (field == "value" and request.get("keys_only")):
        return
    ties = [list(tie) for _, tie in itertools.groupby(answer.kvs, lambda kv: getattr(kv, field))]
    if answer.more and ties:
        # The limit may have cut the last tie, so any of its keys can be in the answer.
        ties[-1] = [type(kv)(**{field: getattr(kv, field)}) for kv in ties[-1]]
    del answer.kvs[:]
    for tie in ties:
        answer.kvs.extend(sorted(tie, key=lambda kv: kv.key))


def _order_ties_in_txn(request: Fields, answer: Message) -> None:
    for operation, response in zip(request.get("success" if answer.succeeded else "failure", []), answer.responses):
        if "request_range" in operation and response.HasField("response_range"):
            _order_ties(operation["request_range"], response.response_range)
        elif "request_txn" in operation and response.HasField("response_txn"):
            _order_ties_in_txn(operation["request_txn"], response.response_txn)


def _field_differences(path: str, ours: Message, etcd: Message) -> Iterator[str]:
    if ours.SerializeToString() == etcd.SerializeToString():
        return
    if len(unknown := unknown_fields.UnknownFieldSet(etcd)) > 0:
        yield f"{path}{unknown[0].field_number}: only etcd knows this field, and sends {brief(unknown[0].data)}"
    for field in ours.DESCRIPTOR.fields:
        name = path + field.name
        our_value = getattr(ours, field.name)
        etcd_value = getattr(etcd, field.name)
        if field.message_type is None:
            if our_value != etcd_value:
                yield f"{name}: ours {brief(our_value)}, etcd {brief(etcd_value)}"
        elif field.is_repeated:
            if len(our_value) != len(etcd_value):
                yield f"{name}: ours has {len(our_value)}, etcd {len(etcd_value)}"
            for index, (our_item, etcd_item) in enumerate(zip(our_value, etcd_value)):
                yield from _field_differences(f"{name}[{index}].", our_item, etcd_item)
        elif ours.HasField(field.name) != etcd.HasField(field.name):
            yield f"{name}: only {'ours' if ours.HasField(field.name) else 'etcd'} has it"
        elif ours.HasField(field.name):
            yield from _field_differences(f"{name}.", our_value, etcd_value)
