"""The guides' commands on the machines kv1, kv2 and kv3, and on that of their administrator."""

from __future__ import annotations

import re
import shlex
import shutil

import pytest
from lab import guide
from lab.machines import Lab, Machine
from rig import TOP, Rig, eventually

# The first scenario may have to make the image.
pytestmark = pytest.mark.timeout(2400)

ADDRESSES = {"admin": "198.19.200.10", "kv1": "198.19.200.11", "kv2": "198.19.200.12", "kv3": "198.19.200.13"}
DATA = "/var/lib/kv-server"


class Site:
    """Machines with the package. They share the folder `shared`, which stands for a new NFS export."""

    def __init__(self, rig: Rig, shared: str = "/mnt/nfs") -> None:
        lab = Lab(rig, "198.19.200.0/24")
        rig.run(TOP / ".ci/package", rig.programs, seconds=600)
        [package] = (TOP / "target/package").glob("*_amd64.deb")
        shutil.copy(package, lab.share)

        options = [f"--add-host={name}:{address}" for name, address in ADDRESSES.items()]
        options += [f"--volume={DATA}", f"--volume={lab.volume()}:{shared}"]
        self.admin, *self.nodes = [Machine(lab, name, address, options) for name, address in ADDRESSES.items()]

        self.admin.run("mkdir -p .ssh && ssh-keyscan -T 60 kv1 kv2 kv3 >.ssh/known_hosts")
        key = self.admin.run("ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519 && cat .ssh/id_ed25519.pub").stdout
        [install] = guide.blocks("install", "Build the package")
        for machine in (self.admin, *self.nodes):
            machine.write(".ssh/authorized_keys", key)
            machine.run(f"cd /share\n{install}")

    def install(self) -> None:
        [commands] = guide.blocks("install", "Set up three machines")
        for command in commands.splitlines():
            self.admin.run(command.removesuffix(" &&"))
        self.greet()

    def greet(self) -> int:
        """Writes the key that `check` reads, and returns its revision."""
        printed = self.admin.run("kv-client --timeout 60s put greeting hello").stdout
        return int(re.findall(r"\d+", printed)[0])

    def everywhere(self, *steps: str) -> None:
        for step in steps:
            for node in self.nodes:
                node.run(step)

    def check(self) -> None:
        eventually("a healthy cluster", lambda: self.admin.run("kv-client status --check"), pause_max=1)
        self.admin.run("kv-client --timeout 60s get greeting", says="hello")

    def wait_for_status(self, text: str) -> None:
        eventually(text, lambda: self.admin.run("kv-client status", code=None, says=text), 180, pause_max=1)


def test_the_service_is_installed_and_maintained(rig: Rig) -> None:
    site = Site(rig)
    site.install()
    first = site.nodes[0]

    rig.say("a healthy unit shows no failure, and is confined")
    first.run("systemctl reload kv-server")
    assert not first.run("systemctl status kv-server").says("FAILURE")
    # The threshold is in tenths.
    rig.say(first.run("systemd-analyze security --threshold=29 kv-server").stdout.splitlines()[-1])

    rig.say("restarts, a new key, and an update of the package")
    site.everywhere(*guide.blocks("members", "Restart the nodes one after another"))
    [change] = guide.blocks("encryption", "Rotate the encryption key")
    # This cluster has no users.
    site.admin.run(re.sub(r".*user\.key.*\n", "", change))
    first.run("dpkg -i /share/*.deb")
    site.check()

    rig.say("root looks at the data")
    first.run(f"systemctl stop kv-server && kv-server inspect {DATA} && kv-server recover {DATA} --dry-run")
    first.run("systemctl start kv-server")
    site.check()

    rig.say("all machines crash")
    for node in site.nodes:
        node.crash()
    for node in site.nodes:
        node.boot()
    site.check()

    rig.say("all volumes are lost")
    site.everywhere("systemctl stop kv-server", f"rm -r {DATA}/*", "systemctl start kv-server")
    site.wait_for_status("an earlier cluster may have existed")
    [start_over] = guide.blocks("disaster-recovery", "Start over")
    first.run(start_over)
    site.greet()
    site.check()


@pytest.mark.parametrize("folder", ["/var/backups/kv-server", "/var/tmp/backups", "/home/kv 100%"])
def test_backups_work_as_init_prints_and_outlast_the_service(rig: Rig, folder: str) -> None:
    site = Site(rig, shared=folder)
    printed = site.admin.run(f"kv-server init kv1 kv2 kv3 --backup-to {shlex.quote(folder)}")
    for command in re.findall(r"^  ((?:scp|mkdir|curl) .*)", printed.stdout, re.MULTILINE):
        site.admin.run(command)
    site.wait_for_status(f"verified revision {site.greet()},")

    site.everywhere(f"systemctl stop kv-server && rm -r {DATA}/*")
    site.everywhere(*guide.blocks("disaster-recovery", "Restore from the backups"))
    site.check()
    assert printed.says("the system may delete the backups") == folder.startswith("/var/tmp")


def test_backups_fail_visibly_until_their_folder_is_allowed(rig: Rig) -> None:
    folder = "/var/tmp/backups"
    site = Site(rig, shared=folder)
    site.install()
    site.everywhere(f"""echo 'backup_to = "{folder}"' >>/etc/kv/kv-server.toml""", "systemctl restart kv-server")
    site.wait_for_status("Read-only file system")

    # A folder that is in use keeps its owner.
    site.nodes[0].run("kv-server-allow /etc/kv", code=1, says="cannot write to /etc/kv")
    site.nodes[0].run("kv-server-allow backups", code=2, says="absolute path")
    [allow] = guide.blocks("backups", "In a directory")
    site.everywhere(allow.replace("/var/backups/kv-server", folder), "systemctl restart kv-server")
    site.wait_for_status(f"verified revision {site.greet()},")
