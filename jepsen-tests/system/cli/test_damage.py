"""Damaged values in the files of real nodes (docs/reference/data-directory.md)."""

from __future__ import annotations

import re
import urllib.request
from pathlib import Path

import pytest
from etcd.authority import Authority
from etcd.installation import Installation
from rig import Cluster, Rig, eventually

ONE_BIT = b"=value"
MANY_BITS = b"######"


def value(number: int, size: int) -> str:
    return f"<value {number}>".ljust(size, ".")


def damage(data: Path, number: int, beginning: bytes) -> None:
    """Overwrites the beginning of a value wherever the journal has it."""
    count = 0
    for path in data.glob("JOURNAL.*"):
        with path.open("r+b") as file:
            for found in re.finditer(f"<value {number}>".encode(), file.read()):
                file.seek(found.start())
                count += file.write(beginning)
    assert count


def checkpoint(cluster: Cluster | Installation) -> None:
    """Makes the nodes read their values from the files."""
    for node in cluster.ids:
        for path, body in (("kv/range", b'{"key":"AA=="}'), ("maintenance/defragment", b"{}")):
            request = urllib.request.Request(
                f"{cluster.url(node)}/v3/{path}", body, {"Content-Type": "application/json"}
            )
            urllib.request.urlopen(request, timeout=60).close()


def fill(cluster: Cluster, size: int) -> Cluster:
    for number in (1, 2, 3):
        cluster.kv("put", f"key{number}", "older")
        cluster.kv("put", f"key{number}", value(number, size))
    return cluster


@pytest.mark.parametrize(("size", "is_saved"), [(300, True), (40_000, True), (300, False), (40_000, False)])
def test_members_that_are_all_damaged_repair_each_other(rig: Rig, size: int, is_saved: bool) -> None:
    cluster = fill(Cluster(rig).up(), size)
    cluster.wait_until_ready()
    if is_saved:
        checkpoint(cluster)
    cluster.kill()
    for node in cluster.ids:
        damage(cluster.data(node), node, MANY_BITS if is_saved else ONE_BIT)
    cluster.up()
    for node in cluster.ids:
        cluster.kv("get", f"key{node}", f"--endpoints={cluster.addresses[node]}", says=value(node, size))
        cluster.processes[node].wait_for_output("damaged data was repaired")


def test_members_with_peer_certificates_do_so_too(rig: Rig) -> None:
    authority = Authority(rig)
    members = Installation(rig)
    members.with_tls = set(members.ids)
    members.own = {node: authority.peer_flags(f"peer{node}") for node in members.ids}
    members.up()
    for node in members.ids:
        members.ctl("put", f"key{node}", value(node, 300))
    checkpoint(members)
    members.kill()
    for node in members.ids:
        damage(members.data(node), node, MANY_BITS)
    members.up()
    assert all(members.value(f"key{node}", node) == value(node, 300) for node in members.ids)


@pytest.mark.parametrize("is_saved", [True, False])
def test_the_scrubber_repairs_what_no_client_reads(rig: Rig, is_saved: bool) -> None:
    cluster = fill(Cluster(rig, options={"scrub-interval": "1s"}).up(), 40_000)
    cluster.wait_until_ready()
    if is_saved:
        checkpoint(cluster)
    damage(cluster.data(2), 1, MANY_BITS)
    cluster.processes[2].wait_for_output("key1 at revision" if is_saved else "damaged data was repaired")
    eventually("the status", lambda: cluster.kv("status", says="scrub: complete on 3 of 3", matches="check its disk"))
    cluster.stop()
    rig.run(rig.kv_server, "inspect", cluster.data(2), says="verified")


def test_a_majority_commits_until_the_only_good_copy_is_back(rig: Rig) -> None:
    cluster = fill(Cluster(rig, options={"scrub-interval": "1s"}).up(), 300)
    checkpoint(cluster)
    cluster.stop(2)
    for node in (1, 3):
        damage(cluster.data(node), 1, MANY_BITS)
    for node in (1, 3):
        cluster.processes[node].wait_for_output("asking the other members again")
    eventually("the verdict", lambda: cluster.kv("status", "--check", code=4, says="damaged data"))

    # A node that the others can do without stops after 30 s.
    cluster.kv("bench", "--puts", "--keys=1", "--clients=1", "--rate=2", "--seconds=36")
    cluster.kv("put", "other", "value")
    cluster.up().kv("get", "key1", says=value(1, 300))


def test_the_scrubber_renews_a_damaged_database(rig: Rig) -> None:
    cluster = fill(Cluster(rig, 1, options={"scrub-interval": "1s"}).up(), 300)
    checkpoint(cluster)
    with (cluster.data(1) / "sled/db").open("r+b") as file:
        file.write(MANY_BITS * 10)
    cluster.processes[1].wait_for_output("the database in sled/")
    cluster.kill()
    cluster.up().kv("get", "key2", says=value(2, 300))


def test_a_single_node_corrects_one_bit(rig: Rig) -> None:
    cluster = fill(Cluster(rig, 1).up(), 300)
    checkpoint(cluster)
    cluster.kill()
    damage(cluster.data(1), 2, ONE_BIT)
    rig.run(rig.kv_server, "inspect", cluster.data(1), code=1, says="repairs what it can")
    cluster.up().kv("get", "key2", says=value(2, 300))


@pytest.mark.parametrize(("size", "is_saved"), [(300, True), (40_000, True), (300, False), (40_000, False)])
def test_a_salvage_lists_the_lost_key_and_keeps_the_others(rig: Rig, size: int, is_saved: bool) -> None:
    cluster = fill(Cluster(rig, 1).up(), size)
    if is_saved:
        checkpoint(cluster)
    cluster.kill()
    damage(cluster.data(1), 2, MANY_BITS if is_saved else ONE_BIT)
    rig.run(*cluster.command(1), code=1, says="--salvage")

    cluster.data(1).rename(rig.folder / "old")
    recover = [rig.kv_server, "recover", "old", "--id=1", f"--members=1={cluster.endpoints}", "--data", cluster.data(1)]
    rig.run(*recover, code=1, says="--salvage")
    assert rig.run(*recover, "--salvage", "--dry-run", "--output=json").json()["last_log"]["index"] > 6
    assert re.findall("lost key: (.*)", rig.run(*recover, "--salvage").stdout) == ["key2"]
    cluster.up().kv("get", "key2", code=3)
    for number in (1, 3):
        cluster.kv("get", f"key{number}", says=value(number, size))


def test_only_a_salvage_does_without_the_sync_mark(rig: Rig) -> None:
    cluster = fill(Cluster(rig, 1).up(), 300)
    cluster.kill()
    (cluster.data(1).rename(rig.folder / "old") / "SYNCED").unlink()
    recover = [rig.kv_server, "recover", "old", "--id=1", f"--members=1={cluster.endpoints}", "--data", cluster.data(1)]
    rig.run(*recover, code=1, says="SYNCED is missing")
    rig.run(*recover, "--salvage", says="WARNING: the file SYNCED is lost")
    cluster.up().kv("get", "key3", says=value(3, 300))
