//! Records of flows in the store, and their leases. Nothing here runs the function of a flow.

mod denials;
pub(super) mod fingerprint;
pub(super) mod journal;
pub(super) mod record;
pub(super) mod report;
pub(super) mod retention;
mod saves;
pub(super) mod scan;
pub(super) mod sleep;
pub(super) mod store;
mod timers;
pub(super) mod wait_leases;
