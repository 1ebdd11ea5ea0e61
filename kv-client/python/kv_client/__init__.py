"""Client of the replicated key-value store: every write is committed, not committed, or unknown, and says which."""

from .asynchronous import AsyncClient
from .candidates import Holder, NotAcquired
from .client import Client
from .contract import Change, Entry, Found
from .history import Version
from .increments import Increment
from .items import AsyncItems, Items
from .lease import AsyncLease, Lease
from .lock import AsyncLead, AsyncLock, Lead, Lock
from .outcome import (
    Committed,
    Compacted,
    ConditionFailed,
    Incremented,
    NotCommitted,
    OutcomeLost,
    OutcomeUnknown,
    Revision,
    Unavailable,
)

__all__ = [
    "AsyncClient",
    "AsyncItems",
    "AsyncLead",
    "AsyncLease",
    "AsyncLock",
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
    "NotAcquired",
    "NotCommitted",
    "OutcomeLost",
    "OutcomeUnknown",
    "Revision",
    "Unavailable",
    "Version",
]
