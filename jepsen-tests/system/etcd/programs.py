"""etcdctl, curl, and kv-server under the name `etcd`."""

from __future__ import annotations

import os
import uuid
from pathlib import Path

from rig import PATIENCE, Ended, Process, Rig, tools
from rig.process import Variables

READY = "ready to serve client requests"
TIMEOUTS = [f"--dial-timeout={PATIENCE:.0f}s", f"--command-timeout={PATIENCE:.0f}s"]


class Etcdctl:
    """etcdctl with long timeouts, and with the same flags for each command."""

    def __init__(self, rig: Rig, *flags: str) -> None:
        self.rig = rig
        self.flags = flags

    def __call__(self, *arguments: object, code: int = 0, says: str = "", stdin: str = "") -> Ended:
        return self.rig.run(tools.etcdctl(), *TIMEOUTS, *self.flags, *arguments, code=code, says=says, stdin=stdin)

    def write_and_read(self) -> None:
        value = uuid.uuid4()
        self("put", "key", value)
        assert self("get", "key", "--print-value-only").stdout == f"{value}\n"


def curl() -> Path:
    return tools.system("curl")


def request(rig: Rig, *arguments: object, code: int = 0, says: str = "") -> Ended:
    options = ["--silent", "--show-error", "--fail", "--max-time", PATIENCE]
    return rig.run(curl(), *options, *arguments, code=code, says=says)


def as_etcd(rig: Rig) -> dict[str, object]:
    """Returns the variables with which the command `etcd` is kv-server."""
    folder = rig.folder / "bin"
    if not folder.exists():
        folder.mkdir()
        (folder / "etcd").symlink_to(rig.kv_server)
        (folder / "etcdctl").symlink_to(tools.etcdctl())
    return {"PATH": f"{folder}:{os.environ['PATH']}"}


def start_as_etcd(rig: Rig, name: str, *flags: str, env: Variables | None = None) -> Process:
    """Starts the command line `etcd FLAGS` in the folder `name`."""
    folder = rig.folder / name
    folder.mkdir(exist_ok=True)
    return rig.start(name, "etcd", *flags, env={**as_etcd(rig), **(env or {})}, cwd=folder)
