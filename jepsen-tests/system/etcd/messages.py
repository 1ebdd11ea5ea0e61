"""Messages and methods of etcd's API. The classes are generated from the port's own description on import."""

from __future__ import annotations

import importlib
import tempfile
from pathlib import Path
from typing import Any, NamedTuple

from google.protobuf import descriptor_pb2, message_factory
from grpc_tools import protoc  # type: ignore[import-untyped]
from rig import TOP

# The type checker cannot know classes that exist only at run time.
Message = Any
# Fields of a message by name. Nested messages are dictionaries too.
Fields = dict[str, Any]

# `key` and `range_end` of the whole store.
ALL_KEYS: Fields = {"key": b"\0", "range_end": b"\0"}


class Method(NamedTuple):
    """Service of a method, and the names of its two messages."""

    service: str
    request: str
    response: str


METHODS = {
    "Range": Method("KV", "RangeRequest", "RangeResponse"),
    "Put": Method("KV", "PutRequest", "PutResponse"),
    "DeleteRange": Method("KV", "DeleteRangeRequest", "DeleteRangeResponse"),
    "Txn": Method("KV", "TxnRequest", "TxnResponse"),
    "Compact": Method("KV", "CompactionRequest", "Done"),
    "LeaseGrant": Method("Lease", "LeaseGrantRequest", "LeaseResponse"),
    "LeaseRevoke": Method("Lease", "LeaseRequest", "Done"),
    "LeaseKeepAlive": Method("Lease", "LeaseRequest", "LeaseResponse"),
    "LeaseTimeToLive": Method("Lease", "LeaseRequest", "LeaseResponse"),
    "LeaseLeases": Method("Lease", "Empty", "LeasesResponse"),
    "HashKV": Method("Maintenance", "HashRequest", "HashKVResponse"),
    "AuthEnable": Method("Auth", "Empty", "Done"),
    "AuthDisable": Method("Auth", "Empty", "Done"),
    "Authenticate": Method("Auth", "AuthenticateRequest", "AuthenticateResponse"),
    "UserAdd": Method("Auth", "UserAddRequest", "Done"),
    "UserGet": Method("Auth", "NameRequest", "RolesResponse"),
    "UserList": Method("Auth", "Empty", "UsersResponse"),
    "UserDelete": Method("Auth", "NameRequest", "Done"),
    "UserChangePassword": Method("Auth", "UserPasswordRequest", "Done"),
    "UserGrantRole": Method("Auth", "GrantRoleRequest", "Done"),
    "UserRevokeRole": Method("Auth", "RevokeRoleRequest", "Done"),
    "RoleAdd": Method("Auth", "NameRequest", "Done"),
    "RoleGet": Method("Auth", "RoleRequest", "PermissionsResponse"),
    "RoleList": Method("Auth", "Empty", "RolesResponse"),
    "RoleDelete": Method("Auth", "RoleRequest", "Done"),
    "RoleGrantPermission": Method("Auth", "GrantPermissionRequest", "Done"),
    "RoleRevokePermission": Method("Auth", "RevokePermissionRequest", "Done"),
}


def prefix(start: bytes) -> Fields:
    """Returns `key` and `range_end` of the keys that begin with `start`, whose last byte is below 0xff."""
    return {"key": start, "range_end": start[:-1] + bytes([start[-1] + 1])}


def covers(span: Fields, key: bytes) -> bool:
    """Returns whether a key is among those from `key` to `range_end` of a request."""
    start = span["key"] or b"\0"
    end = span.get("range_end", start + b"\0")
    return bool(start <= key and (end == b"\0" or key < end))


def nested(operation: Fields, levels: int) -> Fields:
    """Returns a transaction of so many levels, with one operation in the innermost."""
    txn = {"success": [operation]}
    for _ in range(levels - 1):
        txn = {"success": [{"request_txn": txn}]}
    return txn


def _generate() -> dict[str, Any]:
    folder = TOP / "kv-server/http/proto"
    with tempfile.TemporaryDirectory() as scratch:
        output = Path(scratch, "descriptors")
        if protoc.main(["protoc", f"-I{folder}", f"--descriptor_set_out={output}", "etcd.proto"]) != 0:
            raise RuntimeError(f"protoc cannot read {folder}/etcd.proto")
        files = descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes())
    # Without this, protobuf refuses answers of transactions that have 50 levels.
    importlib.import_module("google._upb._message").SetAllowOversizeProtos(True)
    return {name.removeprefix("etcd."): it for name, it in message_factory.GetMessages(files.file).items()}


# Classes of the messages by name.
CLASSES = _generate()
