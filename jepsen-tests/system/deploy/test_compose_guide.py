"""The commands and files of docs/guides/compose.md."""

import copy
from zipfile import ZipFile

import pytest
from lab.guide import blocks
from readme.commands import BUILD_SECONDS
from rig import Rig, eventually, tools

from .compose import NODES, USER, Compose

pytestmark = pytest.mark.timeout(BUILD_SECONDS)


@pytest.fixture
def compose(rig: Rig) -> Compose:
    """A running cluster in which `a` is 1."""
    compose = Compose(rig)
    follow(compose, "Start")
    compose.up()
    return compose


def follow(compose: Compose, heading: str) -> None:
    for text in blocks("compose", heading, "yaml"):
        compose.override(text)
    for block in blocks("compose", heading):
        compose.shell(block)


def test_applications_on_both_sides_follow_the_member_list(rig: Rig, compose: Compose) -> None:
    follow(compose, "Add an application")
    compose.override("services: {app: {image: kv-node, dns: 127.0.0.1, entrypoint: [/kv-client, watch, a]}}")
    compose.run("up", "-d", "app")
    assert compose.run("exec", "-T", "app", "/kv-client", "get", "a").stdout.strip() == "1"

    app = compose.run("ps", "-q", "app").stdout.strip()
    rig.run("docker", "cp", "--follow-link", tools.etcdctl(), f"{app}:/etcdctl")
    health = ["endpoint", "health", "--cluster"]
    inside = rig.run("docker", "exec", app, "/etcdctl", *health).output
    outside = rig.run(tools.etcdctl(), "--endpoints=127.0.0.1:7380", *health).output
    for node in NODES:
        assert f"http://node{node}:7380 is healthy" in inside
        assert f"http://127.0.0.1:{7379 + node} is healthy" in outside


def test_a_crashed_node_catches_up(compose: Compose) -> None:
    follow(compose, "Read the logs, and crash a node")
    stale_get = ["get", "b", "--consistency=stale", "--endpoints=node3:7301"]
    eventually("the write at node 3", lambda: compose.cli(*stale_get) == "2")


def test_files_belong_to_the_user(compose: Compose) -> None:
    follow(compose, "Files")
    assert (compose.files / "keys.jsonl").stat().st_uid == USER
    assert compose.run("run", "--rm", "cli", "snapshot", "save", "../backup", code=1).says("Read-only")


def test_a_second_copy_runs_beside_the_first(rig: Rig, compose: Compose) -> None:
    heading = "Other ports, or a second copy"
    (rig.folder / "second.env").write_text(blocks("compose", heading, "ini")[0])
    second = copy.copy(compose)
    second.env = {**compose.env, "COMPOSE_PROJECT_NAME": None, "RIG_SUBNET": 78}
    rig.cleanup.callback(second.run, "--env-file=second.env", "down", "--volumes", "--timeout=5")
    follow(second, heading)

    rig.run(rig.kv_client, "put", "a", "2", "--endpoints=127.0.0.1:8302")
    assert rig.run("curl", "-fsS", "http://127.0.0.1:8382/kv/a").stdout == "2"
    assert compose.cli("get", "a") == "1"


def test_backup_and_restore(rig: Rig, compose: Compose) -> None:
    follow(compose, "Back up")
    compose.cli("put", "a", "2")

    backup = rig.folder / "backup"
    whole = backup.read_bytes()
    backup.write_bytes(whole[:-1])
    compose.shell(blocks("compose", "Restore")[0], code=1)
    assert compose.cli("get", "a") == "2", "a damaged file leaves the cluster alone"

    backup.write_bytes(whole)
    follow(compose, "Restore")
    compose.wait()
    assert compose.cli("get", "a") == "1"

    # Unpacking needs a temporary file, and the image has no /tmp.
    with ZipFile(backup, "w") as archive:
        archive.writestr("backup", whole)
    compose.run("down", "--volumes")
    follow(compose, "Restore")
    compose.wait()
    assert compose.cli("get", "a") == "1"


def test_bind_mount_memory_limit_and_upgrade(rig: Rig, compose: Compose) -> None:
    follow(compose, "Keep the data in a host directory")
    compose.wait()
    assert (rig.folder / "data3/files/identity").exists()

    follow(compose, "Limit the memory")
    old_image = compose.inspect(1)["Image"]
    compose.override("services: {node1: {build: {labels: {version: next}}}}")
    follow(compose, "Upgrade")
    for container in map(compose.inspect, NODES):
        assert container["Image"] != old_image
        assert container["HostConfig"]["Memory"] == 512 << 20
    assert compose.cli("get", "a") == "1"


def test_a_key_and_no_http_port_shut_strangers_out(rig: Rig, compose: Compose) -> None:
    follow(compose, "Restrict access")
    compose.wait()

    assert compose.cli("get", "a") == "1"
    assert rig.run(rig.kv_client, "get", "a", "--key-file=cluster.key", "--timeout=60s").stdout.strip() == "1"
    assert rig.run(rig.kv_client, "get", "a", "--timeout=2s", code=None).code != 0
    for port in (7380, 7381, 7382):
        assert rig.run("curl", "-fsS", f"http://127.0.0.1:{port}/kv/a", code=None).code != 0


def test_partitions(rig: Rig, compose: Compose) -> None:
    assert "KV_ENABLE_FAULTS=false" in compose.inspect(1)["Config"]["Env"]
    follow(compose, "Test partitions")
    for node in NODES:
        assert "KV_ENABLE_FAULTS=true" in compose.inspect(node)["Config"]["Env"]
    eventually("a healed cluster", lambda: compose.cli("status", "--check"))
