//! A replicated state machine with your own types. Implement [`Machine`], and start a [`Replica`] on each node.
//!
//! Modules, each of which uses only earlier ones:
//! - `encoding`, `table`: commands, outputs and values as CBOR, and the rows that hold those values
//! - `machine`: the trait, and its adapter to the interface for bytes
//! - `outcome`, `writer`: the three outcomes, and the sessions and retries that decide between them
//! - `replica`: the running node

mod encoding;
mod machine;
mod outcome;
mod replica;
mod table;
mod writer;

pub use raft_types::{Token, TokenError};

pub use self::machine::{Encoded, Machine};
pub use self::outcome::{Forgotten, Outcome, Reason};
pub use self::replica::{Replica, TIMEOUT_DEFAULT};
pub use self::table::{Table, TableError, TableMut};
