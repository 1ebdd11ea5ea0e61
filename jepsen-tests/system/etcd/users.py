"""Random changes of users and roles, and random requests of users whose rights change."""

from __future__ import annotations

from collections.abc import Iterator

from .canonical import outcome
from .client import Refusal
from .generator import Call, Generator
from .messages import Fields, prefix
from .pair import ANONYMOUS, Login, Pair
from .random_requests import flush, new_generator, step
from .watches import Watches

READ = 0
WRITE = 1
READWRITE = 2
PASSWORD = "secret"
WRONG_TOKEN = Login("a wrong token", "wrong.1", "wrong.1")
USERS = ["alice", "bob"]
ROLES = ["one", "two", "three"]
# No two begin with the same key (`Known.SAME_START`).
SPANS: list[Fields] = [
    prefix(b"a"),
    prefix(b"a/"),
    prefix(b"b"),
    {"key": b"a/0", "range_end": b"d"},
    {"key": b"c"},
    {"key": b"a/1"},
]
# Number of requests in a round.
STEPS = 100


def run(pair: Pair, rounds: int) -> None:
    generator = new_generator(pair)
    generator.has_users = True
    for _ in range(STEPS):
        pair.compare(*_administration(generator))
    enable(pair)
    logins = [add_user(pair, name, name, [{"permType": READWRITE, **prefix(name[:1].encode())}]) for name in USERS]
    for _ in range(rounds):
        for _ in range(10):
            pair.compare(*_change_of_rights(generator))
        _round(pair, generator, logins)
    _logins(pair, logins[0])
    _empty_names(pair)


def enable(pair: Pair) -> None:
    """Turns users on. The first attempts lack the user `root`, and then its role."""
    pair.compare("AuthEnable", {})
    pair.compare("UserAdd", {"name": "root", "password": PASSWORD})
    pair.compare("AuthEnable", {})
    pair.compare("RoleAdd", {"name": "root"})
    pair.compare("UserGrantRole", {"user": "root", "role": "root"})
    pair.compare("Authenticate", {"name": "root", "password": PASSWORD})
    pair.compare("AuthEnable", {})
    pair.root = pair.log_in("root", PASSWORD)


def add_user(pair: Pair, name: str, role: str, permissions: list[Fields]) -> Login:
    pair.compare("UserAdd", {"name": name, "password": PASSWORD})
    pair.compare("RoleAdd", {"name": role})
    pair.compare("UserGrantRole", {"user": name, "role": role})
    for permission in permissions:
        pair.compare("RoleGrantPermission", {"name": role, "perm": permission})
    return pair.log_in(name, PASSWORD)


def _round(pair: Pair, generator: Generator, logins: list[Login]) -> None:
    """Sends requests while the rights stay as they are."""
    streams: list[Watches] = []
    # These requests are valid, because of `Known.LOGIN_FIRST`.
    for stranger in (ANONYMOUS, WRONG_TOKEN):
        for method in ("Range", "Put", "DeleteRange"):
            pair.compare(method, {"key": b"a"}, stranger)
        pair.compare("Txn", {"success": [{"request_put": {"key": b"a"}}]}, stranger)
        pair.compare(*pair.random.choice(_questions(generator)), stranger)
    for _ in range(STEPS):
        login = pair.random.choice(logins)
        if generator.chance(0.1):
            # A stream for each: in etcd 3.5.1, a denial silences the watch with the id 0 (`Known.DENIED_WATCH`).
            streams.append(Watches(pair, login))
            streams[-1].create(generator.watch())
        elif generator.chance(0.15):
            call = generator.lease_call()
            # etcd 3.5.1 has our rules only for these two (`Known.STRICTER_RIGHTS`).
            is_checked = call[0] in ("LeaseGrant", "LeaseRevoke")
            step(pair, generator, call, login if is_checked else pair.root)
        elif generator.chance(0.05):
            pair.compare(*pair.random.choice(_questions(generator)), login)
        else:
            _key_step(pair, generator, pair.root if generator.chance(0.15) else login)
    flush(pair, generator, streams)
    for stream in streams:
        stream.finish(generator.compacted)


