"""Records of flows in the store, and their keys, which kv-client/FLOW-RECORDS.md describes.

A record is a map of CBOR. It is changed as it was read, so that fields of newer versions stay.
"""

from __future__ import annotations

from typing import Any, Dict, List, Mapping, Optional, Type, TypedDict, TypeVar, cast

from ..contract import key_range
from ..rpc import cbor
from ..rpc.crc import crc32c

STEPS_MAX = 1_000
DATA_SIZE_MAX = 256 << 10  # of an input
RESULT_SIZE_MAX = 1 << 20  # of a result or an error
NAME_SIZE_MAX = 200  # bytes of the id of a flow, the name of a step or a kind
REASON_SIZE_MAX = 4 << 10  # bytes; the rest is cut off
CANCELS = "\0cancels"  # among the kinds of a worker: it obeys `Active.cancelled`; clients of release 0.1.5 check that

Result = Dict[str, bytes]
"""`{"Ok": value}` or `{"Err": error}`, each encoded."""
End = Dict[str, Any]
"""`{"Done": value}`, `{"Undone": error}`, `{"Stuck": reason}` or `{"Abandoned": reason}`."""

Record = TypeVar("Record")


class _Active(TypedDict):
    kind: str
    once: int
    """First half of the tokens of its steps."""
    started_ms: int
    returned: Optional[Result]
    """Result of the function, once it is final. After an error, the flow is undone."""


class Active(_Active, total=False):
    """A flow that has not ended."""

    resumed_ms: int
    """When the result became final, or when an operator continued the flow later."""
    input: Optional[int]
    """Fingerprint of the input."""
    cancelled: Optional[str]
    """Reason of the operator who cancelled the flow."""


class StuckRecord(TypedDict):
    step: Optional[str]
    reason: str


class EndedFlow(TypedDict):
    """A flow that has ended, or cannot continue."""

    flow: Active
    ended_ms: int
    end: End


class StepEnd(TypedDict):
    ended_ms: int
    result: Result


class _StepRecord(TypedDict):
    began: int
    """Number of the step: how many had begun before."""
    began_ms: int
    seen: List[int]
    """Steps whose results the function had got by then, unless an earlier record names them."""
    changes: List[str]
    """Changes of the function that apply to this flow."""
    has_effect: bool
    failures: int
    trouble: Optional[str]
    end: Optional[StepEnd]
    undone_ms: Optional[int]
    undo_failures: int


class StepRecord(_StepRecord, total=False):
    """A step that has begun."""

    is_independent: bool
    is_settled: bool


class WaitStepRecord(StepRecord, total=False):
    """A step that waits for a key."""

    has_timer: bool
    """It began with a timeout, which is over if its timer is gone."""


class Wait(TypedDict):
    """A flow without a worker that waits until a key exists."""

    kind: str
    key: bytes


class Losses(TypedDict):
    """Workers that were lost while they ran a flow."""

    lease: int
    progress: int
    count: int
    is_alone: bool
    alone: List[int]


class Unsettled(TypedDict):
    """A step that is attempted without success, as operators see it."""

    flow: str
    step: str
    began_ms: int
    took_effect: bool
    failures: int
    trouble: str


def pack(record: Any) -> bytes:
    return cbor.write(record)


def unpack(kind: Type[Record], value: Optional[bytes]) -> Record:
    """Raises ValueError if it is another record, or one of a version that this one cannot read."""
    record = cbor.read(value or b"")
    required: frozenset[str] = getattr(kind, "__required_keys__")
    if not isinstance(record, dict) or not required <= record.keys():
        raise ValueError(f"not a record of the type {kind.__name__}")
    return cast(Record, record)


# --- state of steps --------------------------------------------------------------------------------------------------


def is_in_doubt(step: StepRecord) -> bool:
    """Whether it is not known if the step took effect."""
    return step["has_effect"] and step["end"] is None


def is_in_effect(step: StepRecord) -> bool:
    """Whether the step took effect, and is not undone."""
    end = step["end"]
    return step["has_effect"] and end is not None and "Ok" in end["result"] and step["undone_ms"] is None


