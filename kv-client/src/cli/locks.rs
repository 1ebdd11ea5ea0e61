//! Commands for leases, locks and elections. The rules of the queue are the library's.

pub(super) mod elect;
mod guarded;
mod hold;
pub(super) mod lease;
pub(super) mod lock;
