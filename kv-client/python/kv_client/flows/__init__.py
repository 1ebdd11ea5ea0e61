"""Flows: functions whose steps survive a crash, and are undone after an error. docs/guides/flows.md says what is
promised.

`records` and `store` hold the state of flows, in the form that kv-client/FLOW-RECORDS.md describes. `replay` runs a function
once, `run` a flow from its claim to its end, and `worker` all flows of a process.
"""

from .client import Flows
from .flow import Flow
from .outcome import Done, Failed, FlowError, NeedsOperator, Once, Outcome, Stuck, Undone
from .receipts import Effect, Receipts
from .status import Status, StepStatus

__all__ = [
    "Done",
    "Effect",
    "Failed",
    "Flow",
    "FlowError",
    "Flows",
    "NeedsOperator",
    "Once",
    "Outcome",
    "Receipts",
    "Status",
    "StepStatus",
    "Stuck",
    "Undone",
]
