"""Wrong secrets for etcd are explained, a follower logs in by itself once etcd begins to require that, and it reports
changes of users behind the fence."""

from __future__ import annotations

from rig import Certificates, Rig, eventually

from . import rights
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

    assert not ours.must("switch", code=CONDITION_FAILED).json()["unchecked_users"]
    etcd.insist("UserGrantRole", {"user": "viewer", "role": "root"})
    eventually("the change is reported", lambda: ours.follow_status()["unchecked_users"])
    assert ours.must("start", *guest, *etcd.login("root", password("root")), "--no-wait").json()["unchecked_users"]
    rig.say("a change of users behind the fence is reported")

    # With TLS 1.3, a client learns only after the handshake that its certificate is refused.
    etcd.options["trusted-ca-file"] = certificates.certificate("server")
    etcd.kill()
    etcd.start()
    eventually("etcd runs again", lambda: ours.follow("check", *etcd.as_source("root")).says("needs --cert"))
    for flags in (["--source-stopped"], ["--force", "--yes"]):
        assert ours.must("switch", *flags, code=DENIED).says("still answers")
    rig.say("an etcd that refuses the follower's certificate does not count as stopped")
