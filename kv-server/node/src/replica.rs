//! This node's replica, as requests, backups and following use it: proposals, refusals, readiness and threads.
//! It admits no request, and knows no API.

pub(crate) mod in_flight;
pub mod memory_budget;
pub mod proposal;
pub mod quotas;
pub mod readiness;
pub mod refusal;
pub mod whole;
pub(crate) mod workers;
