//! Replicated state: the state machine of the user, its engine, the session table, and snapshots of all of it.
//!
//! Nothing here knows leadership, networks or the log.

pub(crate) mod any_machine;
pub(crate) mod client_command;
pub(crate) mod cluster_size;
pub(crate) mod contents;
pub(crate) mod damage;
pub(crate) mod entry;
pub(crate) mod hash;
pub(crate) mod head;
pub(crate) mod history_limits;
pub(crate) mod levels;
pub mod machine;
pub(crate) mod memory;
pub mod mvcc;
pub(crate) mod newer_format;
pub(crate) mod registry;
pub(crate) mod retention;
pub(crate) mod session;
pub mod snapshot;
pub(crate) mod thread_pool;
