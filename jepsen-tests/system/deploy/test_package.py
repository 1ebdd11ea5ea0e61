"""The Debian package, from its installation to its purge. Needs static programs."""

from pathlib import Path

import pytest
from rig import TOP, Rig

from .debian import Debian

ADDRESS = "127.0.0.1:7341"
SETTINGS = "/etc/kv/kv-server.toml"
KEY = "/etc/kv/cluster.key"
CLIENT = f"kv-client --endpoints {ADDRESS} --key-file {KEY} --timeout 30s"


def next_version(rig: Rig, package: Path) -> Path:
    rig.run("dpkg-deb", "--raw-extract", package, "next")
    rig.run("sed", "-i", "s/^Version: .*/&+1/", "next/DEBIAN/control")
    rig.run("dpkg-deb", "--root-owner-group", "-Zgzip", "-z1", "--build", "next", "next.deb")
    return rig.folder / "next.deb"


@pytest.mark.gate
def test_the_package_is_installed_reloaded_updated_and_purged(rig: Rig) -> None:
    debian = Debian(rig)
    rig.run(TOP / ".ci/package", rig.programs)
    architecture = debian.run("dpkg --print-architecture")
    [package] = (TOP / "target/package").glob(f"*_{architecture}.deb")

    debian.install(package)
    debian.run("getent passwd kv-server")
    debian.run(f"grep '^data = ' {SETTINGS}")
    debian.run("test -s /usr/share/man/man1/kv-server-run.1.gz")

    rig.say("settings, key and node, by hand")
    debian.run(f"""sed -i 's/^# id = 1/id = 1/; s/^# members = .*/members = "1={ADDRESS}"/' {SETTINGS}""")
    debian.run(f"echo 'lease_reads = true' >>{SETTINGS}")
    debian.run(f"kv-server keygen --out {KEY}")
    debian.run(f"kv-server run --check --config {SETTINGS} --key-file {KEY}")
    debian.run("install -d -m 700 -o kv-server /var/lib/kv-server")
    node = debian.start()
    debian.run(f"{CLIENT} wait")
    debian.run(f"{CLIENT} put greeting hello")
    assert debian.run(f"{CLIENT} get greeting") == "hello"

    rig.say("a new key, with reloads")
    debian.run(f"kv-server keygen --add {KEY}")
    debian.play("ExecReload")
    debian.run(f"{CLIENT} key wait")
    debian.run(f"kv-server keygen --drop-old {KEY}")
    debian.play("ExecReload")
    assert debian.run(f"{CLIENT} get greeting") == "hello"
    debian.stop(node)
    # The unit's copy of the key is gone.
    debian.run("test ! -e /run/kv-server")

    rig.say("the files of init, which root copies: the node must be able to read all its keys")
    debian.run(f"kv-server init {ADDRESS} --dir /tmp/cluster")
    debian.run("cp -p /tmp/cluster/127.0.0.1/* /etc/kv")
    debian.run(f"""sed -i 's,^data = .*,data = "/var/lib/kv-server",' {SETTINGS}""")
    node = debian.start()
    assert debian.run("kv-client --config /tmp/cluster/admin/client.toml get greeting --timeout 30s") == "hello"
    debian.stop(node)
    debian.run("test -s /etc/kv/evidence/node-1")

    rig.say("an update and a removal keep the settings, and a purge keeps the data")
    debian.install(next_version(rig, package))
    debian.run(f"grep '^id = 1' {SETTINGS}")
    debian.run("dpkg --remove kv-server")
    debian.run("test ! -e /usr/bin/kv-server")
    debian.run(f"test -e {SETTINGS}")
    debian.run("dpkg --purge kv-server")
    debian.run(f"test ! -e {SETTINGS}")
    debian.run("test -e /var/lib/kv-server/files/identity")
