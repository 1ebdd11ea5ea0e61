"""The two sides of a move: etcd and a cluster of ours, each with connections for gRPC."""

from __future__ import annotations

from functools import cached_property
from typing import Any

import rig
from etcd.client import Refusal
from etcd.messages import Fields, Message
from rig import Ended, Process, eventually, flags
from rig.nodes import Nodes

from .connection import Connection, credentials, insist, settled

# Exit codes of kv-client.
CONDITION_FAILED = 4
DENIED = 7


class Side(Nodes):
    @cached_property
    def roots(self) -> list[Connection]:
        """Connections to all members, as the user `root` if there are certificates."""
        return self.connect("root")

    def connect(self, certificate: str) -> list[Connection]:
        shown = credentials(self.certificates, certificate) if self.certificates else None
        return [Connection(self.rig, address, shown) for address in self.http.values()]

    def insist(self, name: str, fields: Fields) -> Message:
        return insist(self.roots, name, fields)

    def revision(self) -> int:
        return int(self.insist("Range", {"key": b"\0"}).header.revision)

    def leader(self) -> int:
        """Waits until all running members name the same one of them as their leader."""

        def agreed() -> list[int]:
            self.check()
            statuses: dict[int, Message] = {it: self.roots[it - 1].ask("Status", {}) for it in self.processes}
            if any(isinstance(status, Refusal) for status in statuses.values()):
                return []
            leaders = {status.leader for status in statuses.values()}
            return [member for member, status in statuses.items() if leaders == {status.header.member_id}]

        return eventually(f"a leader of {self.name}", agreed)[0]


class Etcd(Side, rig.Etcd):
    def prepare_for_kills(self) -> None:
        # These versions can save the number of an entry before its changes, and skip it after kill -9 if the next
        # commit has not come yet. So each entry is committed at once.
        if self.version() in ("3.5.0", "3.5.1", "3.5.2"):
            self.options["backend-batch-limit"] = 1

    def as_source(self, certificate: str) -> list[str]:
        """Returns the arguments of `follow start` for a cluster with TLS."""
        return [self.urls(), *self.tls_flags(certificate)]

    def login(self, user: str, password: str) -> list[str]:
        """Returns the further arguments for a user."""
        file = self.rig.folder / f"{user}.password"
        file.touch(0o600)
        file.write_text(password)
        return flags({"user": user, "password-file": file})

    def disagreement(self) -> str | None:
        """Compares the members, which must all run. Returns how they differ, if they do."""
        # Linearizable reads never go back, unless a member has skipped or repeated an entry.
        revisions = [insist([member], "Range", {"key": b"\0"}).header.revision for member in self.roots * 2]
        if revisions != sorted(revisions):
            return f"reads at one member after the other have the revisions {revisions}"

        # A member refuses to hash the revision of its last compaction.
        answers: list[Message] = [settled([member], "HashKV", {"revision": revisions[0]}) for member in self.roots]
        hashes = [answer.hash for answer in answers if not isinstance(answer, Refusal)]
        return f"revision {revisions[0]} has the hashes {hashes}" if len(set(hashes)) > 1 else None

    def alarms(self) -> list[Message]:
        return list(self.insist("Alarm", {"action": "GET"}).alarms)


class Ours(Side, rig.Cluster):
    def begin(self, *arguments: str) -> Process:
        """Starts `kv-client follow`."""
        return self.rig.start("follow", self.rig.kv_client, "--output=json", "follow", *arguments, env=self.variables())

    def follow(self, *arguments: str) -> Ended:
        """Runs `kv-client follow`."""
        return self.kv("--output=json", "follow", *arguments, code=None)

    def must(self, *arguments: str, code: int = 0) -> Ended:
        """Runs `kv-client follow`, which must end with `code`."""
        return self.follow(*arguments).expect(code)

    def follow_status(self) -> Any:
        """Returns the JSON of `follow status`."""
        ended = self.follow("status")
        assert ended.code in (0, CONDITION_FAILED), ended
        return ended.json()

    def nodes(self) -> list[Any]:
        """Returns the views of the nodes that answer `status`."""
        return [node for node in self.status().get("nodes", []) if "error" not in node]

    def wait_for_revision(self, revision: int) -> None:
        def has_reached() -> bool:
            status = self.follow_status()
            assert status["state"] != "halted", status
            source = status["source"]
            return bool(status["rev"] >= revision and source["has_copy"] and source["copied_keys"] is None)

        eventually(f"the follower reaches revision {revision}", has_reached)
