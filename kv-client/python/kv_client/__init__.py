"""Client of the replicated key-value store: every write is committed, not committed, or unknown, and says which."""

from .asynchronous import AsyncClient
from .branches import Branch, Put
from .candidates import Holder, NotAcquired
from .client import Client
from .contract import Change
from .history import Version
from .increments import Increment
from .items import AsyncItems, Items
from .lease import AsyncLease, Lease
from .lock import AsyncLead, AsyncLock, Lead, Lock, LockLost
from .outcome import (
    Committed,
    Compacted,
    ConditionFailed,
    Entry,
    Found,
    Incremented,
    NotCommitted,
    OutcomeLost,
    OutcomeUnknown,
    ReadsLost,
    Revision,
    Unavailable,
)
from .watch import AsyncWatch, Watch

__all__ = [
    "AsyncClient",
    "AsyncItems",
    "AsyncLead",
    "AsyncLease",
    "AsyncLock",
    "AsyncWatch",
    "Branch",
    "Change",
    "Client",
    "Committed",
    "Compacted",
    "ConditionFailed",
    "Entry",
    "Found",
    "Holder",
    "Increment",
    "Incremented",
    "Items",
    "Lead",
    "Lease",
    "Lock",
    "LockLost",
    "NotAcquired",
    "NotCommitted",
    "OutcomeLost",
    "OutcomeUnknown",
    "Put",
    "ReadsLost",
    "Revision",
    "Unavailable",
    "Version",
    "Watch",
]
