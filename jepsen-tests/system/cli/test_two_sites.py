"""The commands for a standby (docs/guides/standby.md), on two sites of one node each, with different keys."""

from __future__ import annotations

from urllib.request import urlopen

import pytest
from rig import PATIENCE, Cluster, Rig, eventually


def site(rig: Rig, name: str) -> Cluster:
    cluster = Cluster(rig, 1, name=name, key_file=rig.keygen(f"{name}.key"))
    # UDP and HTTP can have the same port number.
    cluster.http = cluster.addresses
    return cluster.up()


@pytest.fixture
def a(rig: Rig) -> Cluster:
    """The first site, with one key at revision 2."""
    cluster = site(rig, "a")
    cluster.kv("put", "greeting", "hello")
    return cluster


@pytest.fixture
def b(rig: Rig) -> Cluster:
    """The second site, which is empty."""
    return site(rig, "b")


def source(cluster: Cluster) -> list[str]:
    return [cluster.endpoints, f"--source-key-file={cluster.key_file}"]


def get(cluster: Cluster, path: str) -> bytes:
    with urlopen(cluster.url(1) + path, timeout=PATIENCE) as answer:
        return bytes(answer.read())


def follow(a: Cluster, b: Cluster) -> None:
    """Makes b the standby of a, at revision 3."""
    b.kv("follow", "start", *source(a), says=f"follows the cluster at {a.endpoints}")
    a.kv("put", "greeting", "again")
    b.kv("get", "greeting", says="again")


def switch(b: Cluster) -> None:
    b.kv("follow", "switch", says="independent since the switch at revision 3")


def follow_back(a: Cluster, b: Cluster) -> None:
    """Makes a the standby of b after the switch, at revision 4."""
    b.kv("put", "greeting", "here", "--output=json", says='"rev":4')
    a.kv("follow", "start", *source(b), says="revision 4 of 4")


@pytest.mark.namespaces
def test_a_source_is_checked(a: Cluster, b: Cluster) -> None:
    # This is the port of etcd, whose endpoints need a scheme.
    b.kv("follow", "start", "127.0.0.1:2379", code=2, says="are URLs")
    b.kv("follow", "check", a.endpoints, code=7, says="pass --source-key-file")
    b.kv("follow", "check", *source(a), says="the source fits (keys: 1,")


def test_a_standby_shows_its_state(a: Cluster, b: Cluster) -> None:
    follow(a, b)
    b.kv("follow", "verify", "--output=json", says='"keys":1,"problems":0')
    b.kv("status", "--output=json", says='"follow":{"state":"following","rev":3,')
    eventually("a healthy standby", lambda: b.kv("status", "--check", says="the standby follows its source"))
    assert not a.kv("status", "--check").says("standby")
    assert b"kv_following 1" in get(b, "/metrics")
    assert b'"standby":{"state":"following"' in get(b, "/cluster")


def test_a_standby_without_its_source_fails_the_check_but_can_be_restarted(a: Cluster, b: Cluster) -> None:
    follow(a, b)
    a.kill()
    eventually("a degraded standby", lambda: b.kv("status", "--check", code=4, says="the standby cannot follow"))
    b.kv("status", "--check", "--members")


@pytest.mark.gate
def test_the_sites_change_roles(a: Cluster, b: Cluster) -> None:
    follow(a, b)
    b.kv("put", "greeting", "here", code=7, says=f"this cluster follows the cluster at {a.endpoints}")

    switch(b)
    # The command can be repeated.
    switch(b)
    a.kv("status", says="fenced at revision 3")
    a.kv("status", "--check", code=4, says="serves no client")
    a.kv("status", "--check", "--members")
    follow_back(a, b)
    a.kv("get", "greeting", says="here")


def test_no_file_of_a_standby_has_the_key_of_its_source(a: Cluster, b: Cluster) -> None:
    follow(a, b)
    b.kv("snapshot", "save", b.data(1) / "saved")
    b.kill()
    assert a.key_file
    secret = a.key_file.read_bytes().split()[-1]
    assert not [file for file in b.data(1).rglob("*") if file.is_file() and secret in file.read_bytes()]

    b.start()
    a.kv("put", "greeting", "still")
    eventually("the standby goes on", lambda: b.kv("get", "greeting", says="still"))


def test_a_switch_ends_watches_and_reads_at_the_old_site(a: Cluster, b: Cluster) -> None:
    follow(a, b)
    with urlopen(f"{a.url(1)}/watch/?after=2", timeout=PATIENCE) as watch:
        assert watch.readline()
        b.kv("follow", "switch", "--source-stopped", code=7, says="not fenced")
        switch(b)
        assert b"this cluster is fenced" in watch.read()
    a.kv("get", "greeting", "--timeout=3s", code=7, says="this cluster is fenced")


def test_a_forced_switch_loses_the_last_write(a: Cluster, b: Cluster) -> None:
    follow(a, b)
    switch(b)
    follow_back(a, b)
    a.kv("follow", "switch", "--force", "--yes", code=7, says="still answers")

    a.kill()
    b.kv("put", "lost", "1")
    b.kill()
    a.start()
    a.kv("wait", "--ready")
    # A standby is ready once it has a leader, and may then still be applying its log.
    has_copy = '"state":"following","rev":4,.*"has_copy":true'
    eventually("the standby has its copy", lambda: a.kv("follow", "status", "--output=json", matches=has_copy))
    assert b"ok" in get(a, "/readyz")
    a.kv("follow", "switch", "--force", code=2, says="after revision 4 will be lost")
    a.kv("follow", "switch", "--force", "--yes", says="by a forced switch after revision 4")
    a.kv("status", says="the old site of the forced switch is not fenced yet")

    b.start()
    eventually("the old site is fenced", lambda: b.kv("follow", "status", says="fenced at revision 5"))
    eventually("the end of the warning", lambda: "not fenced yet" not in a.kv("status").output)
    b.kv("follow", "start", *source(a), code=7, says="--replace")
    b.kv("follow", "start", *source(a), "--replace", code=2, says="--yes is missing")
    b.kv("follow", "start", *source(a), "--replace", "--yes", says="follows")
    b.kv("get", "lost", code=3)
    b.kv("follow", "switch", says="independent")


def test_a_fenced_site_serves_again_after_the_loss_of_the_other(a: Cluster, b: Cluster) -> None:
    follow(a, b)
    switch(b)
    b.kill()

    a.kv("follow", "unfence", code=2, says="two clusters take writes")
    a.kv("follow", "unfence", "--yes", says="independent")
    a.kv("put", "greeting", "back")
