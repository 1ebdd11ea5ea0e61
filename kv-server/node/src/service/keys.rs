//! Reads, writes and transactions, and the sessions that apply each write once. They know nothing of watches or members.

mod bound_leases;
pub(super) mod catch_ups;
mod compaction;
mod hash;
pub(super) mod owners;
mod past;
pub(crate) mod read;
pub(super) mod results;
mod sessions;
pub(super) mod txn;
pub(super) mod write;