def _key_step(pair: Pair, generator: Generator, login: Login) -> None:
    method, request = generator.key_call()
    if method == "Txn" and any(_is_denied(pair, part, login) for part in _unchecked_parts(request)):
        # `Known.UNCHECKED_RIGHTS`: etcd 3.5.1 would perform it.
        ours = pair.random.choice(pair.nodes).ask(method, request, login.ours)
        is_refused = isinstance(ours, Refusal) and ours.code in ("PERMISSION_DENIED", "INVALID_ARGUMENT")
        pair.note(method, request, login, [] if is_refused else [f"a part is forbidden, but ours: {outcome(ours)}"])
    else:
        step(pair, generator, (method, request), login)


def _unchecked_parts(txn: Fields, *, is_nested: bool = False) -> Iterator[Fields]:
    """Yields operations that need the rights which etcd 3.5.1 forgets to check in a transaction."""
    if is_nested:
        for comparison in txn["compare"]:
            yield {"request_range": {"key": comparison["key"], "range_end": comparison.get("range_end", b"")}}
    for operation in txn["success"] + txn["failure"]:
        if "request_txn" in operation:
            yield from _unchecked_parts(operation["request_txn"], is_nested=True)
        elif is_nested:
            yield operation
        if operation.get("request_put", {}).get("prev_kv"):
            yield {"request_range": {"key": operation["request_put"]["key"]}}


def _is_denied(pair: Pair, operation: Fields, login: Login) -> bool:
    """Asks etcd for the rights to an operation, in a branch that is never performed."""
    answer = pair.etcd.ask("Txn", {"failure": [operation]}, login.etcd)
    return isinstance(answer, Refusal) and answer.code == "PERMISSION_DENIED"


def _logins(pair: Pair, login: Login) -> None:
    read = {"key": b"a"}
    pair.compare("Authenticate", {"name": login.name, "password": "wrong"}, ANONYMOUS)
    pair.compare("Authenticate", {"name": "nobody", "password": PASSWORD}, ANONYMOUS)
    pair.compare("AuthDisable", {}, login)
    pair.compare("RoleAdd", {"name": "mine"}, login)
    pair.compare("UserDelete", {"name": "root"})
    pair.compare("UserRevokeRole", {"name": "root", "role": "root"})
    pair.compare("RoleDelete", {"role": "root"})
    pair.compare("UserChangePassword", {"name": login.name, "password": "new"})
    pair.compare("Range", read, login)
    login = pair.log_in(login.name, "new")
    pair.compare("Range", read, login)
    pair.compare("UserDelete", {"name": login.name})
    pair.compare("Range", read, login)


def _empty_names(pair: Pair) -> None:
    pair.compare("UserDelete", {"name": ""})
    pair.compare("UserChangePassword", {"name": "", "password": PASSWORD})
    for user, role in (("", "root"), ("root", "")):
        pair.compare("UserGrantRole", {"user": user, "role": role})
        pair.compare("UserRevokeRole", {"name": user, "role": role})
    pair.compare("RoleDelete", {"role": ""})
    pair.compare("RoleGrantPermission", {"name": "", "perm": {"key": b"a"}})
    pair.compare("RoleRevokePermission", {"role": "", "key": b"a"})


def _administration(generator: Generator) -> Call:
    user = generator.random.choice([*USERS, ""] if generator.chance(0.1) else USERS)
    role = generator.random.choice([*ROLES, ""] if generator.chance(0.1) else ROLES)
    calls: list[Call] = [
        ("UserAdd", {"name": user, "password": PASSWORD}),
        ("UserDelete", {"name": user}),
        ("RoleAdd", {"name": role}),
        ("RoleDelete", {"role": role}),
        *_questions(generator),
    ]
    return _change_of_rights(generator) if generator.chance(0.5) else generator.random.choice(calls)


def _change_of_rights(generator: Generator) -> Call:
    choice = generator.random.choice
    role = choice(ROLES)
    permission = {"permType": choice([READ, WRITE, READWRITE]), **choice(SPANS)}
    calls: list[Call] = [
        ("RoleAdd", {"name": role}),
        ("RoleGrantPermission", {"name": role, "perm": permission}),
        ("RoleRevokePermission", {"role": role, **choice(SPANS)}),
        ("UserGrantRole", {"user": choice(USERS), "role": role}),
        ("UserRevokeRole", {"name": choice(USERS), "role": role}),
    ]
    return generator.random.choices(calls, weights=[2, 4, 2, 3, 1])[0]


def _questions(generator: Generator) -> list[Call]:
    return [
        ("UserGet", {"name": generator.random.choice(USERS)}),
        ("RoleGet", {"role": generator.random.choice(ROLES)}),
        ("UserList", {}),
        ("RoleList", {}),
    ]
