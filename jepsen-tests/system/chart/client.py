"""A client of the chart's service, and a steady writer that remembers what was acknowledged."""

from __future__ import annotations

import base64
import itertools
import json
import random
import socket
import ssl
import threading
import time
from http.client import HTTPException, HTTPSConnection

from .control_plane import CORE, NAMESPACE, ControlPlane, Object

SERVICE = f"kv.{NAMESPACE}.svc"


class Client:
    """Uses the files of a secret, and picks a ready pod as kube-proxy does."""

    def __init__(self, api: ControlPlane, secret: str, shows_certificate: bool = True) -> None:
        self.api = api
        self.files = api.folder / secret
        self.files.mkdir(exist_ok=True)
        for entry, encoded in api.get(f"{CORE}/secrets/{secret}")["data"].items():
            (self.files / entry).write_bytes(base64.b64decode(encoded))
        self.tls = ssl.create_default_context(cafile=self.files / "ca.crt")
        if shows_certificate:
            self.tls.load_cert_chain(self.files / "tls.crt", self.files / "tls.key")

    def pick(self) -> str:
        endpoints = self.api.endpoints("kv")
        if not endpoints:
            raise OSError("the service has no ready pod")
        return str(random.choice(endpoints)[1]["addresses"][0])

    def connect(self, address: str, name: str = SERVICE, timeout: float = 10) -> HTTPSConnection:
        connection = HTTPSConnection(name, 2379, context=self.tls)
        connection.sock = self.tls.wrap_socket(socket.create_connection((address, 2379), timeout), server_hostname=name)
        # Otherwise it would resolve the name when the server has closed the connection.
        connection.auto_open = 0
        return connection

    def request(self, method: str, path: str, body: str | None = None) -> bytes:
        connection = self.connect(self.pick())
        try:
            return exchange(connection, method, path, body)
        finally:
            connection.close()

    def etcd(self, path: str, request: Object) -> Object:
        answer: Object = json.loads(self.request("POST", f"/v3/{path}", json.dumps(request)))
        return answer

    def members(self) -> dict[str, Object]:
        members = self.etcd("cluster/member/list", {"linearizable": True})["members"]
        by_name = {member.get("name", ""): member for member in members}
        if len(by_name) < len(members):
            raise OSError(f"members share a name: {members}")
        return by_name


def exchange(connection: HTTPSConnection, method: str, path: str, body: str | None = None) -> bytes:
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        content = response.read()
    except HTTPException as error:
        raise OSError(repr(error)) from error
    if response.status != 200:
        raise OSError(f"{method} {path}: {response.status} {content.decode()}")
    return content


class Writer:
    def __init__(self, client: Client) -> None:
        self.client = client
        self.acknowledged: list[str] = []
        self.longest_pause = 0.0
        threading.Thread(target=self._write, daemon=True).start()

    def check(self, keys: list[str]) -> bool:
        """Asserts that the cluster has all these keys. Only a read that fails may be repeated."""
        bounds = {"key": base64.b64encode(b"w/").decode(), "range_end": base64.b64encode(b"w0").decode()}
        present = self.client.etcd("kv/range", {**bounds, "keys_only": True}).get("kvs", [])
        lost = set(keys) - {base64.b64decode(row["key"]).decode() for row in present}
        assert not lost, f"acknowledged writes are lost: {sorted(lost)}"
        return True

    def _write(self) -> None:
        connection = None
        last = time.monotonic()
        for number in itertools.count():
            time.sleep(0.05)
            try:
                connection = connection or self.client.connect(self.client.pick(), timeout=2)
                exchange(connection, "PUT", f"/kv/w/{number}", "value")
                self.acknowledged.append(f"w/{number}")
                self.longest_pause = max(self.longest_pause, time.monotonic() - last)
                last = time.monotonic()
                # All pods get their share, so that one that had formed a cluster of its own would lose writes.
                must_change = number % 5 == 0
            except OSError:
                must_change = True
            if must_change and connection:
                connection.close()
                connection = None
