"""Users of the move: what they get at etcd, what changes on the way, and what they must have afterwards."""

from __future__ import annotations

from etcd.client import Refusal
from etcd.messages import Fields, Message, prefix

from .connection import settled
from .sides import Side
from .workers import APP, password

NEW_PASSWORD = "changed before the switch"
READ: Fields = {"key": b"app/rights"}


def set_up(etcd: Side) -> None:
    etcd.insist("RoleAdd", {"name": "root"})
    for role, kind in {"writer": "READWRITE", "reader": "READ"}.items():
        etcd.insist("RoleAdd", {"name": role})
        etcd.insist("RoleGrantPermission", {"name": role, "perm": {"permType": kind, **prefix(APP.encode())}})
    roles = {"root": "root", "app": "writer", "viewer": "reader", "demoted": "writer", "forgetful": "writer"}
    for user, role in (roles | {"dismissed": "writer"}).items():
        etcd.insist("UserAdd", {"name": user, "password": password(user)})
        etcd.insist("UserGrantRole", {"user": user, "role": role})
    etcd.insist("AuthEnable", {})


def change_while_following(etcd: Side) -> None:
    # A repeated request finds its work done.
    settled(etcd.roots, "UserRevokeRole", {"name": "demoted", "role": "writer"})
    settled(etcd.roots, "UserDelete", {"name": "dismissed"})


def change_a_password(etcd: Side) -> None:
    etcd.insist("UserChangePassword", {"name": "forgetful", "password": NEW_PASSWORD})


def check(ours: Side, added: list[str], token_of_etcd: str) -> None:
    guests = ours.connect("guest")

    def log_in(user: str, secret: str) -> Message | Refusal:
        return settled(guests, "Authenticate", {"name": user, "password": secret})

    def rights(user: str, secret: str) -> list[bool]:
        """Returns whether a user may read its keys, write them, and write others."""
        login = log_in(user, secret)
        assert not isinstance(login, Refusal), f"{user}: {login}"
        requests = [("Range", READ), ("Put", READ), ("Put", {"key": b"other"})]
        answers = [settled(guests, name, fields, login.token) for name, fields in requests]
        assert all(it.code == "PERMISSION_DENIED" for it in answers if isinstance(it, Refusal)), answers
        return [not isinstance(answer, Refusal) for answer in answers]

    assert rights("root", password("root")) == [True, True, True]
    assert rights("app", password("app")) == [True, True, False]
    assert rights("viewer", password("viewer")) == [True, False, False]
    assert rights("demoted", password("demoted")) == [False, False, False]
    assert rights("forgetful", NEW_PASSWORD) == [True, True, False]
    assert rights(added[-1], password(added[-1])) == [False, False, False]
    for user in ("forgetful", "dismissed"):
        refusal = log_in(user, password(user))
        assert isinstance(refusal, Refusal) and "authentication failed" in refusal.text, f"{user}: {refusal}"
    missing = set(added) - set(ours.insist("UserList", {}).users)
    assert not missing, f"users are lost: {missing}"

    assert isinstance(settled(guests, "Range", READ), Refusal), "authentication is off"
    # etcd's clients log in again after exactly this error.
    refusal = settled(guests, "Range", READ, token_of_etcd)
    assert refusal == Refusal("UNAUTHENTICATED", "etcdserver: invalid auth token"), refusal
