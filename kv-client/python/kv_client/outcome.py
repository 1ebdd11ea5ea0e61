"""What requests give, and how they fail."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Mapping, NamedTuple, Optional, Tuple, Type, Union


class Revision(int):
    """A revision at which a key was last written. As a condition: the key was not written since."""

    __slots__ = ()


@dataclass(frozen=True)
class CreateRevision:
    """The condition that a key was created at this revision, and not removed since. The guard of a lock has one."""

    revision: int


class Found(NamedTuple):
    """What `get` found."""

    value: Optional[bytes]
    """`None` if the key is not there."""
    mod_revision: Optional[Revision]
    """The revision at which the key was last written; `None` if it is not there."""
    revision: int
    """The revision of the last write that the read saw."""
    age: float
    """How old the answer may be, in seconds: 0 unless it was asked for `stale`, `inf` if the node cannot tell."""

    def __bool__(self) -> bool:
        """Whether the key is there, even with an empty value."""
        return self.value is not None


class Entry(NamedTuple):
    """A key of a listing."""

    key: bytes
    value: Optional[bytes]
    """`None` if values were not asked for."""
    mod_revision: Revision
    """The revision at which the key was last written."""


@dataclass(frozen=True)
class Committed:
    """A write took effect, durably on a majority of the members."""

    revision: Revision
    """The revision of the write. As a condition: the key was not written since."""
    existed: bool
    """Whether the key was there before; of a transaction, whether any was that it changed."""
    incremented: Mapping[Union[str, bytes], int] = field(default_factory=dict, compare=False, repr=False)
    """The new values after `txn(increment=..)`, by the keys as they were given."""
    held: Optional[bool] = field(default=True, compare=False, repr=False)
    """False if `txn` has performed `otherwise`. `None` from `resolve`, which does not learn the branch."""
    found: Mapping[Union[str, bytes], Found] = field(default_factory=dict, compare=False, repr=False)
    """The results of `txn(get=..)`, by the keys as they were given. They show the state before the transaction."""
    listed: Mapping[Union[str, bytes], list[Entry]] = field(default_factory=dict, compare=False, repr=False)
    """The same for `txn(get_prefix=..)`."""


@dataclass(frozen=True)
class Incremented:
    """An increment took effect, exactly once."""

    value: int
    """The new value."""
    revision: Revision


class Failure(Exception):
    """Exception that keeps its fields when `pickle` or `copy` creates it again, as for the parent of a process pool."""

    def __reduce__(self) -> Tuple[Any, ...]:
        return _restored, (type(self), self.args, self.__dict__)


def _restored(kind: Type[Failure], arguments: Tuple[Any, ...], fields: Mapping[str, Any]) -> Failure:
    failure = kind.__new__(kind, *arguments)
    failure.__dict__.update(fields)
    return failure


class NotCommitted(Failure):
    """A write has no effect, now and later. To try again is a new write."""

    def __init__(self, reason: str, message: str, revision: Optional[int] = None) -> None:
        super().__init__(message)
        self.reason = reason
        """One word for programs, as in the table of docs/reference/json.md."""
        self.revision = revision
        """The revision at which the write was judged; `None` if it did not get so far."""


class ConditionFailed(NotCommitted):
    """The condition of a write did not hold."""

    def __init__(
        self,
        message: str,
        revision: int,
        mod_revision: Optional[Revision],
        number: Optional[int],
        key: Optional[bytes] = None,
    ) -> None:
        super().__init__("condition_failed", message, revision)
        self.key = key
        """The key of the condition; `None` from `resolve`, which does not know the write."""
        self.mod_revision = mod_revision
        """The revision at which the key was last written; `None` if it is not there."""
        self.number = number
        """Which condition of a transaction it is, counted from 1: the first that did not hold."""


class TokenUsed(NotCommitted):
    """The log has a different request under the token of a write."""


class OutcomeUnknown(Failure):
    """A write may have taken effect, may do so later, or never.

    Sent again with this token it is still one write: `put(key, value, token=error.token)`. `resolve(error.token)` tells
    what became of it, and rolls back for ever what has not taken effect.
    """

    def __init__(self, token: str, message: str) -> None:
        super().__init__(message)
        self.token = token


class OutcomeLost(Failure):
    """A write of unknown outcome whose outcome cannot be known any more; this never means that it was not committed."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason
        """`session_expired`, `answer_received`, `foreign_cluster` or `token_used`."""


class ReadsLost(Failure):
    """A transaction is committed, but the reads that did not fit into its answer could not be fetched."""

    def __init__(self, committed: Committed, cause: Exception) -> None:
        super().__init__(f"committed at revision {committed.revision}, but its reads could not be fetched: {cause}")
        self.committed = committed


class Unavailable(Failure):
    """A read was not served in time, or a session for writes could not be opened. Nothing was changed."""

    def __init__(self, reason: str, message: str, is_final: bool = False) -> None:
        super().__init__(message)
        self.is_final = is_final
        """True if the same request would be refused again."""
        self.reason = reason
        """One word for programs, as in the table of docs/reference/json.md."""


class Compacted(Failure):
    """The nodes no longer keep the revision that a watch or a read asked for. Read the keys again, and watch from
    there."""

    def __init__(self, message: str, after: int) -> None:
        super().__init__(message)
        self.after = after
        """The asked node remembers all changes after this revision."""


def is_outage(error: Unavailable) -> bool:
    """Returns whether a request failed because the cluster does not serve, whatever its keys are."""
    return error.reason in ("unreachable", "no_quorum", "not_leader")


def is_denial(error: BaseException) -> bool:
    """Returns whether a request was refused because of its user. Only an operator can change that.

    The reason `denied` alone also covers what passes by itself, such as a cluster that is fenced.
    """
    is_refused = isinstance(error, (NotCommitted, Unavailable)) and error.reason == "denied"
    return is_refused and any(f"denied: {text}" in str(error) for text in ("permission denied", "user name is empty"))
