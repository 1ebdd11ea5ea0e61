//! This node's replica, as requests, backups and standbys use it: proposals, refusals and readiness.
//! It admits no request, and knows no API.

pub(crate) mod in_flight;
pub mod memory_budget;
pub mod proposal;
pub mod quotas;
pub mod readiness;
pub mod refusal;
pub(crate) mod while_awaited;
pub mod whole;
