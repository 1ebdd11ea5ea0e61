//! Messages about leases, and the rules of the queues that are built on them. They have no I/O.

pub(super) mod candidates;
pub(super) mod lease;
pub(super) mod lease_keys;
pub(super) mod ttl_events;
