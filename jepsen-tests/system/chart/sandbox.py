"""The network and the file system of pods, in place of a container runtime."""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import subprocess
import threading
from pathlib import Path


def run(*command: object) -> None:
    subprocess.run([str(word) for word in command], check=True)


def write_atomically(file: Path, content: bytes, mode: int = 0o644, group: int = 0) -> None:
    draft = file.with_name(f".{file.name}")
    draft.write_bytes(content)
    draft.chmod(mode)
    run("chgrp", group, draft)
    draft.rename(file)


def share_with_group(volume: Path, group: int) -> None:
    """Gives a group access to all files of a volume. Another pod may rename or delete some of them meanwhile."""
    for folder, _, files in os.walk(volume):
        for path in [Path(folder), *(Path(folder, file) for file in files)]:
            with contextlib.suppress(FileNotFoundError):
                os.chown(path, -1, group)
                access = stat.S_IRWXG if path.is_dir() else stat.S_IRGRP | stat.S_IWGRP
                path.chmod(path.stat().st_mode | access)


class Network:
    """A bridge for all pods, and the hosts file that stands in for DNS."""

    def __init__(self, folder: Path) -> None:
        self.etc = folder / "etc"
        self.etc.mkdir()
        self.hosts = ""
        self.lock = threading.Lock()
        self.taken: set[int] = set()
        self.previous: dict[str, int] = {}
        # Without an address of its own, a bridge takes that of a port, and changes it when the port goes.
        run("ip", "link", "add", "name", "pods", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", "198.18.0.1/24", "dev", "pods")

    def publish(self, addresses: dict[str, str]) -> None:
        hosts = "".join(f"{address} {name}\n" for name, address in sorted(addresses.items()))
        if hosts != self.hosts:
            write_atomically(self.etc / "hosts", hosts.encode())
            self.hosts = hosts

    def take(self, pod: str) -> int:
        """Returns the last byte of an address: never the pod's previous one, but often that of another pod."""
        with self.lock:
            number = min(set(range(2, 255)) - self.taken - {self.previous.get(pod, 0)})
            self.taken.add(number)
            self.previous[pod] = number
        return number

    def release(self, number: int) -> None:
        with self.lock:
            self.taken.remove(number)


class Sandbox:
    """A network namespace, and a root folder that has only what the image has."""

    def __init__(self, network: Network, pod: str, root: Path, programs: Path) -> None:
        self.network = network
        self.root = root
        self.is_connected = True
        self.number = network.take(pod)
        self.address = f"198.18.0.{self.number}"
        self.link = f"pod{self.number}"
        run("ip", "netns", "add", self.link)
        inner = f"name eth0 address 02:00:00:00:00:{self.number:02x} netns {self.link}"
        run(*f"ip link add name {self.link} master pods up type veth peer {inner}".split())
        for step in [f"address add {self.address}/24 dev eth0", "link set eth0 up", "link set lo up"]:
            run("ip", "-n", self.link, *step.split())

        (root / "proc").mkdir(parents=True)
        self.mount(Path("/dev"), "/dev")
        self.mount(network.etc, "/etc")
        for program in ["kv-server", "kv-client"]:
            self.mount(programs / program, f"/{program}")
        with (programs / "kv-server").open("rb") as server:
            is_static = b"ld-linux" not in server.read(4096)
        if not is_static:
            for libraries in Path("/").glob("lib*"):
                self.mount(libraries, str(libraries))

    def mount(self, source: Path, path: str, is_writable: bool = False) -> None:
        target = self.root / path.lstrip("/")
        if source.is_dir():
            target.mkdir(parents=True)
        else:
            target.touch()
        run("mount", "--bind", "-o", "rw" if is_writable else "ro", source, target)

    def wrap(self, command: list[str], user: int, group: int) -> list[str]:
        """Returns a command line that runs `command` inside. It needs no PATH, which the pod does not have."""
        enter = [str(shutil.which("nsenter")), f"--net=/run/netns/{self.link}"]
        confine = [str(shutil.which("unshare")), "--mount-proc", f"--root={self.root}"]
        return [*enter, *confine, f"--setuid={user}", f"--setgid={group}", *command]

    def connect(self, is_connected: bool) -> None:
        run("ip", "link", "set", self.link, "up" if is_connected else "down")
        self.is_connected = is_connected

    def close(self) -> None:
        run("ip", "link", "delete", self.link)
        run("ip", "netns", "delete", self.link)
        self.network.release(self.number)
