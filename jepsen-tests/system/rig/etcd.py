"""A real etcd on 127.0.0.1."""

from __future__ import annotations

import signal
from collections.abc import Mapping, Sequence
from pathlib import Path

from . import tools
from .certificates import Certificates
from .nodes import Nodes
from .process import Ended, flags
from .scenario import Rig
from .wait import PATIENCE, eventually


class Etcd(Nodes):
    """Members of etcd with its default limits. With `certificates`, `ctl` needs one for the user `root`."""

    def __init__(
        self,
        rig: Rig,
        size: int = 1,
        *,
        name: str = "etcd",
        options: Mapping[str, object] | None = None,
        certificates: Certificates | None = None,
        program: Path | None = None,
    ) -> None:
        super().__init__(rig, size, name, options, certificates)
        self.program = program or tools.etcd()
        # The id of a new cluster is made of this and the peer addresses.
        self.token = "first"

    def command(self, node: int) -> Sequence[object]:
        options = self._identity(node) | {
            "listen-peer-urls": f"http://{self.addresses[node]}",
            "listen-client-urls": self.url(node),
            "advertise-client-urls": self.url(node),
            # These two only save time and space.
            "log-level": "error",
            "bcrypt-cost": 4,
        }
        if self.certificates:
            options["cert-file"] = self.certificates.certificate("server")
            options["key-file"] = self.certificates.key("server")
            options["trusted-ca-file"] = self.certificates.authority
            options["client-cert-auth"] = "true"
        return [self.program, *flags(options | self.options)]

    def wait_until_ready(self) -> None:
        def serves() -> bool:
            self.check()
            return all(self.ctl("del", "rig/missing", "--command-timeout=3s", node=node) for node in self.processes)

        eventually(f"each {self.name} commits a write", serves)

    def code_after_stop(self) -> int:
        # etcd raises the signal again when it has shut down.
        return -signal.SIGTERM if self.program == tools.etcd() else 0

    def version(self) -> str:
        """Returns the version of the program, whose first line is like `etcd Version: 3.5.1`."""
        return self.rig.run(self.program, "--version").stdout.split()[2]

    def tls_flags(self, user: str) -> list[str]:
        """Returns the flags with which etcdctl and `kv-client follow` show the certificate of a user."""
        if not (files := self.certificates):
            return []
        return flags({"cacert": files.authority, "cert": files.certificate(user), "key": files.key(user)})

    def ctl(self, *arguments: object, node: int = 1) -> Ended:
        """Runs etcdctl, which must succeed."""
        options = flags({"endpoints": self.url(node), "command-timeout": f"{PATIENCE:.0f}s"})
        return self.rig.run(self.program.with_name("etcdctl"), *options, *self.tls_flags("root"), *arguments)

    def restore(self, snapshot: Path) -> None:
        """Replaces the cluster by one with the same id and the content of a snapshot."""
        self.wipe()
        self.unpack(snapshot, *self.ids)
        self.start()

    def unpack(self, snapshot: Path, *nodes: int) -> None:
        """Makes the folders of some members from a snapshot."""
        tool = self.program.with_name("etcdctl" if self.version().startswith("3.4.") else "etcdutl")
        for node in nodes:
            self.rig.run(tool, "snapshot", "restore", snapshot, *flags(self._identity(node)))

    def _identity(self, node: int) -> dict[str, object]:
        return {
            "name": f"etcd{node}",
            "data-dir": self.data(node),
            "initial-advertise-peer-urls": f"http://{self.addresses[node]}",
            "initial-cluster": ",".join(f"etcd{it}=http://{address}" for it, address in self.addresses.items()),
            "initial-cluster-token": self.token,
        }
