//! Callers that wait for an entry or for a change. Nothing here is replicated or saved.

pub(super) mod history;
pub(super) mod ranges;
pub(super) mod waiters;
pub(super) mod watchers;
