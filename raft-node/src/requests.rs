//! Requests to a node: writes, reads, backups, and changes of the members. Any node accepts them, and asks
//! the leader if necessary.
//!
//! This module does not interpret the commands of the state machine.

pub mod backup;
mod batcher;
pub(crate) mod defragment;
mod leader;
pub(crate) mod learners;
pub(crate) mod membership;
mod own_writes;
pub(crate) mod proposals;
pub(crate) mod propose_error;
mod read_alone;
pub(crate) mod read_index;
pub(crate) mod reads;
pub(crate) mod registration;
pub(crate) mod roster;
pub(crate) mod sessions;
pub(crate) mod space;
