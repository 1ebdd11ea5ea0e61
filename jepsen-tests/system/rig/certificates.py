"""Certificates for TLS."""

from __future__ import annotations

from pathlib import Path

from . import tools
from .scenario import Rig


class Certificates:
    """An authority (`ca`), and its certificates for 127.0.0.1: `server`, and one for each user. They last 30 days."""

    def __init__(self, rig: Rig, *users: str) -> None:
        self._rig = rig
        self.authority = self.certificate("ca")
        self._create("ca")

        signed = ["-CA", self.authority, "-CAkey", self.key("ca")]
        signed += ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
        for name in ("server", *users):
            self._create(name, *signed)

    def certificate(self, name: str) -> Path:
        return self._rig.folder / f"{name}.crt"

    def key(self, name: str) -> Path:
        return self._rig.folder / f"{name}.key"

    def _create(self, name: str, *options: object) -> None:
        request = f"req -x509 -days 30 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN={name}".split()
        files = ["-keyout", self.key(name), "-out", self.certificate(name)]
        self._rig.run(tools.system("openssl"), *request, *files, *options)
