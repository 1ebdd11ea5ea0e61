//! Commands that read and write keys. They know no file format, and do not wait for changes.

mod addend;
pub(super) mod batch;
mod branches;
pub(super) mod cas;
pub(super) mod delete;
mod delete_range;
pub(super) mod du;
pub(super) mod get;
pub(super) mod history;
pub(super) mod incr;
mod lease_flags;
pub(super) mod list;
pub(super) mod put;
pub(super) mod resolve;
mod results;
pub(super) mod ttl;
pub(super) mod txn;
