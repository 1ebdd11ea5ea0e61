"""Confirms what a switch relies on: etcd's alarm CORRUPT is a fence on all three members, and can be lifted."""

from __future__ import annotations

import time
from functools import partial

import pytest
from etcd.client import Refusal
from etcd.messages import Fields
from rig import Rig, eventually

from .connection import Connection, all_keys, insist
from .sides import CONDITION_FAILED, DENIED, Etcd, Ours

# A follower raises it under its own id, which is no member's.
ALARM: Fields = {"memberID": 0x1234, "alarm": "CORRUPT"}
LONG_LEASE = 1
SHORT_LEASE = 2
# Longer than the pause that a follower tolerates.
PAUSE_SECONDS = 3
WRITES: dict[str, Fields] = {
    "Put": {"key": b"new"},
    "DeleteRange": {"key": b"plain"},
    "Txn": {"success": [{"request_put": {"key": b"new"}}]},
    "LeaseGrant": {"TTL": 600},
    "LeaseRevoke": {"ID": LONG_LEASE},
    "Compact": {"revision": 2},
}


def raise_fence(etcd: Etcd) -> bool:
    """Raises the fence while a key has a lease that is about to expire. Returns false if it has expired before."""
    etcd.insist("LeaseGrant", {"ID": SHORT_LEASE, "TTL": 3})
    etcd.roots[0].ask("Put", {"key": b"short", "lease": SHORT_LEASE})
    etcd.insist("Alarm", ALARM | {"action": "ACTIVATE"})
    if etcd.insist("Range", {"key": b"short"}).kvs:
        return True
    etcd.insist("Alarm", ALARM | {"action": "DEACTIVATE"})
    return False


def is_refused(connection: Connection, name: str, fields: Fields) -> bool:
    """Returns whether the fence refuses a write, and not an election."""
    answer = connection.ask(name, fields)
    assert isinstance(answer, Refusal), f"{name} has passed the fence: {answer}"
    return answer.code == "DATA_LOSS"


def check_fenced(etcd: Etcd, revision: int) -> None:
    etcd.leader()
    for member in etcd.processes:
        connection = etcd.roots[member - 1]
        for name, fields in WRITES.items():
            eventually(f"member {member} refuses {name}", partial(is_refused, connection, name, fields))
        found = all_keys([connection])
        assert found.header.revision == revision, found
        assert [key.key for key in found.kvs] == [b"long", b"plain", b"short"], found
    # This is why etcd must be stopped before the follower takes writes.
    assert etcd.insist("LeaseKeepAlive", {"ID": LONG_LEASE}).TTL == 600


def wait_until_overdue(etcd: Etcd) -> None:
    eventually("the short lease is overdue", lambda: etcd.insist("LeaseTimeToLive", {"ID": SHORT_LEASE}).TTL < 0)


def test_fence(rig: Rig) -> None:
    etcd = Etcd(rig, 3)
    etcd.prepare_for_kills()
    etcd.up()

    etcd.insist("Put", {"key": b"plain"})
    etcd.insist("LeaseGrant", {"ID": LONG_LEASE, "TTL": 600})
    etcd.insist("Put", {"key": b"long", "lease": LONG_LEASE})
    eventually("a fence before the short lease ends", lambda: raise_fence(etcd))
    revision = etcd.revision()
    wait_until_overdue(etcd)
    check_fenced(etcd, revision)
    rig.say(f"etcd {etcd.insist('Status', {}).version}: all members refuse writes, and a lease that is overdue stays")

    etcd.kill(etcd.leader())
    check_fenced(etcd, revision)
    etcd.kill()
    etcd.start()
    wait_until_overdue(etcd)
    check_fenced(etcd, revision)
    rig.say("the fence survives a new leader, and kill -9 of all members")

    etcd.insist("Alarm", ALARM | {"action": "DEACTIVATE"})
    eventually("the short lease ends", lambda: not etcd.insist("Range", {"key": b"short"}).kvs)
    etcd.kill()
    etcd.start()
    for connection in etcd.roots:
        insist([connection], "Put", {"key": b"new"})
    assert not etcd.alarms()
    rig.say("without the alarm, the lease ends and all members take writes, also after a restart")


@pytest.mark.parametrize("absence", ["restart", "pause"])
def test_a_follower_that_was_away_does_not_trust_its_old_ready(rig: Rig, absence: str) -> None:
    etcd = Etcd(rig, 1).up()
    ours = Ours(rig, 1).up()
    etcd.insist("Put", {"key": b"kept"})
    ours.must("start", etcd.urls())
    ours.must("switch", code=CONDITION_FAILED)
    ready = etcd.revision()

    away_since = time.monotonic()
    if absence == "restart":
        ours.kill()
    else:
        ours.processes[1].pause()
    for alarm in etcd.alarms():
        etcd.insist("Alarm", {"memberID": alarm.memberID, "alarm": "CORRUPT", "action": "DEACTIVATE"})
    lost = etcd.insist("Put", {"key": b"lost"}).header.revision
    etcd.kill()
    if absence == "restart":
        ours.start()
        ours.kv("wait", "--ready")
    else:
        eventually("a pause that counts", lambda: time.monotonic() > away_since + PAUSE_SECONDS)
        ours.processes[1].resume()

    refused = ours.must("switch", "--source-stopped", code=DENIED)
    assert f"may have writes after revision {ready}" in refused.output
    ours.must("switch", "--force", "--yes")
    assert ours.insist("Put", {"key": b"new"}).header.revision > lost
