"""Clients that read and write a few registers at both sides, and their history for `jepsen-tests verdict`."""

from __future__ import annotations

import itertools
import json
import random
import time
from collections.abc import Iterable

from etcd.client import Refusal
from etcd.messages import Fields, Message
from rig import Rig

from .connection import needs_login
from .workers import APP, NOT_SENT, Caller, Session

REGISTERS = [f"{APP}register/{number}" for number in range(4)]

# Numbers for processes and values.
_UNIQUE = itertools.count(1)


class RegisterClient(Caller):
    """Sends each operation once, to any member."""

    def __init__(self, session: Session) -> None:
        super().__init__(session)
        self.lines: list[Fields] = []
        self._seen: dict[str, str | None] = {}

    def step(self) -> None:
        key = random.choice(REGISTERS)
        operation = random.choices(["get", "put", "cas", "delete"], [8, 3, 4, 1])[0]
        line: Fields = {"process": next(_UNIQUE), "op": operation, "key": key}
        if operation in ("put", "cas"):
            line["value"] = f"v{next(_UNIQUE)}"
        if operation == "cas":
            line["expect"] = self._seen.get(key)

        line["call"] = time.monotonic_ns()
        answer = self.session.ask(*_request(line))
        line["ret"] = time.monotonic_ns()
        if isinstance(answer, Refusal):
            if operation != "get":
                self.lines.append(line | {"result": "fail" if _has_no_effect(answer) else "info"})
            return
        line |= _result(operation, answer)
        self._seen[key] = line.get("value")
        self.lines.append(line)
        self.progress += 1


def _request(line: Fields) -> tuple[str, Fields]:
    key: Fields = {"key": line["key"].encode()}
    if line["op"] in ("get", "delete"):
        return "Range" if line["op"] == "get" else "DeleteRange", key
    put = key | {"value": line["value"].encode()}
    if line["op"] == "put":
        return "Put", put
    if line["expect"] is None:
        condition = key | {"target": "VERSION", "version": 0}
    else:
        condition = key | {"target": "VALUE", "value": line["expect"].encode()}
    return "Txn", {"compare": [condition], "success": [{"request_put": put}]}


def _result(operation: str, answer: Message) -> Fields:
    result: Fields = {"result": "ok", "rev": answer.header.revision}
    if operation == "get":
        result["value"] = answer.kvs[0].value.decode() if answer.kvs else None
    elif operation == "cas":
        result["swapped"] = answer.succeeded
    elif operation == "delete":
        result["existed"] = answer.deleted > 0
    return result


def _has_no_effect(refusal: Refusal) -> bool:
    """The checker then proves that neither the fence nor the follower lets through a write that it refuses."""
    texts = ("this cluster follows", "corrupt cluster", "failed to connect to all addresses")
    return refusal == NOT_SENT or needs_login(refusal) or any(text in refusal.text for text in texts)


def judge(rig: Rig, clients: Iterable[RegisterClient], events: Iterable[Message]) -> Fields:
    """Fails unless the history is linearizable. `events` tell the revisions of writes whose answers were lost."""
    revisions = {event.kv.value: event.kv.mod_revision for event in events}
    file = rig.folder / "history.jsonl"
    with file.open("w") as output:
        for line in sorted((line for client in clients for line in client.lines), key=lambda line: line["call"]):
            if line["result"] == "info" and "value" in line and line["value"].encode() in revisions:
                line["rev"] = revisions[line["value"].encode()]
            print(json.dumps(line), file=output)
    verdict: Fields = rig.run(rig.jepsen_tests(), "verdict", "--output", "json", file).json()
    assert verdict["verdict"] == "linearizable", verdict
    return verdict
