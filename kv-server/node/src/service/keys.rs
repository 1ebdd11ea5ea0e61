//! Reads, writes and transactions, and the sessions that apply each write once. They know nothing of watches or members.

mod bound_leases;
mod compaction;
mod hash;
pub(super) mod owners;
mod past;
pub(crate) mod read;
pub(super) mod results;
mod sessions;
pub(super) mod txn;
pub(super) mod write;
