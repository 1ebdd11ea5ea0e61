"""The same certificates are shown to etcd and to us, at the client port and in both directions of the peer port."""

from __future__ import annotations

import contextlib
import re
import shutil
import socket
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from rig import Process, Rig, eventually, flags, namespaces, tools
from rig.wait import PATIENCE

from .certificate_cases import ADDRESS, GROUPS, HOST, REVERSE_NAME, Case, Role, essentials
from .pki import Issued, names

CLIENT_PORT = 2379
PEER_PORT = 2380
OWN_URL = f"https://127.0.0.1:{PEER_PORT}"


class Trial:
    """One case before a member of etcd."""

    def __init__(self, rig: Rig, case: Case) -> None:
        self.rig = rig
        self.case = case
        own = Issued("own", None, names("IP:127.0.0.1"))
        (rig.folder / "own.pem").write_text(own.pem + own.key_pem())
        (rig.folder / "listed.pem").write_text("".join(it.pem for it in case.listed))
        if case.shown:
            (rig.folder / "shown.pem").write_text("".join(it.pem for it in case.shown) + case.shown[0].key_pem())
        if case.revoked:
            (rig.folder / "revoked.crl").write_bytes(case.revoked.revocation())

    def verdicts(self) -> Iterator[tuple[Role, bool]]:
        """Yields whether the chain is accepted in each role. The member still runs at that point."""
        with self._member(f"m1={OWN_URL}"):
            request = b"POST /v3/maintenance/status HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}"
            yield Role.CLIENT, self.is_served(self.call(CLIENT_PORT, "http/1.1", request))
            yield Role.CALLING_PEER, self.admits_caller()

        if self.case.shown:
            # etcd serves no clients without a quorum, so a member with a peer needs a start of its own.
            members = f"m1={OWN_URL},m2=https://{HOST}:{PEER_PORT}"
            with socket.create_server((ADDRESS, PEER_PORT)) as listener, self._member(members):
                yield Role.CALLED_PEER, self._is_trusted_server(listener)

    def program(self) -> list[object]:
        return [tools.etcd(), "--heartbeat-interval=10", "--election-timeout=50", "--enable-grpc-gateway=false"]

    def is_served(self, answer: bytes) -> bool:
        # etcd refuses a certificate before it speaks HTTP.
        return answer.startswith(b"HTTP/")

    def admits_caller(self) -> bool:
        return self.is_served(self.call(PEER_PORT, "http/1.1", b"GET /version HTTP/1.0\r\n\r\n"))

    def goes_on(self, stream: ssl.SSLSocket) -> bool:
        """Returns whether the member uses a connection that it has opened."""
        return bool(stream.recv(1))

    def call(self, port: int, protocol: str, request: bytes) -> bytes:
        """Returns the start of the answer, or nothing if the member ends the connection."""

        def connect() -> socket.socket:
            return socket.create_connection(("127.0.0.1", port), PATIENCE, (ADDRESS, 0))

        context = self._context(ssl.PROTOCOL_TLS_CLIENT, protocol)
        try:
            with context.wrap_socket(eventually("an open port", connect, pause_max=0.05)) as stream:
                stream.sendall(request)
                return stream.recv(4096)
        except (ssl.SSLError, ConnectionError):
            return b""

    def _is_trusted_server(self, listener: socket.socket) -> bool:
        context = self._context(ssl.PROTOCOL_TLS_SERVER, "kv-key/1")
        listener.settimeout(PATIENCE)
        connection, _ = listener.accept()
        connection.settimeout(PATIENCE)
        try:
            with context.wrap_socket(connection, server_side=True) as stream:
                return self.goes_on(stream)
        except (ssl.SSLError, ConnectionError):
            return False

    def _context(self, side: int, protocol: str) -> ssl.SSLContext:
        """Unlike etcdctl, it shows the chain whatever authorities the other side asks for."""
        context = ssl.SSLContext(side)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.set_ciphers("DEFAULT:@SECLEVEL=0")
        context.set_alpn_protocols([protocol])
        if self.case.shown:
            context.load_cert_chain(self.rig.folder / "shown.pem")
        return context

    @contextlib.contextmanager
    def _member(self, members: str) -> Iterator[None]:
        options: dict[str, object] = {"name": "m1", "data-dir": "data", "initial-cluster": members}
        options |= dict.fromkeys(["listen-peer-urls", "initial-advertise-peer-urls"], OWN_URL)
        options |= dict.fromkeys(["listen-client-urls", "advertise-client-urls"], f"https://127.0.0.1:{CLIENT_PORT}")
        options |= dict.fromkeys(["cert-file", "key-file", "peer-cert-file", "peer-key-file"], "own.pem")
        options |= dict.fromkeys(["trusted-ca-file", "peer-trusted-ca-file"], "listed.pem")
        options |= dict.fromkeys(["client-cert-auth", "peer-client-cert-auth"], "true")
        if self.case.revoked:
            options |= dict.fromkeys(["client-crl-file", "peer-crl-file"], "revoked.crl")
        self.process: Process = self.rig.start("member", *self.program(), *flags({**options, **self.case.options}))
        yield
        self.process.check()
        self.process.kill()
        shutil.rmtree(self.rig.folder / "data")
        # With the key that a lone member makes, the next one would need no certificates.
        (self.rig.folder / "kv-cluster.key").unlink(missing_ok=True)


