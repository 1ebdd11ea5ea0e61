"""After any life of etcd, a swap serves what etcd itself would. `--rounds` lives are tried, from `--seed` on."""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from typing import Any

import pytest
from rig import Rig, eventually

from .random_life import RandomLife

ACT_COUNT = 8


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    options = metafunc.config.option
    metafunc.parametrize("seed", range(options.seed, options.seed + options.rounds))


@dataclass
class Content:
    keys: list[Any]
    # Granted time and keys, by id.
    leases: dict[str, tuple[int, list[str]]]
    users: dict[str, list[str]]
    roles: dict[str, list[Any]]
    needs_login: bool


def content(members: RandomLife) -> Content:
    def lease(name: str) -> tuple[int, list[str]]:
        found = members.ask("lease", "timetolive", name, "--keys")
        return found["granted-ttl"], sorted(found.get("keys") or [])

    def names(kind: str) -> list[str]:
        return members.admin(kind, "list").stdout.splitlines()

    return Content(
        keys=members.rows(members.voters[0], *members.login()),
        leases={name: lease(name) for name in names("lease")[1:]},
        users={name: members.ask("user", "get", name).get("roles") for name in names("user")},
        # The role root may do everything, which the versions of etcd show in different ways.
        roles={name: members.ask("role", "get", name).get("perm") for name in names("role") if name != "root"},
        needs_login=members.attempt("get", "key", node=members.voters[0]).says("user name is empty"),
    )


def voters(members: RandomLife) -> dict[str, list[str]]:
    listed = members.ask("member", "list")["members"]
    return {member.get("name"): member["peerURLs"] for member in listed if not member.get("isLearner")}


def test_a_swap_serves_what_etcd_would(rig: Rig, seed: int) -> None:
    members = RandomLife(rig, seed)
    members.live(ACT_COUNT)
    members.end()
    nodes = members.voters + members.learners
    for node in nodes:
        shutil.copytree(members.data(node), rig.folder / f"copy{node}", ignore=shutil.ignore_patterns("*.tmp"))

    members.resume()
    expected = content(members)
    expected_voters = voters(members)
    revision = members.ask("get", "key")["header"]["revision"]
    members.wipe(*nodes)

    # One by one, so that a member that takes itself for the whole cluster serves.
    members.use_ours()
    members.random.shuffle(nodes)
    for node in nodes:
        (rig.folder / f"copy{node}").rename(members.data(node))
        members.start(node)
        members.processes[node].wait_for_output("listening")
    members.wait_until_ready()

    assert content(members) == expected
    eventually(f"the voters are {expected_voters}", lambda: voters(members) == expected_voters)
    for node in members.voters:
        assert members.rows(node, *members.login()) == expected.keys
    for user in expected.users if expected.needs_login else []:
        members.client(members.voters[0], f"--user={user}:secret")("get", "key1")
    assert members.ask("put", "key", "after")["header"]["revision"] > revision