def last_open(steps: Mapping[str, StepRecord]) -> Optional[str]:
    """The last step without an outcome, or else the last one."""
    return max(steps, key=lambda name: (steps[name]["end"] is None, steps[name]["began"]), default=None)


def progress_of(steps: Mapping[str, StepRecord]) -> int:
    """Grows with each step that begins, ends or is undone."""
    return sum(1 + (step["end"] is not None) + (step["undone_ms"] is not None) for step in steps.values())


def stuck(step: Optional[str], reason: str) -> StuckRecord:
    return {"step": None if step is None else shortened(step), "reason": shortened(reason)}


def shortened(text: str, size_max: int = REASON_SIZE_MAX) -> str:
    """The beginning of a text that a user may have written, so that its record can always be saved."""
    return text.encode(errors="replace")[:size_max].decode(errors="ignore")


def check_name(name: str) -> None:
    """Checks the id of a flow, or the name of a step. Raises ValueError or TypeError."""
    if not isinstance(name, str):
        raise TypeError(f"a name must be str, not {type(name).__name__}")
    size = len(name.encode(errors="replace"))
    if not 0 < size <= NAME_SIZE_MAX:
        raise ValueError(f"a name has 1 to {NAME_SIZE_MAX} bytes, not {size}")
    # Control characters are those of Unicode's category Cc.
    bad = next((it for it in name if it == "/" or it < " " or "\x7f" <= it < "\xa0" or "\ud800" <= it < "\ue000"), None)
    if bad is not None:
        raise ValueError(f"the name {name!r} has the character {bad!r}, which names must not have")


class Keys:
    """Keys of the flows below one prefix."""

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix

    def active(self, id: str) -> bytes:
        return self._key("active", id)

    def claim(self, id: str) -> bytes:
        return self._key("claims", id)

    def ended(self, id: str) -> bytes:
        return self._key("ended", id)

    def stuck(self, id: str) -> bytes:
        return self._key("stuck", id)

    def waiting(self, id: str) -> bytes:
        return self._key("waiting", id)

    def input(self, id: str) -> bytes:
        return self.step(id, "")

    def step(self, id: str, step: str) -> bytes:
        return self._key("steps", f"{id}/{step}")

    def timer(self, id: str, step: str) -> bytes:
        return self._key("timers", f"{id}/{step}")

    def losses(self, id: str) -> bytes:
        return self.timer(id, "/")

    def wait(self, key: bytes, id: str, step: str) -> bytes:
        return self._key("waits", f"{crc32c(key):08x}/{id}/{step}")

    def waiting_flow(self, wait: bytes) -> str:
        """The id of the flow in the key of a wait."""
        return self.split(wait)[1].partition("/")[2].partition("/")[0]

    def worker(self, lease: int) -> bytes:
        return self._key("workers", f"{lease:x}")

    def report(self, lease: int) -> bytes:
        return self._key("reports", f"{lease:x}")

    def stopped(self, lease: int) -> bytes:
        return self._key("stopped", f"{lease:x}")

    def group(self, name: str) -> Any:
        """The range with all keys of a group."""
        return key_range(self._key(name, ""), None, None)

    def steps(self, id: str) -> Any:
        """The range with the input and the steps of a flow."""
        return key_range(self.input(id), None, None)

    def timers(self, id: str) -> Any:
        """The range with the timers of a flow, and its losses."""
        return key_range(self.timer(id, ""), None, None)

    def signals(self) -> Any:
        """The range whose changes show that a flow may have no worker."""
        return {"f": self._key("timers", ""), "t": self.group("workers")["t"]}

    def split(self, key: bytes) -> List[str]:
        """The group of a key, and the rest."""
        return key[len(self._prefix.encode()) + 1 :].decode(errors="replace").split("/", 1)

    def _key(self, group: str, rest: str) -> bytes:
        return f"{self._prefix}/{group}/{rest}".encode()
