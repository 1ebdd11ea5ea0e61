"""Requests that the random parts avoid, because the stores are known to differ. Here they must differ as documented."""

from __future__ import annotations

from . import users
from .client import Refusal, WatchStream
from .known import MANUAL, Known, undocumented
from .messages import Fields, nested, prefix
from .pair import ANONYMOUS, Login, Pair

DENIED = "PERMISSION_DENIED"
INVALID = "INVALID_ARGUMENT"


def run(pair: Pair) -> None:
    for known in undocumented():
        pair.found.append(f"{MANUAL} does not list {known}: it lacks the words {known.value!r}")
    _limits(pair)
    _rights(pair)


def _limits(pair: Pair) -> None:
    read = {"request_range": {"key": b"a"}}
    _expect(pair, Known.NESTING, ("Txn", nested(read, 50)), ANONYMOUS, ours=INVALID)
    compacted = {"revision": pair.compare("Put", {"key": b"a"}).header.revision}
    pair.compare("Compact", compacted)
    _expect(pair, Known.HASH_AT_COMPACTION, ("HashKV", compacted), ANONYMOUS, etcd="OUT_OF_RANGE")
    negative = {"success": [{"request_range": {"key": b"a", "revision": -1}}]}
    _expect(pair, Known.NEGATIVE_REVISION, ("Txn", negative), ANONYMOUS, etcd="OUT_OF_RANGE")
    for ttl in (-1, 0, 1):
        granted = [store.must("LeaseGrant", {"TTL": ttl}).TTL for store in (pair.nodes[0], pair.etcd)]
        lines = [] if granted == [1, 2] else [f"{Known.SHORTEST_TTL}: ours and etcd grant {granted}"]
        pair.note("LeaseGrant", {"TTL": ttl}, ANONYMOUS, lines)
    _expect(pair, Known.LONG_KEY, ("Put", {"key": b"k" * 4097}), ANONYMOUS, ours=INVALID)
    # etcd is a revision ahead now.
    pair.reset()


def _rights(pair: Pair) -> None:
    users.enable(pair)
    alice = users.add_user(pair, "alice", "alice", [{"permType": users.READWRITE, **prefix(b"a")}])
    _expect(pair, Known.LOGIN_FIRST, ("Put", {}), users.WRONG_TOKEN, ours="UNAUTHENTICATED", etcd=INVALID)
    _expect(pair, Known.EMPTY_RANGE, ("Range", {"key": b"c", "range_end": b"b"}), alice, etcd=DENIED)

    pair.compare("LeaseGrant", {"ID": 1, "TTL": 600})
    revision = pair.compare("Put", {"key": b"secret", "lease": 1}).header.revision
    _expect(pair, Known.STRICTER_RIGHTS, ("LeaseKeepAlive", {"ID": 1}), alice, ours=DENIED)
    _expect(pair, Known.STRICTER_RIGHTS, ("LeaseTimeToLive", {"ID": 1, "keys": True}), alice, ours=DENIED)
    _expect(pair, Known.STRICTER_RIGHTS, ("LeaseGrant", {"TTL": 600}), ANONYMOUS, ours=INVALID)
    _expect(pair, Known.STRICTER_RIGHTS, ("Compact", {"revision": revision}), alice, ours=DENIED)

    open_ended = {"key": b"a", "range_end": b"\0"}
    stream = WatchStream(pair.nodes[0], alice.ours)
    stream.send(create_request=open_ended)
    answer = stream.receive()
    stream.close()
    is_denied = "permission denied" in getattr(answer, "cancel_reason", "")
    pair.note("creation of a watch", open_ended, alice, [] if is_denied else [f"not denied: {answer}"])
    attach = {"success": [{"request_put": {"key": b"a", "lease": 1}}]}
    _expect(pair, Known.UNCHECKED_RIGHTS, ("Txn", attach), alice, ours=DENIED)


def _expect(
    pair: Pair, known: Known, call: tuple[str, Fields], login: Login, *, ours: str = "OK", etcd: str = "OK"
) -> None:
    """Notes a difference unless the stores answer with these codes."""
    method, request = call
    pair.nodes[0].revision(pair.root.ours)
    answers = (pair.nodes[0].ask(method, request, login.ours), pair.etcd.ask(method, request, login.etcd))
    codes = tuple(answer.code if isinstance(answer, Refusal) else "OK" for answer in answers)
    lines = [] if codes == (ours, etcd) else [f"{known}: ours and etcd answer {codes} instead of {(ours, etcd)}"]
    pair.note(method, request, login, lines)
