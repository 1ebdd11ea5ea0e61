"""An etcd that is no longer the one that was copied halts its follower. A forced switch then skips revisions."""

from __future__ import annotations

import pytest
from etcd.client import Refusal
from etcd.messages import Message
from rig import Rig, eventually

from .connection import all_keys
from .sides import CONDITION_FAILED, DENIED, Etcd, Ours


def write(etcd: Etcd, name: bytes, count: int) -> None:
    """Makes `count` revisions, each with a new key."""
    etcd.leader()
    for number in range(count):
        etcd.roots[0].must("Put", {"key": b"%s/%d" % (name, number), "value": name})


def copy_of(ours: Ours) -> list[Message]:
    return list(all_keys(ours.roots, serializable=True).kvs)


def follow(etcd: Etcd, ours: Ours, *flags: str) -> list[Message]:
    """Starts following, and returns the keys that both sides then have."""
    etcd.leader()
    ours.must("start", etcd.urls(), *flags)
    ours.wait_for_revision(etcd.revision())
    assert copy_of(ours) == list(all_keys(etcd.roots).kvs)
    return copy_of(ours)


def check_halted(ours: Ours, reason: str, copy: list[Message]) -> None:
    def halt() -> str:
        # A node that replays its log shows earlier states.
        halted = (ours.follow_status()["source"] or {}).get("halted") or ""
        return halted if reason in halted else ""

    halted = eventually(f"the follower halts with `{reason}`", halt)
    ours.must("status", code=CONDITION_FAILED)
    assert copy_of(ours) == copy, "the follower serves a mixture"
    assert isinstance(ours.roots[0].ask("Range", {"key": b"a"}), Refusal), "a linearizable read is answered"
    ours.must("switch", code=DENIED)
    ours.rig.say(f"halted: {halted}")


def test_a_replaced_etcd_halts_its_follower(rig: Rig) -> None:
    etcd = Etcd(rig).up()
    ours = Ours(rig, 1, key_file=rig.keygen()).up()

    snapshot = rig.folder / "snapshot"
    write(etcd, b"saved", 5)
    etcd.ctl("snapshot", "save", snapshot)
    write(etcd, b"lost", 5)
    copy = follow(etcd, ours)

    etcd.restore(snapshot)
    check_halted(ours, "revision has fallen from 11 to 6", copy)
    assert ours.must("start", etcd.urls(), "--replace", "--yes", code=DENIED).says("revisions never go back")
    # The halt outlasts a restart, and a source that passes the follower.
    write(etcd, b"second", 10)
    ours.kill()
    ours.start()
    check_halted(ours, "revision has fallen", copy)
    assert ours.must("start", etcd.urls(), code=DENIED).says("--replace")
    copy = follow(etcd, ours, "--replace", "--yes")

    # This time, the follower never sees the lower revision.
    ours.kill()
    etcd.restore(snapshot)
    write(etcd, b"third", 15)
    ours.start()
    check_halted(ours, "revision 16 is not the one that was copied", copy)
    assert ours.must("switch", "--force", "--yes", code=DENIED).says("still answers")
    copy = follow(etcd, ours, "--replace", "--yes")

    # Revisions that the follower never gets are given out, and then the source is lost.
    ours.kill()
    write(etcd, b"unseen", 5)
    given_out = etcd.revision()
    etcd.wipe()
    etcd.token = "second"
    etcd.start()
    write(etcd, b"stranger", 30)
    ours.start()
    check_halted(ours, "another cluster", copy)

    forced = ours.must("switch", "--force", "--yes")
    assert forced.says("after revision 21 will be lost"), forced
    assert forced.json()["switched"] == {"rev": 21, "forced": True}, forced
    assert list(all_keys(ours.roots).kvs) == copy
    revision = ours.insist("Put", {"key": b"after"}).header.revision
    assert revision > given_out + 10**9, revision
    assert not etcd.alarms(), "the other cluster was fenced"
    rig.say(f"forced after revision 21: the next write has revision {revision}")


@pytest.mark.parametrize(("count", "sign"), [(1, "has revision 3, but"), (2, "different hashes")])
def test_members_that_disagree_are_named(rig: Rig, count: int, sign: str) -> None:
    """Member 1 lacks a write, or has other keys under the same revisions."""
    for name, writes in (("wrong", count), ("right", 2)):
        single = Etcd(rig).up()
        write(single, name.encode(), writes)
        single.ctl("snapshot", "save", rig.folder / name)
        single.wipe()
    etcd = Etcd(rig, 3)
    etcd.unpack(rig.folder / "wrong", 1)
    etcd.unpack(rig.folder / "right", 2, 3)
    etcd.start()
    ours = Ours(rig, 1, key_file=rig.keygen()).up()
    eventually("the check fails", lambda: sign in ours.must("check", etcd.url(1), code=CONDITION_FAILED).stdout)

    etcd.kill(1)
    eventually("the others pass", lambda: ours.must("check", etcd.url(2)))
