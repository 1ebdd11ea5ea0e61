"""Commands that root runs in the data folder of a service, and folders that a node cannot use."""

import hashlib
import os
import shutil
import signal
import zlib
from collections.abc import Sequence
from pathlib import Path

import pytest
from rig import Certificates, Cluster, Rig, eventually, flags

pytestmark = [pytest.mark.gate, pytest.mark.namespaces]

USER = 65534
AS_USER = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]


class Service(Cluster):
    """One node that runs as USER."""

    def command(self, node: int) -> Sequence[object]:
        return [*AS_USER, *super().command(node)]

    def identity(self) -> list[str]:
        return flags({name: self.settings(1)[name] for name in ("id", "members", "data")})

    def check_usable(self) -> None:
        folder = self.data(1)
        assert [path for path in [folder, *folder.rglob("*")] if path.lstat().st_uid != USER] == []
        self.up().kv("get", "greeting", says="hello")


@pytest.fixture
def service(rig: Rig) -> Service:
    """A node that was killed after a write. Only root can read its snapshot, `backup`."""
    rig.folder.chmod(0o755)
    # The user may not be allowed to enter the checkout.
    (rig.folder / "kv-server").touch()
    rig.run("mount", "--bind", rig.kv_server, "kv-server")
    rig.cleanup.callback(rig.run, "umount", "--lazy", "kv-server")

    node = Service(rig, 1, programs=rig.folder)
    make_folder(node.data(1))
    node.up().kv("put", "greeting", "hello")
    node.kv("put", "filler", os.urandom(1000).hex())
    node.kv("snapshot", "save", "backup")
    node.kill()
    # sled writes its first snapshot at the second start.
    node.up().kill()
    return node


def make_folder(folder: Path) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(0o700)
    os.chown(folder, USER, USER)


def fingerprint(folder: Path) -> dict[Path, object]:
    """Returns the content of each file, and the time of its last change, which covers its owner and mode."""
    found: dict[Path, object] = {}
    for path in [folder, *folder.rglob("*")]:
        content = path.read_bytes() if path.is_file() else b""
        found[path] = (path.lstat().st_ctime_ns, hashlib.sha256(content).hexdigest())
    return found


def test_reading_a_folder_changes_nothing(rig: Rig, service: Service) -> None:
    data = service.data(1)
    # A start removes both.
    (data / "sled/snap.0000000000000001.generating").touch()
    (data / "files/snapshot.tmp").touch()
    scratch = rig.folder / "scratch"
    scratch.mkdir()
    before = fingerprint(data)

    new = ["--id=1", f"--members=1={service.endpoints}", "--data=new"]
    for verb, *options in (["inspect"], ["recover", "--dry-run"], ["recover", *new]):
        rig.run(rig.kv_server, verb, data, *options, env={"TMPDIR": scratch})
        assert fingerprint(data) == before
        assert not any(scratch.iterdir())

    rig.run("mount", "--bind", "-o", "ro", data, data)
    rig.cleanup.callback(rig.run, "umount", data)
    rig.run(rig.kv_server, "inspect", data, says="verified", env={"TMPDIR": rig.folder / "missing"})


def test_an_interrupted_reader_leaves_no_copy(rig: Rig, service: Service) -> None:
    # Opening a pipe holds the command up, after it has made its copy.
    os.mkfifo(service.data(1) / "JOURNAL.99")
    # The signal should also come while the command still opens its copy. It must not report damage then.
    for number in range(50):
        reader = rig.start(f"inspect{number}", rig.kv_server, "inspect", service.data(1), env={"TMPDIR": rig.folder})
        eventually("a copy", lambda: any(rig.folder.glob("kv-server-copy-*/LOCK")), 30, pause_max=0.001)
        reader.signal(signal.SIGINT)
        reader.wait(130)
        assert not any(rig.folder.glob("kv-server-copy-*"))


def test_root_restores_for_the_owner(rig: Rig, service: Service) -> None:
    make_folder(service.data(1))
    rig.run(rig.kv_server, "restore", "backup", *service.identity())
    service.check_usable()


