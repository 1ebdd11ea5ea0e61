"""Accidents with backups, as the operator sees them at the command line."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest
from rig import Cluster, Rig, eventually

from .configured import ConfiguredCluster

CHECK = ("status", "--check")
DEGRADED = 4


def place(rig: Rig) -> dict[str, object]:
    return {"backup-to": rig.folder / "backups", "backup-key-file": rig.keygen("backup.key")}


def save(cluster: ConfiguredCluster, key: str) -> int:
    """Writes a key, and waits until the backups have it."""
    revision = int(cluster.client("put", key, "v")["rev"])
    eventually(f"a backup of revision {revision}", lambda: cluster.backed_up_revision() >= revision)
    return revision


def wait_for_check(cluster: Cluster, code: int, says: str) -> None:
    eventually(f"a check that says `{says}`", lambda: cluster.kv(*CHECK, code=code, says=says))


@pytest.mark.gate
def test_the_check_fails_with_the_backups_and_the_check_of_the_members_does_not(rig: Rig) -> None:
    volume = rig.folder / "volume"
    volume.mkdir()
    (rig.folder / "backups").symlink_to(volume)
    cluster = ConfiguredCluster(rig, options=place(rig)).up()
    revision = save(cluster, "k")
    wait_for_check(cluster, 0, f"verified up to revision {revision}")
    assert cluster.status()["backup"]["verified"]["rev"] == revision

    volume.rename(rig.folder / "lost")
    cluster.kv("put", "later", "v")
    wait_for_check(cluster, DEGRADED, "the backups fail at")
    cluster.wait_until_healthy()


def test_backups_are_turned_on_one_node_at_a_time_without_a_failed_check(rig: Rig) -> None:
    cluster = ConfiguredCluster(rig).up()
    leader = cluster.leader()
    cluster.kv("put", "k", "v")
    cluster.options = place(rig)
    for node in sorted(cluster.ids, key=lambda node: node == leader):
        if node == leader:
            eventually("a node misses the uploads", lambda: list((rig.folder / "backups").glob("*/notices/lacks-*")))
        cluster.stop(node)
        cluster.start(node)
        cluster.wait_until_healthy()
        assert not cluster.kv(*CHECK, code=None).says("the backups fail")
    wait_for_check(cluster, 0, "verified up to revision")


def test_a_damaged_piece_is_found_and_replaced(rig: Rig) -> None:
    cluster = ConfiguredCluster(rig, options=place(rig)).up()
    save(cluster, "first")
    revision = save(cluster, "k")
    wait_for_check(cluster, 0, f"verified up to revision {revision}")
    segment = max((rig.folder / "backups").glob("*/changes/*/*"))
    segment.write_bytes(bytes(byte ^ 1 for byte in segment.read_bytes()))
    cluster.server("backup", "verify", code=1)

    eventually("a chain without the piece", lambda: cluster.server("backup", "verify"))
    wait_for_check(cluster, 0, f"verified up to revision {revision}")


def test_a_folder_that_is_not_shared_fails_the_check_and_is_not_restored_as_the_latest(rig: Rig) -> None:
    shared = place(rig)
    cluster = ConfiguredCluster(rig, options=shared).up()
    kept = save(cluster, "kept")
    follower = cluster.leader() % 3 + 1
    local = shared | {"backup-to": shutil.copytree(rig.folder / "backups", rig.folder / "local")}
    cluster.kill(follower)
    cluster.options = local
    cluster.start(follower)
    save(cluster, "later")
    wait_for_check(cluster, DEGRADED, "not shared")
    cluster.kill()

    new = ConfiguredCluster(rig, 1, name="new", options=local)
    assert f"--until {kept}" in new.server("restore", "--until", "latest", code=1).output
    new.server("restore", "--until", str(kept))


@pytest.mark.gate
def test_after_a_drill_the_operator_names_the_cluster(rig: Rig) -> None:
    settings = place(rig)
    real = ConfiguredCluster(rig, 1, options=settings).up()
    revision = save(real, "real")
    real_id = real.server("backup", "verify", "--output=json").json()["cluster"]
    drill = ConfiguredCluster(rig, 1, name="drill", options=settings)
    drill_id = drill.server("restore", "--until", "latest", "--output=json").json()["cluster"]
    save(drill.up(), "drill")
    drill.kill()
    real.kill()

    new = ConfiguredCluster(rig, 1, name="new", options=settings)
    listed = new.server("backup", "list").stdout.strip()
    assert f"cluster {real_id}\n  founded empty\n" in listed
    assert f"cluster {drill_id}\n  restored from revision {revision} of cluster {real_id}\n" in listed
    for command in (["restore"], ["verify"], ["backup", "verify"]):
        for until in ("latest", str(revision), "1s ago"):
            asked = new.server(*command, "--until", until, code=1)
            assert asked.says("--cluster") and listed in asked.output, asked
    assert listed in new.server("restore", "--until", "latest", "--cluster", "x", code=1).output

    new.server("restore", "--until", "latest", "--cluster", real_id[:8])
    new.options = {}
    assert new.up().kv("list").output.split() == ["real"]


def test_both_sides_of_a_fork_are_restored_by_their_names(rig: Rig) -> None:
    settings = place(rig)
    original = ConfiguredCluster(rig, 1, options=settings).up()
    save(original, "common")
    original.kill()
    image = shutil.copytree(original.data(1), rig.folder / "image")
    elsewhere = shutil.copytree(rig.folder / "backups", rig.folder / "elsewhere")
    save(original.up(), "original")
    original.kill()

    # The image runs while it sees none of the original's uploads, and the two folders are merged afterwards.
    shutil.rmtree(original.data(1))
    Path(image).rename(original.data(1))
    original.options = settings | {"backup-to": elsewhere}
    save(original.up(), "copy")
    original.kill()
    shutil.copytree(elsewhere, rig.folder / "backups", dirs_exist_ok=True)

    asked = ConfiguredCluster(rig, 1, name="asked", options=settings).server("restore", "--until", "latest", code=1)
    found = []
    for number, name in enumerate(re.findall(r"\w+-fork-\w+", asked.output)):
        new = ConfiguredCluster(rig, 1, name=f"new{number}-", options=settings)
        new.server("restore", "--until", "latest", "--cluster", name)
        new.options = {}
        found.append(new.up().kv("list").output.split())
    assert sorted(found) == [["common", "copy"], ["common", "original"]]


@pytest.mark.release
def test_backups_of_the_last_release_are_continued(rig: Rig, released: Path) -> None:
    programs = rig.programs
    settings = place(rig)
    cluster = Cluster(rig, 1, programs=released, options=settings).up()

    def save_there(key: str) -> None:
        revision = cluster.kv("--output=json", "put", key, "v").json()["rev"]
        eventually("a backup", lambda: (cluster.status().get("backup", {}).get("rev") or 0) >= revision)

    save_there("old")
    cluster.kill()
    cluster.programs = programs
    cluster.up()
    eventually("the switch of the format level", lambda: cluster.status()["format"]["level"] > 10)
    save_there("new")
    cluster.kill()

    new = ConfiguredCluster(rig, 1, name="new", options=settings)
    restored = new.server("restore", "--until", "latest", "--output=json").json()["backup"]
    assert restored["snapshot_rev"] < restored["rev"], "the chain of the release goes on"
    new.options = {}
    assert new.up().kv("list").output.split() == ["new", "old"]


@pytest.mark.namespaces
def test_backups_may_not_vanish_with_a_container_that_keeps_its_data(rig: Rig) -> None:
    for folder in ("container", "layer1", "layer2", "volume"):
        (rig.folder / folder).mkdir()
    rig.run("mount", "-t", "overlay", "-o", "lowerdir=layer1:layer2", "image", "container")
    rig.cleanup.callback(rig.run, "umount", "container")
    rig.run("mount", "-t", "tmpfs", "volume", "volume")
    rig.cleanup.callback(rig.run, "umount", "volume")

    check = [rig.kv_server, "run", "--check", "--id=1", "--members=1=127.0.0.1:1", "--backup-key-file", rig.keygen()]
    rig.run(*check, "--data=volume/data", "--backup-to=container/tmp/backups", code=2, says="mount a volume")
    rig.run(*check, "--data=volume/data", "--backup-to=volume/backups")
    rig.run(*check, "--data=container/data", "--backup-to=container/tmp/backups")
