"""Wrong secrets for etcd are explained, a follower logs in by itself once etcd begins to require that, and it reports
changes of users behind the fence.

Usage: logins.py FOLDER-OF-PROGRAMS ETCD
"""

from __future__ import annotations

import sys
from pathlib import Path

import rights
from client import until
from connection import Certificates
from sides import CONDITION_FAILED, DENIED, Etcd, Ours, say, scratch_folder
from workers import password


def run(etcd: Etcd, ours: Ours) -> None:
    etcd.leader()
    ours.must("start", *etcd.as_source("guest"), *etcd.login("root", password("root")))
    rights.set_up(etcd)
    ours.wait_for_revision(etcd.insist("Put", {"key": b"protected"}).header.revision)
    if etcd.version().startswith("3.4."):
        # Its users are copied every five minutes, and after each order.
        ours.must("start", *etcd.as_source("guest"), *etcd.login("root", password("root")))
    until("the users arrive", lambda: "viewer" in ours.insist("UserList", {}).users)
    ours.must("verify")
    say("the follower goes on after `auth enable`")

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
    say("wrong secrets are explained, and a certificate for root needs no password")

    assert not ours.must("switch", code=CONDITION_FAILED).json()["unchecked_users"]
    etcd.insist("UserGrantRole", {"user": "viewer", "role": "root"})
    until("the change is reported", lambda: ours.status()["unchecked_users"])
    assert ours.must("start", *guest, *etcd.login("root", password("root")), "--no-wait").json()["unchecked_users"]
    say("a change of users behind the fence is reported")

    # With TLS 1.3, a client learns only after the handshake that its certificate is refused.
    assert etcd.certificates
    etcd.options["trusted-ca-file"] = etcd.certificates.certificate("server")
    etcd.kill()
    etcd.start()
    until("etcd runs again", lambda: ours.follow("check", *etcd.as_source("root")).says("needs --cert"))
    for flags in (["--source-stopped"], ["--force", "--yes"]):
        assert ours.must("switch", *flags, code=DENIED).says("still answers")
    say("an etcd that refuses the follower's certificate does not count as stopped")


def main(programs: Path, etcd_program: Path) -> None:
    with scratch_folder() as folder:
        certificates = Certificates(folder)
        with Etcd(etcd_program, folder, 1, certificates) as etcd, Ours(programs, folder, 1, certificates) as ours:
            run(etcd, ours)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
