"""Containers with systemd as process 1.

They are not privileged: they have no devices and cannot set the clock. Of /sys and /proc/sys, they can write only their
own cgroups and network settings. Their networks are internal, and lie in 198.18.0.0/15, which is reserved for tests.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from deploy.compose import need_docker
from rig import Ended, Rig, eventually

from . import debian

FILES = Path(__file__).with_name("files")
# Label of all containers and networks, by which those of a killed run can be found.
LABEL = "--label=kv-lab"
ISOLATION = ["--dns=127.0.0.1", "--cgroupns=private"]
FOR_SYSTEMD = [
    *("--cap-add=SYS_ADMIN", "--cap-add=NET_ADMIN", "--cap-add=SYS_PTRACE"),
    *("--tmpfs=/run:exec,mode=755", "--tmpfs=/tmp:exec", "--stop-signal=RTMIN+3", "--env=container=docker"),
]


class Lab:
    """A network for machines. They all see the folder `share` as /share, and cannot write to it."""

    def __init__(self, rig: Rig, subnet: str) -> None:
        need_docker(rig)
        self.rig = rig
        self.image = debian.image(rig)
        self.name = rig.folder.name
        self.share = rig.folder / "share"
        self.share.mkdir()
        rig.run("docker", "network", "create", LABEL, "--internal", f"--subnet={subnet}", self.name)
        rig.cleanup.callback(rig.run, "docker", "network", "rm", self.name)

    def volume(self) -> str:
        """Creates a volume that machines can share, and returns its name."""
        name = self.rig.run("docker", "volume", "create", LABEL).stdout.strip()
        self.rig.cleanup.callback(self.rig.run, "docker", "volume", "rm", name)
        return name


class Machine:
    """A machine that has booted. `options` are for `docker create`. Its journal goes to the log NAME.log."""

    def __init__(self, lab: Lab, name: str, address: str, options: Sequence[str]) -> None:
        self.rig = lab.rig
        self.name = name
        self.address = address
        self.container = f"{lab.name}-{name}"
        place = [f"--name={self.container}", f"--hostname={name}", f"--network={lab.name}", f"--ip={address}"]
        mounts = [f"--volume={FILES}:/lab:ro", f"--volume={lab.share}:/share:ro"]
        settings = [LABEL, *ISOLATION, *FOR_SYSTEMD, *place, *mounts, *options]
        self.rig.run("docker", "create", *settings, lab.image, "/lab/boot")
        self.rig.cleanup.callback(self.rig.run, "docker", "rm", "--force", "--volumes", self.container)
        self.boot()

    def boot(self) -> None:
        self.rig.run("docker", "start", self.container)
        eventually(
            f"{self.name} boots",
            lambda: self.run("systemctl is-system-running --wait", code=None, matches="^(running|degraded)$"),
        )
        self.rig.start(self.name, "docker", "exec", self.container, "journalctl", "--follow", "--lines=all", "--boot")

        assert self.run("ip route show default").stdout == "", "the machine has a way out"
        self.run("test ! -w /proc/sys/vm/swappiness && test ! -w /sys/kernel")

    def crash(self) -> None:
        self.rig.run("docker", "kill", self.container)
        self.rig.run("docker", "wait", self.container)

    def run(
        self, script: str, code: int | None = 0, says: str = "", matches: str = "", stdin: str = "", seconds: float = 300
    ) -> Ended:
        """Runs a script as root until its first failure, and checks it with `Ended.expect`."""
        __tracebackhide__ = True
        shell = ["docker", "exec", "--interactive", "--workdir=/root", self.container, "bash", "-ec", script]
        return self.rig.run(*shell, code=code, says=says, matches=matches, stdin=stdin, seconds=seconds)

    def write(self, path: str, text: str) -> None:
        self.run(f"install -D -m 600 /dev/stdin {path}", stdin=text)
