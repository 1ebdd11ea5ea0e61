//! Requests, answers and errors inside the process.
//!
//! Errors are values, and become text only when they are sent. The HTTP server has no queue of requests, only its memory
//! budget: code that loads values holds a `Reservation` (`answers`), and the server charges the encoded bytes until
//! they have left. A request never waits for a reservation while it holds a slot in the node's admission.

pub mod answers;
mod error;
pub mod history;
mod request;
pub mod txn;
pub mod watch;

pub use self::error::{Error, MemberError, WriteError};
pub use self::request::{Answer, Credential, Grant, RENEWALS_MAX, RequestContext, Soon, View, Written, now};
