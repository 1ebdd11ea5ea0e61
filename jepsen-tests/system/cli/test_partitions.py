"""Partitions by hand, and how the commands describe them (docs/guides/partitions.md)."""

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
    eventually("no quorum", lambda: cluster.kv("status", "--check", code=5, says="node 2 does not reach node 1 or node 3"))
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
