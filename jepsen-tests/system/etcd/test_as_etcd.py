"""The server under the name `etcd` (docs/guides/from-etcd.md), with the command lines of other projects."""

from __future__ import annotations

import socket

import pytest
from rig import PATIENCE, Process, Rig, eventually, namespaces, tools

from .programs import READY, TIMEOUTS, Etcdctl, as_etcd, curl, request, start_as_etcd

pytestmark = pytest.mark.namespaces(tools=[curl])


@pytest.fixture(autouse=True)
def hosts(rig: Rig) -> None:
    namespaces.add_hosts(rig, {"198.18.0.1": "etcd etcd.apisix etcd1", "198.18.0.2": "etcd2", "198.18.0.3": "etcd3"})


@pytest.mark.gate
def test_without_flags(rig: Rig) -> None:
    rig.run("etcd", "--version", env=as_etcd(rig), says="etcd Version: 3.6.")
    node = start_as_etcd(rig, "plain")
    node.wait_for_output(READY)

    ctl = Etcdctl(rig)
    ctl.write_and_read()
    member = "started, default, http://localhost:2380, http://localhost:2379"
    eventually("the member publishes its name", lambda: ctl("member", "list", says=member))

    node.stop()
    assert (rig.folder / "plain/default.etcd").is_dir()


def test_debians_unit_is_notified(rig: Rig) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("\0systemd")
        systemd.settimeout(PATIENCE)
        env = {"ETCD_NAME": "host", "ETCD_DATA_DIR": "var/lib/etcd/default", "NOTIFY_SOCKET": "@systemd"}
        node = start_as_etcd(rig, "debian", env=env)
        assert systemd.recv(64) == b"READY=1"

        Etcdctl(rig).write_and_read()
        node.stop()
        assert systemd.recv(64) == b"STOPPING=1"


def test_envtest_runs_two_and_restarts_one_on_another_peer_port(rig: Rig) -> None:
    def start(name: str, address: str) -> Process:
        urls = [f"--advertise-client-urls=http://{address}", f"--listen-client-urls=http://{address}"]
        others = ["--data-dir=.", "--listen-peer-urls=http://localhost:0", "--unsafe-no-fsync=true"]
        node = start_as_etcd(rig, name, *urls, *others)
        eventually(f"{name} is healthy", lambda: request(rig, f"http://{address}/health"))
        Etcdctl(rig, f"--endpoints={address}").write_and_read()
        return node

    address = rig.address()
    first = start("first", address)
    second = start("second", rig.address())
    first.stop()
    start("first", address).stop()
    second.stop()


def test_the_compose_file_of_milvus(rig: Rig) -> None:
    env = {
        "ETCD_AUTO_COMPACTION_MODE": "revision",
        "ETCD_AUTO_COMPACTION_RETENTION": 1000,
        "ETCD_QUOTA_BACKEND_BYTES": 4294967296,
        "ETCD_SNAPSHOT_COUNT": 50000,
    }
    line = "-advertise-client-urls=http://127.0.0.1:2379 -listen-client-urls http://0.0.0.0:2379 --data-dir etcd"
    node = start_as_etcd(rig, "milvus", *line.split(), env=env)
    eventually("a healthy endpoint", lambda: Etcdctl(rig)("endpoint", "health"))

    Etcdctl(rig, "--endpoints=etcd:2379").write_and_read()
    node.stop()


def test_the_compose_file_of_apisix(rig: Rig) -> None:
    env = {
        "ETCD_ENABLE_V2": "true",
        "ALLOW_NONE_AUTHENTICATION": "yes",
        "ETCD_ADVERTISE_CLIENT_URLS": "http://etcd:2379",
        "ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379",
    }
    node = start_as_etcd(rig, "apisix", env=env)
    node.wait_for_output(READY)

    request(rig, "http://etcd:2379/version", says='"etcdcluster":"3.6.0"')
    request(rig, "http://etcd.apisix:2379/v3/kv/put", "--data", '{"key":"YQ==","value":"Yg=="}', says="revision")
    node.stop()


def test_the_compose_file_of_patroni(rig: Rig) -> None:
    nodes = []
    for number in (1, 2, 3):
        env = {
            # Its containers listen on 0.0.0.0. Here they share a network.
            "ETCD_LISTEN_PEER_URLS": f"http://198.18.0.{number}:2380",
            "ETCD_LISTEN_CLIENT_URLS": f"http://198.18.0.{number}:2379",
            "ETCD_INITIAL_CLUSTER": "etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380",
            "ETCD_INITIAL_CLUSTER_STATE": "new",
            "ETCD_INITIAL_CLUSTER_TOKEN": "tutorial",
            "ETCD_UNSUPPORTED_ARCH": "arm64",
        }
        line = f"--name etcd{number} --initial-advertise-peer-urls http://etcd{number}:2380"
        nodes.append(start_as_etcd(rig, f"etcd{number}", *line.split(), env=env))
    for node in nodes:
        node.wait_for_output(READY)

    Etcdctl(rig, "--endpoints=etcd3:2379").write_and_read()
    ctl = Etcdctl(rig, "--endpoints=etcd1:2379")
    eventually("etcd2 publishes its name", lambda: ctl("member", "list", says="etcd2, http://etcd2:2380"))
    for node in nodes:
        node.stop()


@pytest.mark.parametrize("options", [[], ["--cluster"]], ids=["single", "cluster"])
def test_pifpaf(rig: Rig, options: list[str]) -> None:
    """The tests of python-etcd3 and etcd3gw start their server with pifpaf."""
    put = ["etcdctl", *TIMEOUTS, "put", "key", "value"]
    rig.run(tools.python("pifpaf"), "run", "etcd", *options, "--", *put, env=as_etcd(rig), seconds=120)
