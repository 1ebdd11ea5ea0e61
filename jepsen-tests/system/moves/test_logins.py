"""Wrong secrets for etcd are explained, a follower logs in by itself once etcd begins to require that, and it copies
no change of users that anyone may have made behind the fence."""

from __future__ import annotations

import pytest
from rig import Certificates, Rig, eventually

from . import rights
from .connection import insist
from .sides import CONDITION_FAILED, DENIED, Etcd, Ours
from .workers import password


def test_logins(rig: Rig) -> None:
    certificates = Certificates(rig, "root", "guest")
    etcd = Etcd(rig, certificates=certificates).up()
    ours = Ours(rig, 1, certificates=certificates, key_file=rig.keygen()).up()

    ours.must("start", *etcd.as_source("guest"), *etcd.login("root", password("root")))
    rights.set_up(etcd)
    ours.wait_for_revision(etcd.insist("Put", {"key": b"protected"}).header.revision)
    if etcd.version().startswith("3.4."):
        # Its users are copied every five minutes, and after each order.
        ours.must("start", *etcd.as_source("guest"), *etcd.login("root", password("root")))
    eventually("the users arrive", lambda: "viewer" in ours.insist("UserList", {}).users)
    ours.must("verify")
    rig.say("the follower goes on after `auth enable`")

    guest = etcd.as_source("guest")
    for arguments, sentence in [
        ([etcd.urls()], "--cacert"),
        ([etcd.urls().replace("https", "http")], "Check http or https"),
        (guest, "needs a user with the role root"),
        ([*guest, *etcd.login("viewer", password("viewer"))], "needs a user with the role root"),
        ([*guest, *etcd.login("root", "wrong")], "authentication failed"),
    ]:
        ended = ours.must("check", *arguments, code=DENIED)
        assert ended.says(sentence), ended
    ours.must("check", *etcd.as_source("root"))
    rig.say("wrong secrets are explained, and a certificate for root needs no password")

    ours.must("switch", code=CONDITION_FAILED)

    # With TLS 1.3, a client learns only after the handshake that its certificate is refused.
    etcd.options["trusted-ca-file"] = certificates.certificate("server")
    etcd.kill()
    etcd.start()
    eventually("etcd runs again", lambda: ours.follow("check", *etcd.as_source("root")).says("needs --cert"))
    for flags in (["--source-stopped"], ["--force", "--yes"]):
        assert ours.must("switch", *flags, code=DENIED).says("still answers")
    rig.say("an etcd that refuses the follower's certificate does not count as stopped")


def fence_with_users(rig: Rig, size: int) -> tuple[Etcd, Ours, list[str]]:
    """Returns an etcd with users, its follower that is ready to take over, and the arguments of `follow start`."""
    certificates = Certificates(rig, "root", "guest")
    etcd = Etcd(rig, size, certificates=certificates).up()
    ours = Ours(rig, 1, certificates=certificates, key_file=rig.keygen()).up()
    rights.set_up(etcd)
    source = etcd.as_source("root")
    ours.must("start", *source)
    eventually("the users arrive", lambda: "viewer" in ours.insist("UserList", {}).users)

    # A change just before the switch is an authorized one.
    etcd.insist("UserDelete", {"name": "dismissed"})
    assert ours.must("switch", code=CONDITION_FAILED).json()["state"] == "ready"
    assert "dismissed" not in ours.insist("UserList", {}).users
    return etcd, ours, source


@pytest.mark.parametrize("fence", ["stays", "is lifted at etcd", "is aborted"])
def test_a_change_of_users_without_a_login_halts_the_follower(rig: Rig, fence: str) -> None:
    etcd, ours, source = fence_with_users(rig, 1)
    if not etcd.version().startswith(("3.4.", "3.5.")):
        pytest.skip("this etcd checks rights behind the fence")

    def roles() -> list[str]:
        return list(ours.insist("UserGet", {"name": "viewer"}).roles)

    ours.processes[1].pause()
    insist(etcd.connect("guest"), "UserGrantRole", {"user": "viewer", "role": "root"})
    if fence == "is lifted at etcd":
        etcd.insist("Alarm", {"memberID": etcd.alarms()[0].memberID, "alarm": "CORRUPT", "action": "DEACTIVATE"})
    ours.processes[1].resume()
    if fence == "is aborted":
        ours.follow("switch", "--abort")

    eventually("a halt", lambda: ours.follow_status()["state"] == "halted")
    eventually("the fence is lifted", lambda: not ours.follow_status()["source"]["fenced"])
    assert "while etcd was fenced" in ours.follow_status()["source"]["halted"]
    assert roles() == ["reader"] and not etcd.alarms()
    ours.must("switch", code=DENIED)

    # The operator accepts the change.
    ours.must("start", *source)
    eventually("the change arrives", lambda: "root" in roles())
    assert ours.must("switch", code=CONDITION_FAILED).json()["state"] == "ready"


def test_a_halt_leaves_the_fence_while_the_members_of_etcd_disagree(rig: Rig) -> None:
    etcd, ours, _ = fence_with_users(rig, 3)
    if not etcd.version().startswith("3.5."):
        pytest.skip("only etcd 3.5 both takes such a change and tells the revision of its users")

    # After a restart, this member checks rights again, and so is the only one to refuse the change.
    etcd.stop(3)
    etcd.start()
    etcd.leader()
    insist(etcd.connect("guest")[:1], "UserGrantRole", {"user": "viewer", "role": "root"})
    eventually("a halt", lambda: ours.follow_status()["state"] == "halted")
    eventually("the reason", lambda: "members of etcd disagree" in (ours.follow_status()["source"]["error"] or ""))
    assert ours.follow_status()["source"]["fenced"] and etcd.alarms()

    etcd.kill(3)
    eventually("the fence is lifted", lambda: not ours.follow_status()["source"]["fenced"])


def test_another_member_of_etcd_is_no_change_of_users(rig: Rig) -> None:
    """Each member of etcd 3.4 has its own hashes of the passwords."""
    etcd, ours, _ = fence_with_users(rig, 3)
    etcd.kill(1)
    etcd.leader()
    assert not ours.must("switch", "--abort").json()["source"]["fenced"]
    assert ours.follow_status()["state"] == "following"
