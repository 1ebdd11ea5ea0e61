"""The commands for members, on a cluster with a size, a key and users."""

from __future__ import annotations

import pytest
from rig import Cluster, Rig, eventually


class Pods(Cluster):
    """The nodes kv-0 to kv-2, which find each other by a pattern as in a StatefulSet. kv-0 starts with the size 1."""

    def __init__(self, rig: Rig) -> None:
        super().__init__(rig, name="kv-", key_file=rig.keygen())
        self.pattern = f"127.0.46.1{{}}:{rig.port()}"
        self.ids = range(3)
        self.addresses = {node: self.pattern.format(node) for node in self.ids}

    def settings(self, node: int) -> dict[str, object]:
        return {
            "id": f"kv-{node}",
            "name": f"kv-{node}",
            "members": self.pattern,
            "size": 1 if node == 0 else 3,
            "data": self.data(node),
            "key-file": self.key_file,
        }

    def variables(self) -> dict[str, object]:
        return super().variables() | {"KV_ENDPOINTS": self.endpoints}

    def until(self, command: str, matches: str, code: int = 0) -> None:
        """Repeats a command of kv-client, with its default timeout, until it gives this answer."""
        env = self.variables() | {"KV_TIMEOUT": None}
        words = [self.rig.kv_client, *command.split()]
        eventually(command, lambda: self.rig.run(*words, code=code, matches=matches, env=env))

    def wait_until_ready(self) -> None:
        self.until("status --check", "^healthy: .* 3 of 3 voters")


@pytest.fixture
def founder(rig: Rig) -> Pods:
    pods = Pods(rig)
    pods.start(0)
    pods.until("put k v", ".")
    pods.kv("user", "add", "root")
    pods.kv("user", "grant-role", "root", "root")
    pods.kv("auth", "enable")
    return pods


@pytest.fixture
def pods(founder: Pods) -> Pods:
    founder.kv("member", "resize", 3)
    return founder.up()


@pytest.mark.gate
def test_one_member_becomes_three(founder: Pods) -> None:
    founder.kv("member", "resize", 3, says="the size is 3; to join once started: 1, 2")
    founder.until("status --check", "^degraded: the size is 3", code=4)

    founder.up()
    founder.until("member list", f"kv-2 +2 +[0-9]+ +voter +udp://{founder.addresses[2]}")
    founder.until("status", "running +kv-2$")
    founder.kv("leader", "move", "nobody", code=3, says="no member has the name")
    founder.kv("member", "remove", 99, code=3, says="node 99 is not a member")


def test_the_founder_loses_its_data_and_still_has_size_one(pods: Pods) -> None:
    pods.until("leader move kv-2", "leads")
    pods.stop(0)
    pods.wipe(0)
    pods.start(0)

    pods.until("member list", "^ *0 +kv-0 +0 +[0-9]{4} +voter")
    pods.wait_until_ready()
    pods.kv("--endpoints", pods.addresses[0], "get", "k", matches="^v$")
    pods.until("leader move 0", "member (0|kv-0) leads")


def test_a_learner_is_added_before_it_starts(rig: Rig, pods: Pods) -> None:
    address = rig.address()
    pods.until("member list", "kv-1")
    pods.kv("member", "add", address, "--timeout=30s", code=5, says="no node answers")
    pods.kv("member", "add", address, "--no-wait", "--name=kv-1", code=4, says="has this --name")

    add = ["member", "add", f"http://{address}", "--learner"]
    added = pods.kv(*add, "--no-wait", "--name=replica", says="--join --id 3 --name=replica --members")
    pods.until("member list", f"unstarted +http://{address}")
    pods.until("status", "has not started")
    pods.until("status --check", "healthy")

    options = [*added.output.splitlines()[-1].split(), "--replace-lost"]
    replica = rig.start("replica", rig.kv_server, "run", "--data=replica", *options, env={"KV_KEY_FILE": pods.key_file})
    pods.kv(*add, says="is a learner as node")
    pods.kv("member", "list", says=" replica ")
    pods.kv("member", "add", address, code=4, says="member replica is a learner. To give it a vote")
    pods.until("status", "member replica is a learner")
    pods.kv("--endpoints", address, "get", "k", matches="^v$")
    pods.kv("leader", "move", "replica", code=5, says="cannot lead")
    pods.kv("member", "resize", 3, matches="^the size is 3$")

    pods.kv("member", "update", "replica", f"https://{address}", says="has the peer URLs")
    pods.until("member list --output=json", rf'"peer_urls":\["https://{address}"\].*"learner":true')

    pods.until("member promote replica", "member replica votes")
    pods.kv("member", "promote", "replica", "--output=json", code=4, says="not_learner")
    pods.kv("member", "remove", "replica", says="no longer a member")
    replica.stop()


def test_an_unstarted_member_is_not_promoted(rig: Rig, pods: Pods) -> None:
    member = int(pods.kv("member", "add", rig.address(), "--no-wait", "--output=json").json()["added"])
    pods.until(f"member promote {member}", "not in sync", code=4)
    pods.kv("member", "promote", hex(member), code=4, says="not in sync")
    pods.kv("member", "remove", member, says="no longer a member")


def test_degraded_and_without_a_quorum(pods: Pods) -> None:
    pods.until("member list", "kv-2")
    pods.stop(1)
    pods.until("status --check", rf"^degraded: .*{pods.addresses[1]}\) does not answer", code=4)
    pods.until("member resize 2", "would lose its quorum", code=5)

    pods.stop(2)
    pods.until("status --check", "^no quorum: 1 of 3 voters answers", code=5)
    pods.kv("member", "list", says="kv-2")
    pods.kv("member", "resize", 3, "--timeout=6s", code=5)
    pods.kv("member", "resize", 3, "--timeout=6s", "--allow-no-quorum", matches="^the size is 3$")
    pods.up()


def test_three_members_become_one_and_return_with_their_old_data(pods: Pods) -> None:
    pods.until("leader move kv-2", "leads")
    pods.kv("member", "resize", 1, "--output=json", says='"size":1')
    pods.stop(1, 2)
    pods.until("status --check", "1 of 1 voters")
    pods.kv("put", "k", "w", matches=".")

    pods.kv("member", "resize", 3, matches=".")
    pods.up()
    pods.until(f"--endpoints {pods.addresses[2]} get k", "^w$")


@pytest.mark.gate
def test_a_voter_that_never_joins_degrades_the_cluster_and_a_learner_does_not(rig: Rig) -> None:
    cluster = Cluster(rig, 1).up()
    voter = cluster.kv("member", "add", rig.address(), "--no-wait", "--output=json").json()["added"]
    cluster.kv("status", "--check", code=4, says="was added, but has not joined")
    cluster.kv("member", "remove", voter)
    cluster.kv("member", "add", rig.address(), "--no-wait", "--learner")
    cluster.kv("status", "--check", matches="^healthy")
