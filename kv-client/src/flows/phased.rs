//! Phased commit: changes that several services make together, or not at all. It knows no worker.

pub(super) mod ballot;
pub(super) mod commit_error;
pub(super) mod participant;
pub(super) mod vote;
