"""The position of a waiter in the history."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

At = Mapping[str, Any]
"""A revision of a cluster."""


@dataclass
class Progress:
    """A revision up to which many ranges have no change."""

    revision: int = 0
    cluster: int | None = None


class Cursor:
    """A range of keys, and the revision after which its next change is wanted."""

    def __init__(self, keys: Mapping[str, Any], after: At) -> None:
        self.keys = keys
        self._cluster: int | None = after["c"]
        self._revision: int = after["r"]
        self._shared = Progress()

    @property
    def revision(self) -> int:
        return max(self._revision, self._shared.revision)

    @property
    def at(self) -> At:
        return {"c": self._cluster or self._shared.cluster, "r": self.revision}

    def advance(self, reply: Mapping[str, Any]) -> None:
        """Moves past a reply of `kv.changes`. From then on, another cluster refuses the cursor."""
        self._cluster = reply["u"]
        self._revision = max(self._revision, reply["r"])

    def attach(self, progress: Progress) -> None:
        """Makes the cursor advance with `progress`, until `detach`."""
        self._cluster = self.at["c"]
        self._revision = self.revision
        self._shared = progress

    def detach(self) -> None:
        self.attach(Progress())
