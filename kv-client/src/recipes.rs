//! Leases that renew themselves, locks and elections. They are made of ordinary keys, and know neither nodes nor sessions.

pub(crate) mod election;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod queue;
