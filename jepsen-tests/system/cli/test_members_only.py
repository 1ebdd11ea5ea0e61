"""A cluster with users, but without a key (docs/reference/security.md)."""

import urllib.request
from functools import partial

import pytest
from rig import PATIENCE, Cluster, Rig, eventually, tools


@pytest.mark.gate
def test_users_keep_kv_client_out_and_health_checks_work(rig: Rig) -> None:
    cluster = Cluster(rig, options={"members-only": None}).up()
    cluster.kv("user", "add", "root", "--no-password")
    cluster.kv("user", "grant-role", "root", "root")
    cluster.kv("auth", "enable", code=7, says="would lock this client out")
    cluster.kv("put", "a", "1")

    urllib.request.urlopen(f"{cluster.url(1)}/v3/auth/enable", b"{}", PATIENCE).close()
    for address in cluster.addresses.values():
        read = partial(cluster.kv, "get", "a", f"--endpoints={address}", code=7, says="--members-only=false")
        eventually("a closed port", read)
    cluster.kv("wait", says="ready at revision")
    cluster.kv("health", "--member")
    assert not eventually("a healthy cluster", lambda: cluster.kv("status", "--check")).says("UDP stays open")


@pytest.mark.gate
def test_an_open_watch_gets_no_write_from_after_auth_enable(rig: Rig) -> None:
    cluster = Cluster(rig, 1, options={"members-only": None}).up()
    cluster.kv("user", "add", "root", "--password-file=-", stdin=b"secret")
    cluster.kv("user", "grant-role", "root", "root")
    watch = rig.start("watch", rig.kv_client, "watch", "", f"--endpoints={cluster.endpoints}")
    watch.wait_for_output("watching changes")

    root = (tools.etcdctl(), f"--endpoints={cluster.url(1)}")
    rig.run(*root, "auth", "enable")
    rig.run(*root, "--user=root:secret", "put", "key", "classified")
    watch.wait(7)
    assert "classified" not in watch.output()
