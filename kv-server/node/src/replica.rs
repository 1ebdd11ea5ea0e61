//! This node's replica, as requests, backups and following use it: proposals, refusals, readiness and threads.
//! It admits no request, and knows no API.

pub(crate) mod in_flight;
pub(crate) mod memory_budget;
pub(crate) mod proposal;
pub(crate) mod quotas;
pub(crate) mod readiness;
pub(crate) mod refusal;
pub(crate) mod whole;
pub(crate) mod workers;
