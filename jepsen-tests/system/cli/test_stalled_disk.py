"""A member whose file system is frozen, so that no write to it returns, or from whose files no read returns."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import urllib.error
import urllib.request
from collections.abc import Iterator

import pytest
from rig import Certificates, Cluster, Rig, eventually

pytestmark = pytest.mark.namespaces


def with_volume(cluster: Cluster) -> Cluster:
    """Gives node 1 a file system of its own, in a file."""
    cluster.data(1).mkdir()
    cluster.rig.run("truncate", "--size=1G", "volume")
    cluster.rig.run("mkfs.ext4", "-q", "volume")
    cluster.rig.run("mount", "-o", "loop", "volume", cluster.data(1))
    cluster.rig.cleanup.callback(cluster.rig.run, "umount", "--lazy", cluster.data(1))
    return cluster


@contextlib.contextmanager
def frozen(cluster: Cluster) -> Iterator[None]:
    assert cluster.data(1).is_mount(), "fsfreeze would freeze the file system around it"
    cluster.rig.run("fsfreeze", "--freeze", cluster.data(1))
    try:
        yield
    finally:
        cluster.rig.run("fsfreeze", "--unfreeze", cluster.data(1))


def get(cluster: Cluster, path: str, body: bytes | None = None) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(cluster.url(1) + path, body, timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def wait_for_check(cluster: Cluster, code: int, says: str = "") -> None:
    eventually(
        f"the check exits with {code}",
        lambda: cluster.kv("status", "--check", "--timeout=2s", code=code, says=says),
        30,
    )


def lead(cluster: Cluster, node: int) -> None:
    wait_for_check(cluster, 0)
    eventually(f"node {node} leads", lambda: cluster.kv("leader", "move", node) and cluster.leader() == node)


def expect_reported_stall(cluster: Cluster) -> None:
    cluster.processes[1].wait_for_output("the disk is stalled", 30)
    cluster.kv("health", code=1, says="the disk is stalled")
    for path in ("/readyz", "/health", "/health?serializable=true"):
        status, text = get(cluster, path)
        assert status == 503 and "the disk is stalled" in text, path
    assert get(cluster, "/livez")[0] == 200
    assert {"kv_disk_stalled 1", "kv_ready 0"} <= set(get(cluster, "/metrics")[1].splitlines())
    _, status_of_etcd = get(cluster, "/v3/maintenance/status", b"{}")
    assert "the disk is stalled" in status_of_etcd and "dbSize" not in status_of_etcd


@pytest.mark.parametrize(("leader", "written_mib"), [(1, 0), (2, 0), (1, 12)])
def test_a_frozen_member_says_so_and_the_others_serve(rig: Rig, leader: int, written_mib: int) -> None:
    cluster = with_volume(Cluster(rig)).up()
    lead(cluster, leader)
    with frozen(cluster):
        # More than a node buffers before it waits for its disk.
        for number in range(written_mib):
            cluster.kv("put", f"large/{number}", "-", stdin=bytes(1_000_000))
        expect_reported_stall(cluster)
        wait_for_check(cluster, 4, "has had a stalled disk")
        assert cluster.leader() != 1
        cluster.kv("put", "key", "value")
        cluster.kv("get", "key", says="value")

    wait_for_check(cluster, 0)
    cluster.processes[1].wait_for_output("the disk completes its syncs again")


def test_a_frozen_single_node_has_no_quorum(rig: Rig) -> None:
    cluster = with_volume(Cluster(rig, 1)).up()
    with frozen(cluster):
        expect_reported_stall(cluster)
        wait_for_check(cluster, 5, "has had a stalled disk")
        cluster.kv("wait", "--timeout=1s", code=5)
    wait_for_check(cluster, 0)


@pytest.mark.parametrize("name", ["server", "ca"])
def test_a_certificate_that_cannot_be_read_again_stops_no_request(rig: Rig, name: str) -> None:
    files = Certificates(rig, "reader")
    cluster = Cluster(rig, 1, certificates=files, options={"threads": 1}).up()
    curl = ["curl", "-fsS", "--max-time", 20, "--cacert", shutil.copy(files.authority, rig.folder / "trusted")]
    curl += ["--cert", files.certificate("reader"), "--key", files.key("reader")]

    os.mkfifo(rig.folder / "pipe")
    pipe = (rig.folder / "pipe").replace(files.certificate(name))
    cluster.processes[1].signal(signal.SIGHUP)
    writer = eventually("the node reads the pipe", lambda: os.open(pipe, os.O_WRONLY | os.O_NONBLOCK))
    rig.cleanup.callback(os.close, writer)

    rig.run(*curl, "-X", "PUT", "--data", "value", f"{cluster.url(1)}/kv/key")
    cluster.stop()
