"""etcd's own programs at the HTTP port (docs/reference/etcd-api.md): etcdctl, and a program with its client for Go."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from rig import Cluster, Process, Rig, eventually, tools

from .programs import Etcdctl

# An etcdctl that lets the scenario act before and after a command. It leaves out the commands that look at all nodes,
# and those beside which a watch has only three seconds.
STEPPING_ETCDCTL = """#!/bin/sh
step() { touch "$STEPS/waiting"; read -r _ <"$STEPS/proceed"; }
case "$*" in
  *' endpoint '* | */w1*) ;;
  *--command-timeout*) step; "$REAL_ETCDCTL" "$@"; code=$?; step; exit $code ;;
esac
exec "$REAL_ETCDCTL" "$@"
"""


def endpoints(cluster: Cluster) -> str:
    # Without http://, which the client for Go of etcd 3.4 puts where HTTP/2 forbids it.
    return ",".join(cluster.http.values())


def start_judge(cluster: Cluster, etcdctl: Path, **variables: object) -> Process:
    env = {"ETCDCTL": etcdctl, "ETCDUTL": tools.etcdutl(), **variables}
    return cluster.rig.start("judge", cluster.rig.judges() / "judge-etcdctl.sh", cluster.url(1), env=env)


@pytest.mark.gate
def test_etcdctl_writes_and_reads(rig: Rig, cluster: Cluster) -> None:
    ctl = Etcdctl(rig, f"--endpoints={endpoints(cluster)}")
    eventually("healthy endpoints", lambda: ctl("endpoint", "health"))

    assert ctl("put", "first", 1).stdout == "OK\n"
    assert ctl("get", "first", "--print-value-only").stdout == "1\n"
    assert ctl("txn", stdin='value("first") = "1"\n\nput first 2\n\n\n').stdout == "SUCCESS\n\nOK\n"
    assert ctl("del", "first").stdout == "1\n"


def test_the_judge_of_the_go_client(rig: Rig, cluster: Cluster) -> None:
    rig.run(rig.judges() / "judge-client", "-endpoints", endpoints(cluster), seconds=500)


def test_the_judge_of_etcdctl(cluster: Cluster) -> None:
    start_judge(cluster, tools.etcdctl()).wait(seconds=500)


def test_etcdctl_while_leaders_are_killed(rig: Rig, cluster: Cluster) -> None:
    """The judge uses node 1. Before every second command the leader is killed, and stays down until its end."""
    etcdctl = rig.folder / "etcdctl"
    etcdctl.write_text(STEPPING_ETCDCTL)
    etcdctl.chmod(0o755)
    waiting = rig.folder / "waiting"
    os.mkfifo(rig.folder / "proceed")
    pipe = rig.cleanup.enter_context((rig.folder / "proceed").open("r+b", buffering=0))
    judge = start_judge(cluster, etcdctl, STEPS=rig.folder, REAL_ETCDCTL=tools.etcdctl(), SKIP="users")

    def has_next_step() -> bool:
        eventually("the next step of the judge", lambda: waiting.exists() or not judge.is_running())
        return judge.is_running()

    def proceed() -> None:
        waiting.unlink()
        pipe.write(b"\n")

    commands = 0
    while has_next_step():
        commands += 1
        if commands % 2 == 0:
            # Node 2 has just restarted, and may be too slow to take the lead at once.
            eventually("node 2 leads", lambda: cluster.kv("leader", "move", 2))
            cluster.kill(2)
        proceed()

        assert has_next_step()
        if commands % 2 == 0:
            cluster.up()
        proceed()

    judge.wait()
    assert commands >= 2
    rig.say(f"{commands // 2} leaders were killed")
