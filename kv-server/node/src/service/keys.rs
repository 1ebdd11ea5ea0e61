//! Reads, writes and transactions, and the sessions that apply each write once. They know nothing of watches or members.

mod bound_leases;
mod compaction;
mod growth;
mod hash;
mod limits;
pub(super) mod lock_reserve;
pub(super) mod owners;
mod past;
pub(super) mod prepare;
pub(crate) mod read;
pub(super) mod results;
mod sessions;
mod space;
pub(super) mod txn;
pub(super) mod write;
