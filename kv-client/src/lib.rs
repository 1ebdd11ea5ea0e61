//! Client library of the key-value store, and the contract that a server implements ([`api`]). Every write
//! has one of three outcomes: *committed*, *not committed (with the reason)*, or *unknown (with a token that
//! settles it)*.
//!
//! `connect` creates a client from addresses, and a key from a file (`user_key`). `client` is the public interface. `pursuit` sends one request
//! to different nodes, selected by `router`. `ledger` combines the results of all attempts of one write.
//! `session` and `sequences` number the writes, and `local` gives them to a node in the same process.
//! `watch` uses a client for repeated requests.
//!
//! `store` adds history, transactions (with the options in `commit`) and leases. On them build `lease`, which renews a lease in the
//! background, and `queue`, in which the candidates for a `lock` or an `election` take turns. [`flows`] runs
//! functions whose steps survive a crash. `auth` manages users and roles, and `audit` tells who changed a key.
//! `deprecated` has the earlier ways to read, watch and commit.
//!
//! `calendar`, `log_fields`, `period`, `shell`, `size`, `survey` and `terminal` are parts of the commands `kv-client` and
//! `kv-server`.
//!
//! This crate knows neither consensus nor storage. Only `connect` uses the system's clock, tasks and
//! resolver. All other modules receive a runtime, and run unchanged in a simulation.

// The command uses only what other programs can use.
#[cfg(feature = "embedded-cli")]
extern crate self as kv_client;

pub mod api;
mod audit;
mod auth;
#[doc(hidden)]
pub mod calendar;
#[cfg(feature = "embedded-cli")]
mod cli;
mod client;
mod commit;
mod connect;
mod deprecated;
mod election;
mod endpoint;
pub mod flows;
mod inner;
mod key_source;
mod large_revision;
mod lease;
mod ledger;
mod local;
mod lock;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod log_fields;
#[doc(hidden)]
pub mod memory;
mod outcome;
#[doc(hidden)]
pub mod period;
pub mod plant;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod point;
mod pursuit;
mod queue;
mod results;
mod router;
mod sequences;
#[doc(hidden)]
pub mod session;
#[doc(hidden)]
pub mod settings_file;
#[doc(hidden)]
pub mod shell;
#[doc(hidden)]
pub mod size;
mod store;
#[doc(hidden)]
pub mod survey;
#[doc(hidden)]
pub mod terminal;
mod token;
mod user_key;
mod watch;

pub use audit::Audit;
pub use client::{Builder, Client, TIMEOUT_DEFAULT, Write};
pub use commit::Commit;
pub use connect::{CALLS_MAX, Connect, ConnectError};
pub use election::{Election, Lead, Leaders};
pub use endpoint::{BadEndpoint, Endpoint, NoNames};
#[doc(hidden)]
pub use key_source::KeySource;
pub use lease::KeptLease;
pub use local::{LocalAnswer, LocalCall, LocalNode};
pub use lock::{HeldLock, Lock};
pub use outcome::{Committed, Outcome, Reason, Refusal, WriteError};
pub use queue::{AcquireError, QueueStore, TTL_DEFAULT, wait_until_first};
pub use rpc_core::driver::names::{Resolver, SystemNames};
pub use store::{Changes, CommitOutcome};
pub use token::{Token, TokenError};
pub use user_key::{Key, UserKey};
pub use watch::Watch;

/// Runs the command `kv-client` with the arguments of this process, and ends it.
#[cfg(feature = "embedded-cli")]
pub fn run_command() -> ! {
    cli::main()
}

/// The examples of the README are tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
