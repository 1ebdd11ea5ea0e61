"""Administrative commands on both sides of a partition. Node 1 led before it was cut off, and is the first endpoint."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import Any

import pytest
from rig import Cluster, Rig, eventually

# In this order, each succeeds in a cluster with a quorum.
COMMANDS = [
    "leader move 2",
    "leader move 2",
    "leader move 3",
    "leader move",
    "member add {spare} --learner --no-wait",
    "role add readers",
    "role delete readers",
    "admin sessions --end-unused 1h",
    "follow unfence --yes",
    "snapshot save saved",
]


@pytest.fixture
def cluster(rig: Rig) -> Cluster:
    cluster = Cluster(rig, options={"enable-faults": "true"}).up()
    eventually("node 1 leads", lambda: cluster.kv("leader", "move", 1))
    cluster.kv("fault", "isolate", 1)
    majority = f"--endpoints={cluster.addresses[2]},{cluster.addresses[3]}"
    eventually("the majority serves", lambda: cluster.kv("put", "key", "value", majority))
    return cluster


def post(cluster: Cluster, node: int, path: str, request: dict[str, object]) -> Any:
    """Calls a method of etcd's API, and returns the answer or the error."""
    try:
        with urllib.request.urlopen(f"{cluster.url(node)}/v3/{path}", json.dumps(request).encode(), 30) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        with error:
            return json.load(error)


@pytest.mark.gate
def test_a_node_that_is_cut_off_confirms_nothing(cluster: Cluster) -> None:
    alone = [f"--endpoints={cluster.addresses[1]}", "--timeout=1s"]
    spare = cluster.rig.address()
    others = ["leader move 1", "member remove 3", "member promote 2", "member update 3 {spare}", "auth disable"]
    # `follow` has its own patience of half a minute.
    for command in [*others, *(it for it in dict.fromkeys(COMMANDS) if not it.startswith("follow"))]:
        ended = cluster.kv(*command.format(spare=spare).split(), *alone, code=None)
        assert ended.code in (5, 6), f"{command}: {ended.code} {ended.stdout}"


@pytest.mark.gate
def test_commands_fail_over_to_the_majority(cluster: Cluster) -> None:
    spare = cluster.rig.address()
    cluster.kv("leader", "move", 1, code=5)
    for command in COMMANDS:
        cluster.kv(*command.format(spare=spare).split())

    # Node 1 has never heard of this member.
    members = cluster.kv("member", "list", "--output=json").json()["members"]
    (added,) = (member["id"] for member in members if member["address"] == spare)
    cluster.kv("member", "update", added, cluster.rig.address())
    cluster.kv("member", "promote", added, code=4)
    cluster.kv("member", "remove", added)
    cluster.kv("member", "remove", 1)


def test_the_api_of_etcd_needs_the_majority(cluster: Cluster) -> None:
    alarm = {"memberID": 2, "alarm": "NOSPACE"}
    urls = {"peerURLs": [f"http://{cluster.rig.address()}"], "isLearner": True}
    added = post(cluster, 2, "cluster/member/add", urls)["member"]["ID"]
    requests: list[tuple[str, dict[str, object]]] = [
        ("cluster/member/update", {"ID": added, "peerURLs": [f"http://{cluster.rig.address()}"]}),
        ("cluster/member/remove", {"ID": added}),
        ("cluster/member/add", urls),
        ("maintenance/transfer-leadership", {"targetID": 2}),
        ("maintenance/alarm", {"action": "ACTIVATE", **alarm}),
        ("maintenance/alarm", {"action": "GET"}),
        ("maintenance/alarm", {"action": "DEACTIVATE", **alarm}),
        ("kv/compaction", {"revision": 1}),
        ("auth/role/add", {"name": "readers"}),
    ]
    unavailable = 14
    for path, request in requests:
        assert post(cluster, 1, path, request).get("code") == unavailable, path
        assert "header" in post(cluster, 2, path, request), path
    assert post(cluster, 1, "maintenance/transfer-leadership", {"targetID": 1}).get("code") == unavailable
    assert post(cluster, 1, "cluster/member/promote", {"ID": added}).get("code") == unavailable
