//! Leases that renew themselves, locks and elections. They use the public requests, and know neither nodes nor sessions.

pub(crate) mod election;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod queue;
