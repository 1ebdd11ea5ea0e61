"""The two stores under comparison, which get the same requests and must give the same answers."""

from __future__ import annotations

import random
from dataclasses import dataclass

from rig import Failure

from .canonical import brief, canonicalize, differences
from .client import Client, Refusal
from .known import is_order_of_checks, puts_and_deletes_a_key
from .messages import ALL_KEYS, Fields, Message

# Number of differences after which a part of the test gives up.
DIFFERENCES_MAX = 20
# Methods that a member answers from its own state, which may lag in etcd as well.
LOCAL_METHODS = {"LeaseKeepAlive", "LeaseTimeToLive", "LeaseLeases", "HashKV"}


@dataclass(frozen=True)
class Login:
    """User with a token for each store."""

    name: str
    ours: str
    etcd: str


ANONYMOUS = Login("no user", "", "")


class Pair:
    """Our nodes and etcd, with the differences found so far."""

    def __init__(self, nodes: list[Client], etcd: Client, seed: int) -> None:
        self.nodes = nodes
        self.etcd = etcd
        self.random = random.Random(seed)
        # Login that may do everything.
        self.root = ANONYMOUS
        # Revisions of `Known.PUT_AND_DELETED`.
        self.overlapping: set[int] = set()
        self.compared = 0
        self.found: list[str] = []

    def compare(self, method: str, request: Fields, login: Login | None = None, *, gzip: bool = False) -> Message:
        """Sends a request to one of our nodes and to etcd, and notes a difference. Returns etcd's answer."""
        login = login or self.root
        node = self.random.choice(self.nodes)
        if method in LOCAL_METHODS or _is_serializable(request):
            node.revision(self.root.ours)
        ours = node.ask(method, request, login.ours, gzip=gzip)
        etcd = self.etcd.ask(method, request, login.etcd, gzip=gzip)
        if not isinstance(ours, Refusal) and not isinstance(etcd, Refusal):
            canonicalize(method, request, ours, etcd)
            if method == "Txn" and puts_and_deletes_a_key(request, etcd):
                self.overlapping.add(etcd.header.revision)
        lines = [] if method == "Txn" and is_order_of_checks(ours, etcd) else differences(ours, etcd)
        self.note(method, request, login, lines)
        if lines and self.nodes[0].revision(self.root.ours) != self.etcd.revision(self.root.etcd):
            raise Failure("the stores are at different revisions now")
        return etcd

    def note(self, what: str, request: Fields, login: Login, lines: list[str]) -> None:
        """Counts a comparison, and notes its differences if there are any."""
        self.compared += 1
        if lines:
            self.found.append(
                "\n    ".join([f"request {self.compared}, {login.name}: {what} {brief(request)}", *lines])
            )
        if len(self.found) >= DIFFERENCES_MAX:
            raise Failure("too many differences")

    def log_in(self, name: str, password: str) -> Login:
        request = {"name": name, "password": password}
        ours = self.random.choice(self.nodes).must("Authenticate", request)
        return Login(name, ours.token, self.etcd.must("Authenticate", request).token)

    def reset(self) -> None:
        """Makes both stores empty at the same revision and without a history, whatever has happened to them."""
        stores = {self.nodes[0]: self.root.ours, self.etcd: self.root.etcd}
        self.root = ANONYMOUS
        for store, token in stores.items():
            if token:
                store.must("AuthDisable", {}, token)
            for user in store.must("UserList", {}).users:
                store.must("UserDelete", {"name": user})
            for role in store.must("RoleList", {}).roles:
                store.must("RoleDelete", {"role": role})
            store.must("DeleteRange", ALL_KEYS)
            for lease in store.must("LeaseLeases", {}).leases:
                store.ask("LeaseRevoke", {"ID": lease.ID})
        last = max(store.revision() for store in stores) + 1
        for store in stores:
            while store.revision() < last:
                store.must("Put", {"key": b"padding"})
            store.must("DeleteRange", ALL_KEYS)
            store.must("Compact", {"revision": last + 1})


def _is_serializable(request: Fields) -> bool:
    """Returns whether a request is a serializable range, or a transaction that has no other operations."""
    if "compare" in request:
        operations = request.get("success", []) + request.get("failure", [])
        return all(operation.get("request_range", {}).get("serializable") for operation in operations)
    return bool(request.get("serializable"))
