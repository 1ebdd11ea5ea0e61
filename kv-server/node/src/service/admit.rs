//! Admission of a request: limits, rights, its turn, its count and the audit log. It does not know how a request is performed.

pub(crate) mod access;
pub(super) mod admission;
pub(super) mod admitted;
pub(super) mod audit;
mod busiest;
mod key_shares;
pub(super) mod labels;
mod members_only;
pub(super) mod operation;
pub(crate) mod origin;
pub(super) mod recent;
pub(super) mod requests;
pub(super) mod slow_log;
pub(crate) mod turns;
