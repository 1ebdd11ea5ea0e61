"""Connections to members of either side, with TLS and logins, on top of the client of the gRPC tests."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from pathlib import Path

import grpc
from client import Client, Refusal, until
from messages import ALL_KEYS, CLASSES, METHODS, Fields, Message, Method

METHODS["Status"] = Method("Maintenance", "Empty", "StatusResponse")
METHODS["Alarm"] = Method("Maintenance", "AlarmRequest", "AlarmResponse")

# Time limit of a request in seconds. A member that is paused, or has lost its leader, holds a client for so long.
TIMEOUT = 5.0
# Parts of the errors after which a client logs in again. The request has had no effect.
LOGIN_ERRORS = ("invalid auth token", "revision of auth store is old")


class Certificates:
    """An authority, and its certificates for servers (`server`), the user `root`, and no user (`guest`)."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder / "certificates"
        self._folder.mkdir()
        self.authority = self.certificate("authority")
        self._create("authority", [])
        signed = ["-CA", str(self.authority), "-CAkey", str(self.key("authority"))]
        signed += ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
        for name in ("server", "root", "guest"):
            self._create(name, signed)

    def certificate(self, name: str) -> Path:
        return self._folder / f"{name}.crt"

    def key(self, name: str) -> Path:
        return self._folder / f"{name}.key"

    def credentials(self, name: str) -> grpc.ChannelCredentials:
        files = (self.authority, self.key(name), self.certificate(name))
        return grpc.ssl_channel_credentials(*(file.read_bytes() for file in files))

    def _create(self, name: str, options: list[str]) -> None:
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}".split()
        command += ["-keyout", str(self.key(name)), "-out", str(self.certificate(name))]
        subprocess.run([*command, *options], check=True, capture_output=True)


class Connection(Client):
    """Connection to one member. Without a token, the user is the name in the certificate."""

    def __init__(self, address: str, credentials: grpc.ChannelCredentials | None) -> None:
        self.address = address
        options = [
            ("grpc.enable_http_proxy", 0),
            ("grpc.enable_retries", 0),
            ("grpc.max_receive_message_length", -1),
            ("grpc.initial_reconnect_backoff_ms", 200),
            ("grpc.max_reconnect_backoff_ms", 200),
        ]
        if credentials is None:
            self.channel = grpc.insecure_channel(address, options)
        else:
            self.channel = grpc.secure_channel(address, credentials, options)

    def ask(self, name: str, fields: Fields, token: str = "", *, gzip: bool = False) -> Message | Refusal:
        method = METHODS[name]
        call = self.channel.unary_unary(
            f"/etcdserverpb.{method.service}/{name}",
            CLASSES[method.request].SerializeToString,
            CLASSES[method.response].FromString,
        )
        # A member without a leader then refuses at once.
        metadata = (("hasleader", "true"), *([("token", token)] if token else []))
        try:
            return call(CLASSES[method.request](**fields), timeout=TIMEOUT, metadata=metadata)
        except grpc.RpcError as error:
            return Refusal.of(error)


def is_passing(refusal: Refusal) -> bool:
    """Returns whether the same request may succeed later or elsewhere."""
    codes = ("UNAVAILABLE", "UNKNOWN", "CANCELLED", "DEADLINE_EXCEEDED", "DATA_LOSS")
    return refusal.code in codes or needs_login(refusal)


def needs_login(refusal: Refusal) -> bool:
    return any(text in refusal.text for text in LOGIN_ERRORS)


def settled(members: Sequence[Client], name: str, fields: Fields, token: str = "") -> Message | Refusal:
    """Repeats a request at one member after the other, until it is answered or refused for good."""

    def attempt() -> list[Message | Refusal]:
        for member in members:
            answer = member.ask(name, fields, token)
            # etcd also asks for a login if users change during a request with a certificate, which is simply repeated.
            if not isinstance(answer, Refusal) or (token and needs_login(answer)) or not is_passing(answer):
                return [answer]
        return []

    return until(f"an answer to {name} at {[member.address for member in members]}", attempt)[0]


def insist(members: Sequence[Client], name: str, fields: Fields) -> Message:
    """Repeats a request that must succeed. An earlier attempt may have had its effect already."""
    answer = settled(members, name, fields)
    assert not isinstance(answer, Refusal) or "already exists" in answer.text, f"{name}: {answer}"
    return answer


def all_keys(members: Sequence[Client], **options: object) -> Message:
    return insist(members, "Range", ALL_KEYS | options)


def fill(members: Sequence[Client], start: bytes, count: int, value_size: int) -> None:
    """Writes `count` keys that begin with `start`."""
    for first in range(0, count, 125):
        keys = (b"%s%07d" % (start, number) for number in range(first, min(first + 125, count)))
        puts = [{"request_put": {"key": key, "value": key.ljust(value_size, b".")}} for key in keys]
        insist(members, "Txn", {"success": puts})
