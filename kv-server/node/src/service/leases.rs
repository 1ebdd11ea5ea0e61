//! Renewals and lists of leases. They do not decide when a lease expires: the state machine does.

pub(super) mod lease_keys;
pub(super) mod list;
mod renewals;
pub(super) mod ttl_events;

/// Renewals that wait for their log entry.
#[derive(Default)]
pub(super) struct LeasesState {
    renewals: renewals::Renewals,
}