class OurTrial(Trial):
    """One case before our server, which judges a certificate after the handshake."""

    def program(self) -> list[object]:
        return [self.rig.kv_server, "etcd"]

    def is_served(self, answer: bytes) -> bool:
        return super().is_served(answer) and answer.split()[1] not in (b"401", b"403")

    def admits_caller(self) -> bool:
        return self.call(PEER_PORT, "kv-key/1", b"").startswith(b"key ")

    def goes_on(self, stream: ssl.SSLSocket) -> bool:
        # A member never answers here. It reads keys only from a peer that it trusts, and these exceed all buffers.
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
        stream.sendall((b"key " + b"1" * 64 + b"\n") * 15_000)
        return True


@pytest.mark.namespaces
@pytest.mark.parametrize("cases", [pytest.param(essentials, marks=pytest.mark.gate), *GROUPS])
def test_certificates_get_the_verdicts_of_etcd(rig: Rig, cases: Callable[[], Iterator[Case]]) -> None:
    namespaces.add_hosts(rig, {ADDRESS: f"{REVERSE_NAME} {HOST}"})
    # This namespace has no name server. musl would wait 5 s for one, and the member would refuse for that reason.
    (rig.folder / "resolv.conf").write_text("options timeout:0\n")
    rig.run("mount", "--bind", "resolv.conf", "/etc/resolv.conf")
    # `goes_on` must be able to fill the buffer of a member. The setting belongs to this network namespace.
    Path("/proc/sys/net/ipv4/tcp_rmem").write_text("4096 131072 131072")
    [go] = re.findall(r"Go Version: go1\.(\d+)", rig.run(tools.etcd(), "--version").stdout)
    wrong = []
    for case in cases():
        rig.say(case.name)
        refused_as = case.refused_as if case.cause else Role(0)
        if int(go) >= case.since_go:
            for role, is_accepted in Trial(rig, case).verdicts():
                if is_accepted == (role in refused_as ^ (case.differs_as or Role(0))):
                    wrong.append(f"{case.name}: etcd {'accepts' if is_accepted else 'refuses'} it as {role.name}")

        ours = OurTrial(rig, case)
        for role, is_accepted in ours.verdicts():
            if is_accepted == (role in refused_as):
                wrong.append(f"{case.name}: we {'accept' if is_accepted else 'refuse'} it as {role.name}")
            elif not is_accepted:
                kind = "client" if role == Role.CLIENT else "peer"
                ours.process.wait_for_output(f"a {kind} certificate is refused: .*{case.cause}", seconds=10)
    assert not wrong, "\n".join(wrong)
