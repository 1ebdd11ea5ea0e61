"""An authority that issues and revokes certificates, as an installer's does."""

from __future__ import annotations

from pathlib import Path

from rig import Rig, tools

REVOCATION_SETTINGS = """\
[ca]
default_ca = own
[own]
database = index.txt
certificate = ca.crt
private_key = ca.key
default_md = sha256
default_crl_days = 30
unique_subject = no
"""


class Authority:
    def __init__(self, rig: Rig, name: str = "pki") -> None:
        self.rig = rig
        self.folder = rig.folder / name
        self.folder.mkdir()
        self.certificate = self.folder / "ca.crt"
        self.revocations = self.folder / "revoked.crl"
        self._request("ca", name)
        (self.folder / "index.txt").touch()
        (self.folder / "ca.cnf").write_text(REVOCATION_SETTINGS)
        self._publish()

    def issue(self, name: str, hosts: str = "IP:127.0.0.1", common_name: str = "") -> tuple[Path, Path]:
        """Writes a certificate and its key, over older ones of that name."""
        extensions = ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", f"subjectAltName={hosts}"]
        self._request(name, common_name or name, "-CA", "ca.crt", "-CAkey", "ca.key", *extensions)
        return self.folder / f"{name}.crt", self.folder / f"{name}.key"

    def peer_flags(self, name: str, hosts: str = "IP:127.0.0.1", common_name: str = "") -> dict[str, object]:
        certificate, key = self.issue(name, hosts, common_name)
        trust = {"peer-trusted-ca-file": self.certificate, "peer-client-cert-auth": "true"}
        return {"peer-cert-file": certificate, "peer-key-file": key, **trust}

    def client_flags(self, name: str, hosts: str = "IP:127.0.0.1") -> list[str]:
        """Returns the flags of a new certificate, for etcdctl and for curl."""
        certificate, key = self.issue(name, hosts)
        return ["--cacert", str(self.certificate), "--cert", str(certificate), "--key", str(key)]

    def revoke(self, name: str) -> None:
        self._openssl("ca", "-config", "ca.cnf", "-revoke", f"{name}.crt")
        self._publish()

    def _publish(self) -> None:
        self._openssl("ca", "-config", "ca.cnf", "-gencrl", "-out", "list.pem")
        self._openssl("crl", "-in", "list.pem", "-outform", "DER", "-out", "list.der")
        (self.folder / "list.der").replace(self.revocations)

    def _request(self, name: str, common_name: str, *options: str) -> None:
        request = ["req", "-x509", "-days", "30", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
        self._openssl(
            *request, "-subj", f"/CN={common_name}", "-keyout", f"{name}.key", "-out", f"{name}.crt", *options
        )

    def _openssl(self, *arguments: str) -> None:
        self.rig.run(tools.system("openssl"), *arguments, cwd=self.folder)
