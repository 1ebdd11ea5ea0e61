//! Members, status, alarms, snapshots and health. They know nothing of requests about keys.

pub(super) mod cluster;
pub(super) mod health;
pub(super) mod maintenance;
pub(super) mod member;
pub(super) mod snapshot;
