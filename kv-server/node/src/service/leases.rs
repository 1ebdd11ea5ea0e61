//! Grants, renewals and lists of leases. They do not decide when a lease expires: the state machine does.

mod grants;
mod lease_keys;
pub(super) mod list;
pub(super) mod renewals;
