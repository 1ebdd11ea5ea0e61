"""Partitions by hand, and how the commands describe them (docs/guides/partitions.md)."""

import re
from functools import partial

import pytest
from rig import Cluster, Rig, eventually


@pytest.fixture
def cluster(rig: Rig) -> Cluster:
    return Cluster(rig, options={"enable-faults": "true"}).up()


def test_the_refusal_says_how_to_allow_faults(rig: Rig) -> None:
    Cluster(rig).up().kv("fault", "isolate", 1, code=5, says="--enable-faults")


@pytest.mark.gate
def test_all_commands_agree_about_an_isolated_leader(cluster: Cluster) -> None:
    old = cluster.leader()
    cluster.kv("fault", "isolate", old)
    cluster.kv("put", "key", "during", "--timeout=60s")

    def is_described() -> bool:
        found = cluster.status()["description"]
        return len(found["unreached"]) == 4 and [it["id"] for it in found["not_ready"]] == [old]

    eventually("both sides tell", is_described)
    reason = f"node {old} is not ready: it is cut off"
    eventually("the status", lambda: cluster.kv("status", says=reason, matches="fault: node . <-> node .: cut"))
    slow = cluster.kv("slow", "--output=json").json()
    assert old not in [it["id"] for it in slow["members"] if it["leader"]]
    assert reason in slow["verdict"]["message"]

    alone = [f"--endpoints={cluster.addresses[old]}", "--timeout=2s", "--output=json"]
    cluster.kv("get", "key", *alone, code=5, says="no_quorum")
    cluster.kv("put", "key", "alone", *alone, code=5, says="no_quorum")
    cluster.kv("fault", "heal", says="no faults")
    eventually("a healthy cluster", lambda: cluster.kv("status", "--check"))


def test_a_fault_ends_by_itself_and_leaves_the_others(cluster: Cluster) -> None:
    cluster.kv("fault", "delay", "5ms", 3, says="node 1 <-> node 3: 5 ms delay")
    cluster.kv("fault", "split", 1, 2, "--for=8s", says="node 2 <-> node 3: cut, for 8 s")
    eventually("no quorum", lambda: cluster.kv("status", "--check", code=5, says="node 2 cannot reach node 1 or node 3"))
    eventually("a healthy cluster", lambda: cluster.kv("status", "--check"))
    assert [it["delay_us"] for it in cluster.kv("fault", "show", "--output=json").json()["faults"]] == [5_000] * 4


def test_a_cut_outlasts_the_process_at_one_end(cluster: Cluster) -> None:
    cluster.kv("fault", "cut", 1, 2)
    cluster.kill(1)
    cluster.kv("fault", "show", "--timeout=5s", says="node 1 -> node 2: cut", matches="node 1 did not answer")
    cluster.kv("fault", "heal", "--timeout=5s", code=6)


def test_bad_arguments_change_nothing(cluster: Cluster) -> None:
    for arguments, code in [("isolate 9", 3), ("cut 1 1", 2), ("split 1,2 2", 2), ("split 1,2,3", 2), ("loss 120%", 2)]:
        cluster.kv("fault", *arguments.split(), code=code)
    cluster.kv("fault", "show", says="no faults")


@pytest.mark.gate
def test_the_end_of_a_short_fault_leaves_a_longer_one_on_its_link(cluster: Cluster) -> None:
    cluster.kv("fault", "delay", "2ms", 3)
    cluster.kv("fault", "cut", 1, 2)
    before = cluster.kv("fault", "show").stdout
    cluster.kv("fault", "delay", "9ms", "--for=2s")
    cluster.kv("fault", "isolate", 2, "--for=2s")
    eventually("the short faults end", lambda: "for" not in cluster.kv("fault", "show").stdout)
    assert cluster.kv("fault", "show").stdout == before

    # The sockets agree with the list.
    def in_force() -> set[tuple[object, ...]]:
        return {(it["from"], it["to"], it["effect"], it["amount"]) for it in cluster.status()["description"]["injected"]}

    delays = {(one, other, "delay", 2_000) for one, other in [(1, 3), (2, 3), (3, 1), (3, 2)]}
    eventually("the first faults are in force", lambda: in_force() == {(1, 2, "cut", 1), *delays})


@pytest.mark.gate
def test_a_user_heals_the_fault_that_took_the_leader(rig: Rig) -> None:
    cluster = Cluster(rig, options={"enable-faults": "true"}, key_file=rig.keygen()).up()
    for user in "root", "reader":
        cluster.kv("user", "add", user)
    cluster.kv("user", "grant-role", "root", "root")
    cluster.kv("auth", "enable")

    cluster.kv("fault", "split", 1, 2, "--key-file=root.key")
    eventually("no node is ready", lambda: len(cluster.status()["description"]["not_ready"]) == 3)
    eventually("no rights are confirmed", lambda: cluster.kv("top", "--key-file=root.key", "--timeout=2s", code=5))
    assert cluster.kv("fault", "heal", "--key-file=reader.key", code=None).code != 0
    cluster.kv("fault", "show", "--key-file=root.key", says="node 1 <-> node 2: cut")
    cluster.kv("fault", "heal", "--key-file=root.key", says="no faults")
    eventually("a healthy cluster", lambda: cluster.kv("status", "--check"))


@pytest.mark.gate
def test_one_name_makes_all_commands_speak_of_members(rig: Rig) -> None:
    cluster = Cluster(rig, options={"enable-faults": "true"})
    cluster.node_options[2]["name"] = "oak"
    cluster.up()
    eventually("the name", lambda: cluster.kv("member", "list", says="oak"))
    cluster.kv("fault", "isolate", "oak", says="member 1 <-> member oak: cut")

    for command in "status", "slow":
        said = eventually(command, partial(cluster.kv, command, says="member oak cannot reach member 1 or member 3"))
        assert not re.search(r"[Nn]ode \d", said.stdout), said.stdout
    cluster.kv("slow", matches=r"\n oak ")