def test_root_recovers_for_the_owner_of_the_old_folder(rig: Rig, service: Service) -> None:
    service.data(1).rename(rig.folder / "old")
    rig.run(rig.kv_server, "recover", "old", *service.identity())
    service.check_usable()


def test_root_runs_etcd_once_and_is_killed(rig: Rig, service: Service) -> None:
    data = service.data(1)
    make_folder(data)
    node = rig.start("root", rig.kv_server, "etcd", "--data-dir", data)
    node.wait_for_output("ready to serve client requests")
    node.kill()
    assert {path.lstat().st_uid for path in data.rglob("*")} == {USER}


@pytest.mark.parametrize("target", ["backup", "missing"])
def test_root_follows_no_link_of_the_owner(rig: Rig, service: Service, target: str) -> None:
    make_folder(service.data(1))
    rig.run(*AS_USER, "ln", "-s", rig.folder / target, service.data(1) / "LOCK")
    before = fingerprint(rig.folder / "backup")

    rig.run(rig.kv_server, "restore", "backup", *service.identity(), code=1, says="LOCK is a link")
    assert fingerprint(rig.folder / "backup") == before
    assert not (rig.folder / "missing").exists()


def test_root_follows_no_link_that_appears_during_a_restore(rig: Rig, service: Service) -> None:
    make_folder(service.data(1))
    os.mkfifo(rig.folder / "pipe")
    restore = rig.start("restore", rig.kv_server, "restore", "pipe", *service.identity())
    status = Path(f"/proc/{restore.pid}/status")
    with (rig.folder / "pipe").open("wb", buffering=0) as pipe:
        pipe.write((rig.folder / "backup").read_bytes())
        eventually("root has checked the folder", lambda: f"Uid:\t0\t{USER}" in status.read_text(), 30)
        rig.run(*AS_USER, "ln", "-s", rig.folder / "missing", service.data(1) / "LOCK")
    restore.wait(1)
    assert not (rig.folder / "missing").exists()


def test_a_file_of_root_is_named_with_the_command_that_helps(rig: Rig, service: Service) -> None:
    data = service.data(1)
    for pattern in ("sled/snap.*", "sled/db", "sled/conf", "sled", "LOCK", "SYNCED", "JOURNAL.0", "files/identity"):
        path = max(data.glob(pattern))
        os.chown(path, 0, 0)
        path.chmod(0o700)
        refusal = rig.run(*service.command(1), code=1, says=f"{path} belongs to user 0")
        assert not refusal.says("panic") and not refusal.says("damaged"), refusal
        rig.run("sh", "-c", refusal.stderr.partition("run as root: ")[2])
    service.check_usable()


def test_damage_is_reported_without_a_panic(rig: Rig, service: Service) -> None:
    # sled panics at a snapshot that ends in the middle of a number, if the checksum is right.
    content = bytes(8) + b"\xf1"
    trailer = bytes(8) + zlib.crc32(content).to_bytes(4, "little")
    max(service.data(1).glob("sled/snap.*")).write_bytes(content + trailer)
    for command in ([rig.kv_server, "inspect", service.data(1)], service.command(1)):
        refusal = rig.run(*command, code=1, says=f"{service.data(1)}/sled is damaged")
        assert not refusal.says("panic"), refusal


def test_a_member_with_peer_certificates_is_refused_without_a_panic(rig: Rig) -> None:
    certificates = Certificates(rig)
    options = {
        "data-dir": "data",
        "listen-peer-urls": "https://127.0.0.1:2380",
        "initial-advertise-peer-urls": "https://127.0.0.1:2380",
        "initial-cluster": "default=https://127.0.0.1:2380",
        "peer-cert-file": certificates.certificate("server"),
        "peer-key-file": certificates.key("server"),
        "peer-trusted-ca-file": certificates.authority,
    }
    (rig.folder / "data/sled").mkdir(parents=True)
    (rig.folder / "data/sled/conf").write_text("not the settings of sled")
    # The thread that watches the certificates races with the end of the process.
    for _ in range(10):
        refusal = rig.run(rig.kv_server, "etcd", *flags(options), code=1, says="is damaged")
        assert not refusal.says("panic"), refusal
