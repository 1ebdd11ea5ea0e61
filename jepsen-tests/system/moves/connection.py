"""Connections to members of either side, with TLS and logins, on top of the client of the gRPC tests."""

from __future__ import annotations

from collections.abc import Sequence

import grpc
from etcd.client import Client, Refusal
from etcd.messages import ALL_KEYS, CLASSES, METHODS, Fields, Message, Method
from rig import Certificates, eventually

METHODS["Status"] = Method("Maintenance", "Empty", "StatusResponse")
METHODS["Alarm"] = Method("Maintenance", "AlarmRequest", "AlarmResponse")

# Time limit of a request in seconds. A member that is paused, or has lost its leader, holds a client for so long.
TIMEOUT = 5.0
# Parts of the errors after which a client logs in again. The request has had no effect.
LOGIN_ERRORS = ("invalid auth token", "revision of auth store is old")


def credentials(certificates: Certificates, user: str) -> grpc.ChannelCredentials:
    files = (certificates.authority, certificates.key(user), certificates.certificate(user))
    return grpc.ssl_channel_credentials(*(file.read_bytes() for file in files))


class Connection(Client):
    """Connection to one member. Without a token, the user is the name in the certificate."""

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

    return eventually(f"an answer to {name} at {[member.address for member in members]}", attempt)[0]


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
