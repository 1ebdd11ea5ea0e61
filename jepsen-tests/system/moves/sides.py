"""The two sides of a move, as processes on 127.0.0.1: etcd, and a cluster of ours. They end with the test."""

from __future__ import annotations

import contextlib
import json
import shutil
import signal
import subprocess
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from client import PATIENCE, Failure, Refusal, until
from connection import Certificates, Connection, insist
from messages import Fields, Message
from servers import _free_address as free_address
from servers import _start as start_process
from typing_extensions import Self

# Exit codes of kv-client.
CONDITION_FAILED = 4
DENIED = 7

_BEGUN = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - _BEGUN:6.1f} s  {text}", flush=True)


@contextlib.contextmanager
def scratch_folder() -> Iterator[Path]:
    """Yields a folder for data and logs. A failure prints the ends of the logs."""
    with tempfile.TemporaryDirectory() as name:
        try:
            yield Path(name)
        except BaseException:
            for log in sorted(Path(name).glob("*.log")):
                lines = log.read_text(errors="replace").splitlines()[-8:]
                print(f"--- end of {log.name}", *(line[:300] for line in lines), sep="\n")
            raise


class Side(ABC):
    """Members of one cluster, numbered from 1. With certificates, their clients need TLS and a certificate."""

    def __init__(self, name: str, folder: Path, size: int, certificates: Certificates | None) -> None:
        self.name = name
        self.folder = folder
        self.certificates = certificates
        self.members = range(1, size + 1)
        self.addresses = {member: free_address() for member in self.members}
        self.peer_addresses = {member: free_address() for member in self.members}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.roots = self.connect("root")

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    @abstractmethod
    def command(self, member: int) -> list[str]: ...

    def connect(self, certificate: str) -> list[Connection]:
        credentials = self.certificates.credentials(certificate) if self.certificates else None
        return [Connection(address, credentials) for address in self.addresses.values()]

    def url(self, member: int) -> str:
        return f"{'https' if self.certificates else 'http'}://{self.addresses[member]}"

    def urls(self) -> str:
        return ",".join(map(self.url, self.members))

    def data(self, member: int) -> Path:
        return self.folder / f"{self.name}{member}"

    def start(self, *members: int) -> None:
        """Starts these members, or all that do not run."""
        for member in members or [member for member in self.members if member not in self.processes]:
            self.processes[member] = start_process(self.command(member), self.folder / f"{self.name}{member}.log")

    def kill(self, *members: int) -> None:
        """Kills these members with -9, or all."""
        self.check()
        killed = [self.processes.pop(member) for member in members or list(self.processes)]
        for process in killed:
            process.kill()
        for process in killed:
            process.wait()

    def wipe(self) -> None:
        """Kills all members, and removes their data."""
        self.kill()
        for member in self.members:
            shutil.rmtree(self.data(member))

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Holds all members with SIGSTOP."""
        for process in self.processes.values():
            process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for process in self.processes.values():
                process.send_signal(signal.SIGCONT)

    def check(self) -> None:
        """Fails if a member has ended by itself."""
        for member, process in self.processes.items():
            if process.poll() is not None:
                raise Failure(f"{self.name}{member} has ended with {process.returncode}")

    def insist(self, name: str, fields: Fields) -> Message:
        return insist(self.roots, name, fields)

    def revision(self) -> int:
        return int(self.insist("Range", {"key": b"\0"}).header.revision)

    def leader(self) -> int:
        """Waits until all running members name the same one of them as their leader."""

        def agreed() -> list[int]:
            self.check()
            statuses: dict[int, Message] = {it: self.roots[it - 1].ask("Status", {}) for it in self.processes}
            if any(isinstance(status, Refusal) for status in statuses.values()):
                return []
            leaders = {status.leader for status in statuses.values()}
            return [member for member, status in statuses.items() if leaders == {status.header.member_id}]

        return until(f"a leader of {self.name}", agreed)[0]


class Etcd(Side):
    """A real etcd."""

    def __init__(self, program: Path, folder: Path, size: int = 3, certificates: Certificates | None = None) -> None:
        super().__init__("etcd", folder, size, certificates)
        self.program = program
        # The id of a new cluster is made of this and the peer addresses.
        self.token = "first"
        self.options: dict[str, object] = {}

    def prepare_for_kills(self) -> None:
        # These versions can save the number of an entry before its changes, and skip it after kill -9 if the next
        # commit has not come yet. So each entry is committed at once.
        if self.version() in ("3.5.0", "3.5.1", "3.5.2"):
            self.options["backend-batch-limit"] = 1

    def command(self, member: int) -> list[str]:
        options = self._identity(member)
        options |= {
            "listen-peer-urls": f"http://{self.peer_addresses[member]}",
            "listen-client-urls": self.url(member),
            "advertise-client-urls": self.url(member),
            # These two only save time and space.
            "log-level": "error",
            "bcrypt-cost": 4,
        }
        if self.certificates:
            options |= {
                "cert-file": self.certificates.certificate("server"),
                "key-file": self.certificates.key("server"),
                "trusted-ca-file": self.certificates.authority,
                "client-cert-auth": "true",
            }
        return [str(self.program), *flags(options | self.options)]

    def version(self) -> str:
        """Returns the version of the program, whose first line is like `etcd Version: 3.5.1`."""
        return subprocess.check_output([self.program, "--version"], text=True, timeout=PATIENCE).split()[2]

    def as_source(self, certificate: str) -> list[str]:
        """Returns the arguments of `follow start` for a cluster with TLS."""
        files = self.certificates
        assert files
        options = {"cacert": files.authority, "cert": files.certificate(certificate), "key": files.key(certificate)}
        return [self.urls(), *flags(options)]

    def login(self, user: str, password: str) -> list[str]:
        """Returns the further arguments for a user."""
        file = self.folder / f"{user}.password"
        file.touch(0o600)
        file.write_text(password)
        return flags({"user": user, "password-file": file})

    def hashes(self) -> set[int]:
        """Returns the hashes that the running members have of one revision. There is one if they agree."""
        running = [self.roots[member - 1] for member in self.processes]
        revision = min((insist([member], "Range", {"key": b"\0"}).header.revision for member in running), default=0)
        return {insist([member], "HashKV", {"revision": revision}).hash for member in running}

    def alarms(self) -> list[Message]:
        return list(self.insist("Alarm", {"action": "GET"}).alarms)

    def save(self, snapshot: Path) -> None:
        self._tool("etcdctl", f"--endpoints={self.url(1)}", "snapshot", "save", str(snapshot))

    def restore(self, snapshot: Path) -> None:
        """Replaces the cluster by one with the same id and the content of a snapshot."""
        self.wipe()
        tool = "etcdctl" if self.version().startswith("3.4.") else "etcdutl"
        for member in self.members:
            self._tool(tool, "snapshot", "restore", str(snapshot), *flags(self._identity(member)))
        self.start()

    def _identity(self, member: int) -> dict[str, object]:
        return {
            "name": f"etcd{member}",
            "data-dir": self.data(member),
            "initial-advertise-peer-urls": f"http://{self.peer_addresses[member]}",
            "initial-cluster": ",".join(f"etcd{it}=http://{address}" for it, address in self.peer_addresses.items()),
            "initial-cluster-token": self.token,
        }

    def _tool(self, name: str, *arguments: str) -> None:
        command = [str(self.program.with_name(name)), *arguments]
        done = subprocess.run(command, capture_output=True, timeout=PATIENCE, check=False)
        assert done.returncode == 0, done


@dataclass(frozen=True)
class Ended:
    """Result of a command of kv-client."""

    code: int
    stdout: str
    stderr: str

    def json(self) -> Any:
        return json.loads(self.stdout)

    def says(self, text: str) -> bool:
        return text in self.stdout + self.stderr


class Ours(Side):
    """Nodes of this store with HTTP ports."""

    def __init__(self, programs: Path, folder: Path, size: int = 3, certificates: Certificates | None = None) -> None:
        super().__init__("node", folder, size, certificates)
        self.programs = programs
        self.options: dict[str, object] = {}
        self._key_file = folder / "cluster.key"
        subprocess.run([programs / "kv-server", "keygen", "--out", self._key_file], check=True, capture_output=True)

    def command(self, member: int) -> list[str]:
        options: dict[str, object] = {
            "id": member,
            "members": ",".join(f"{it}={address}" for it, address in self.peer_addresses.items()),
            "data": self.data(member),
            "key-file": self._key_file,
            "http": self.addresses[member],
        }
        if self.certificates:
            options |= {
                "http-tls-cert": self.certificates.certificate("server"),
                "http-tls-key": self.certificates.key("server"),
                "http-client-ca": self.certificates.authority,
            }
        return [str(self.programs / "kv-server"), "run", *flags(options | self.options)]

    def begin(self, *arguments: str) -> subprocess.Popen[str]:
        """Starts `kv-client follow`."""
        return self._client(["follow", *arguments])

    def follow(self, *arguments: str) -> Ended:
        """Runs `kv-client follow`."""
        return _finish(self.begin(*arguments))

    def must(self, *arguments: str, code: int = 0) -> Ended:
        """Runs `kv-client follow`, which must end with `code`."""
        ended = self.follow(*arguments)
        assert ended.code == code, f"follow {' '.join(arguments)}: {ended}"
        return ended

    def status(self) -> Any:
        """Returns the JSON of `follow status`."""
        ended = self.follow("status")
        assert ended.code in (0, CONDITION_FAILED), ended
        return ended.json()

    def nodes(self) -> list[Any]:
        """Returns the views of the nodes that answer `status`."""
        return [node for node in _finish(self._client(["status"])).json()["nodes"] if "error" not in node]

    def wait_for_revision(self, revision: int) -> None:
        def has_reached() -> bool:
            status = self.status()
            assert status["state"] != "halted", status
            source = status["source"]
            return bool(status["rev"] >= revision and source["has_copy"] and source["copied_keys"] is None)

        until(f"the follower reaches revision {revision}", has_reached)

    def _client(self, arguments: Sequence[str]) -> subprocess.Popen[str]:
        running = ",".join(self.peer_addresses[member] for member in self.processes)
        options: dict[str, object] = {
            "config": "/dev/null",
            "endpoints": running,
            "key-file": self._key_file,
            "output": "json",
            "timeout": f"{PATIENCE:.0f}s",
        }
        command = [str(self.programs / "kv-client"), *flags(options), *arguments]
        pipe = subprocess.PIPE
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True)


def _finish(process: subprocess.Popen[str]) -> Ended:
    try:
        stdout, stderr = process.communicate(timeout=2 * PATIENCE)
    finally:
        process.kill()
    return Ended(process.returncode, stdout, stderr)


def flags(options: Mapping[str, object]) -> list[str]:
    return [f"--{name}={value}" for name, value in options.items()]
