"""Network, mount and PID namespaces, for scenarios with fixed ports or addresses of their own.

A scenario with the marker `namespaces` runs in a second pytest inside them. It has only the loopback interface and an
empty /run. All addresses, mounts and processes end with it.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from . import process, tools
from .errors import Missing
from .scenario import Rig

# The shell stays as process 1, which collects orphans.
_INIT = 'ip link set lo up && mount -t tmpfs run /run && umask 022 && "$@"; exit $?'


def is_inside() -> bool:
    return "RIG_IN_NAMESPACES" in os.environ


def run_inside(rig: Rig, command: Sequence[object], cwd: Path) -> int:
    """Runs a command in new namespaces, with our standard output. Returns its exit code."""
    if os.geteuid() != 0:
        raise Missing("only root can make namespaces")
    tools.system("ip", "iproute2")

    # Some scenarios run programs as other users.
    rig.folder.chmod(0o711)
    unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "bash", "-c", _INIT, "init"]
    variables = {"RIG_IN_NAMESPACES": 1, "TMPDIR": rig.folder, "PYTEST_ADDOPTS": None}
    child = process.spawn([*unshare, *command], cwd, variables, stdin=subprocess.DEVNULL)
    rig.cleanup.callback(process.kill_group, child)
    return child.wait()


def add_hosts(rig: Rig, hosts: Mapping[str, str]) -> None:
    """Adds addresses to the loopback interface, and makes /etc/hosts of them. Each has names, separated by spaces."""
    assert is_inside(), "the scenario needs the marker `namespaces`"
    for address in hosts:
        rig.run("ip", "address", "replace", f"{address}/32", "dev", "lo")

    file = rig.folder / "hosts"
    file.write_text("127.0.0.1 localhost\n" + "".join(f"{address} {names}\n" for address, names in hosts.items()))
    rig.run("mount", "--bind", file, "/etc/hosts")
