//! Admission of a request: limits, rights, its turn, its count and the audit log. It does not know how a request is performed.

pub(crate) mod access;
pub(super) mod admission;
pub(super) mod audit;
mod members_only;
pub(super) mod operation;
pub(crate) mod origin;
pub(super) mod requests;
pub(crate) mod turns;
