"""The image of all machines: Debian 12 with systemd, sshd and containerd. It needs no registry."""

import hashlib
import os
import tempfile
from pathlib import Path

from rig import Missing, Rig, tools
from rig.environment import ORIGINAL

PACKAGES = """
    systemd systemd-sysv dbus openssh-server openssh-client iproute2 iptables procps curl
    containerd runc containernetworking-plugins conntrack kmod
"""
# Units that would touch the host's kernel, clock, devices or consoles, or look for a network.
MASKED = """
    getty.target getty@.service console-getty.service getty-static.service systemd-logind.service
    systemd-udevd.service systemd-udev-trigger.service systemd-sysctl.service systemd-binfmt.service
    proc-sys-fs-binfmt_misc.mount proc-sys-fs-binfmt_misc.automount systemd-modules-load.service modprobe@.service
    kmod-static-nodes.service systemd-timesyncd.service systemd-random-seed.service systemd-pstore.service
    systemd-remount-fs.service systemd-journald-audit.socket sys-kernel-debug.mount sys-kernel-tracing.mount
    sys-kernel-config.mount sys-fs-fuse-connections.mount dev-hugepages.mount apt-daily.timer apt-daily-upgrade.timer
    fstrim.timer e2scrub_all.timer e2scrub_reap.service
"""
SETTINGS = {
    "etc/machine-id": "",
    "etc/systemd/journald.conf.d/lab.conf": "[Journal]\nReadKMsg=no\nAudit=no\n",
    # It must neither load a kernel module, nor get a better standing with the host's OOM killer.
    "etc/systemd/system/containerd.service.d/lab.conf": "[Service]\nExecStartPre=\nOOMScoreAdjust=0\n",
}
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def image(rig: Rig) -> str:
    """Returns the name of the image. It is made on first use, and stays in Docker for later runs."""
    recipe = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:12]
    name = f"kv-lab:{recipe}"
    if rig.run("docker", "image", "inspect", name, code=None).code == 0:
        return name
    if os.geteuid() != 0:
        raise Missing("only root can run debootstrap")

    rig.say("making the image of the machines")
    # The scenario's folder may be on a file system that allows no device files.
    with tempfile.TemporaryDirectory(dir=tools.FOLDER) as scratch:
        root = Path(scratch, "root")
        _install(rig, root)
        rig.run("tar", "-C", root, "-cf", f"{root}.tar", ".")
        rig.run("docker", "import", f"--change=ENV PATH={PATH}", f"{root}.tar", name, seconds=600)
    return name


def _install(rig: Rig, root: Path) -> None:
    debootstrap = [tools.system("debootstrap"), "--variant=minbase", f"--include={','.join(PACKAGES.split())}"]
    rig.run("unshare", "--mount", "--pid", "--kill-child", *debootstrap, "bookworm", root, env=ORIGINAL, seconds=1800)

    units = root / "etc/systemd/system"
    for unit in MASKED.split():
        (units / unit).symlink_to("/dev/null")
    (units / "multi-user.target.wants/containerd.service").unlink()
    for path, text in SETTINGS.items():
        (root / path).parent.mkdir(exist_ok=True)
        (root / path).write_text(text)
    for package in root.glob("var/cache/apt/archives/*.deb"):
        package.unlink()
