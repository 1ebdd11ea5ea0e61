"""Members whose folders are missing or old at a swap. The newest data is served, or the advice names it."""

from __future__ import annotations

import shutil

import pytest
from rig import Rig, eventually

from .authority import Authority
from .installation import Installation
from .programs import request


@pytest.fixture
def members(rig: Rig) -> Installation:
    """Three stopped members of etcd with peer certificates, as under kubeadm, whose program was swapped."""
    members = Installation(rig).use_etcd()
    authority = Authority(rig)
    members.with_tls = set(members.ids)
    members.own = {node: authority.peer_flags(f"peer{node}") for node in members.ids}
    members.up()
    for value in ("one", "two", "etcd's"):
        members.ctl("put", "key", value)
    members.kill()
    return members.use_ours()


def unmount_first(members: Installation, *, lists_all: bool) -> None:
    members.data(1).rename(members.rig.folder / "volume")
    if not lists_all:
        members.own[1]["initial-cluster"] = f"etcd1={members.peer_url(1)}"


def mount_first(members: Installation) -> None:
    members.processes.pop(1).kill()
    shutil.rmtree(members.data(1))
    (members.rig.folder / "volume").rename(members.data(1))
    members.up().wait_for_voters(3)
    assert [members.value("key", node) for node in members.ids] == ["etcd's"] * 3


@pytest.mark.parametrize("lists_all", [True, False], ids=["full list", "kubeadm"])
@pytest.mark.parametrize("order", [(1, 2, 3), (3, 2, 1)], ids=["first", "last"])
def test_the_others_serve_while_one_volume_is_not_mounted(
    members: Installation, lists_all: bool, order: tuple[int, ...]
) -> None:
    unmount_first(members, lists_all=lists_all)
    for node in order:
        members.start(node)
        members.processes[node].wait_for_output("listening")
    for node in (2, 3):
        members.processes[node].wait_for_output("ready to serve")
        assert members.value("key", node) == "etcd's"
    answer = members.attempt("get", "key")
    assert answer.code != 0 or answer.says("etcd's")
    mount_first(members)


def test_an_empty_store_that_has_taken_writes_stops_when_it_sees_the_data(members: Installation) -> None:
    unmount_first(members, lists_all=False)
    members.start(1)
    members.wait_until_ready()
    members.ctl("put", "key", "on the wrong disk")

    members.start(2)
    members.processes[1].wait_for_output("check that the right volume is mounted")
    assert members.attempt("get", "key", "--consistency=s").code != 0
    assert members.attempt("put", "key", "again").code != 0
    for path in ("health", "readyz"):
        request(members.rig, f"{members.url(1)}/{path}", code=22)
    members.stop(1)
    members.start(1)
    members.processes[1].wait_for_output("check that the right volume is mounted")

    members.start(3)
    members.processes[1].wait(7)
    assert eventually("the others serve", lambda: members.value("key", 2)) == "etcd's"
    mount_first(members)


@pytest.mark.parametrize("order", ["mount", "set-aside", "force"])
def test_an_empty_store_that_has_seen_the_data_needs_an_order_to_serve(members: Installation, order: str) -> None:
    unmount_first(members, lists_all=False)
    members.start(1)
    members.wait_until_ready()
    members.ctl("put", "key", "on the wrong disk")
    members.start(2)
    members.processes[1].wait_for_output("check that the right volume is mounted")

    members.stop(2)
    members.stop(1)
    members.start(1)
    members.processes[1].wait_for_output("check that the right volume is mounted", 20)
    assert members.attempt("get", "key", "--consistency=s").code != 0

    if order == "mount":
        mount_first(members)
        return
    if order == "set-aside":
        members.rig.run(members.rig.kv_server, "set-aside", members.data(2))
        members.start(2)
    else:
        members.stop(1)
        members.own[1]["force-new-cluster"] = "true"
        members.start(1)
    assert eventually("the chosen store serves", lambda: members.value("key", 1), 30) == "on the wrong disk"


def test_the_advice_to_images_from_before_the_swap_keeps_the_later_writes(rig: Rig, members: Installation) -> None:
    for node in (1, 2):
        shutil.copytree(members.data(node), rig.folder / f"image{node}")
    members.up().wait_for_voters(3)
    members.ctl("put", "key", "later")
    assert members.value("key", 3) == "later"
    members.stop()
    members.wipe(1, 2)
    for node in (1, 2):
        (rig.folder / f"image{node}").rename(members.data(node))

    members.start()
    survivor = members.addresses[3]
    for node in (1, 2):
        members.processes[node].wait_for_output(f"{survivor} has the newest data.* restart {survivor} with --force-new")
    members.wipe(1, 2)
    members.stop(3)
    members.own[3]["force-new-cluster"] = "true"
    members.start(3)
    members.wait_until_ready()
    members.add_again(1, asked=3)
    assert members.value("key") == "later"


def test_the_advice_for_a_fenced_etcd_can_be_followed(rig: Rig) -> None:
    member = Installation(rig, 1).use_etcd().up()
    member.ctl("put", "key", "etcd's")
    alarm = '{"action":"ACTIVATE","memberID":"1","alarm":"CORRUPT"}'
    request(rig, f"{member.url(1)}/v3/maintenance/alarm", "--data", alarm)
    member.stop()
    rig.run(*member.use_ours().command(1), code=1, says="etcdctl alarm disarm")

    member.use_etcd().start()
    eventually("the alarm ends", lambda: member.ctl("alarm", "disarm"))
    member.stop()
    assert member.use_ours().up().value("key") == "etcd's"
