//! Interface between a node and its HTTP port: typed requests, answers and errors (docs/internals/architecture.md).
//!
//! This crate is internal to `kv-server` and `kv-http`, and may change in any release. Programs use `kv-client`.
//!
//! Errors are values, and become text only when they are sent. The port has no queue of requests, only its memory
//! budget: code that loads values holds a `Reservation` (`answers`), and the port charges the encoded bytes until
//! they have left. A request never waits for a reservation while it holds a slot in the node's admission.

#![doc(hidden)]

pub mod answers;
mod error;
pub mod history;
mod node;
pub mod source;
pub mod txn;
pub mod watch;

pub use error::{Error, MemberError, WriteError};
pub use node::{
    Answer, Credential, Grant, Node, RENEWALS_MAX, RequestContext, Snapshot, Soon, View, Written, now,
};
