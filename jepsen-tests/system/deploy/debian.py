"""A container with a small Debian system, which is made of this machine's packages and needs no registry."""

from __future__ import annotations

import os
import re
from pathlib import Path

from rig import Process, Rig

from .compose import need_docker

PACKAGES = ["dpkg", "diffutils", "passwd", "libc-bin", "bash", "dash", "coreutils", "grep", "sed", "tar", "base-passwd"]
ACCOUNTS = ["/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow"]
UNIT = "/lib/systemd/system/kv-server.service"


def _files(rig: Rig) -> list[str]:
    """Returns the files of PACKAGES and their dependencies, without documentation."""
    weak = ["recommends", "suggests", "conflicts", "breaks", "replaces", "enhances"]
    tree = rig.run("apt-cache", "depends", "--recurse", "--installed", *(f"--no-{kind}" for kind in weak), *PACKAGES)
    packages = set(re.findall(r"^[a-z]\S*", tree.stdout, re.MULTILINE))

    # The links of a merged /usr belong to no package.
    files = {"/bin", "/sbin", "/lib", "/lib64", *ACCOUNTS}
    # The tree also names alternatives that are not installed, for which dpkg fails.
    for file in rig.run("dpkg", "--listfiles", *packages, code=None).stdout.splitlines():
        if not re.match(r"/(usr/share/(doc|man|locale|info)|var|tmp$|\.$)", file):
            files.add(re.sub(r"^/(bin|sbin|lib|lib64)/", r"/usr/\1/", file))
    return sorted(filter(os.path.exists, files))


class Debian:
    """The container. It has no systemd, so it plays the commands of our unit itself."""

    def __init__(self, rig: Rig) -> None:
        need_docker(rig)
        self.rig = rig
        self.name = f"kv-install-{os.getpid()}"
        rig.run("tar", "--no-recursion", "--files-from=-", "-cf", "system.tar", stdin="\n".join(_files(rig)))
        rig.run("docker", "import", "system.tar", self.name)
        rig.cleanup.callback(rig.run, "docker", "image", "rm", self.name)
        rig.run("docker", "run", "--detach", "--name", self.name, "--network=none", self.name, "sleep", "infinity")
        rig.cleanup.callback(rig.run, "docker", "rm", "--force", self.name)

        self.run("install -d -m 1777 /tmp")
        self.run("mkdir -p /var/lib/dpkg/{info,updates,triggers} /var/log && touch /var/lib/dpkg/status")
        self.run(f"sed -i /^kv-server:/d {' '.join(ACCOUNTS)}")

    def run(self, script: str, user: str = "root", code: int | None = 0) -> str:
        return self.rig.run(*self._shell(script, user), code=code).stdout.strip()

    def install(self, package: Path) -> None:
        self.rig.run("docker", "cp", package, f"{self.name}:/tmp/package.deb")
        self.run("dpkg --install /tmp/package.deb")

    def start(self) -> Process:
        self.play("ExecStartPre")
        [command] = self._commands("ExecStart")
        return self.rig.start("node", *self._shell(f"echo $$ >/tmp/node.pid; exec {command}", "kv-server"))

    def stop(self, node: Process) -> None:
        self.run("kill -TERM $(</tmp/node.pid)")
        node.wait()
        self.play("ExecStopPost")

    def play(self, setting: str) -> None:
        """Runs the commands of a setting. With the prefix `-` they may fail, and with `+` they run as root."""
        for command in self._commands(setting):
            user = "root" if command.lstrip("-").startswith("+") else "kv-server"
            script = f"export MAINPID=$(cat /tmp/node.pid); {command.lstrip('-+')}"
            self.run(script, user, code=None if command.startswith("-") else 0)

    def _commands(self, setting: str) -> list[str]:
        return self.run(f"sed -n s/^{setting}=//p {UNIT}").splitlines()

    def _shell(self, script: str, user: str) -> list[str]:
        return ["docker", "exec", "--user", user, self.name, "bash", "-c", script]
