//! Client library of the key-value store, and the contract that a server implements ([`api`]). Every write
//! has one of three outcomes: *committed*, *not committed (with the reason)*, or *unknown (with a token that
//! settles it)*.
//!
//! Modules, each of which uses only earlier ones:
//! - `plant`, `endpoint`, `into_bytes`: planted bugs, addresses of nodes, and keys as arguments
//! - `api`: the contract with the server
//! - `token`, `outcome`: the name of a write, and its outcomes
//! - `console`: text for people, which the commands `kv-client` and `kv-server` share
//! - `request`: sessions, the choice of a node, and attempts
//! - `client`, `connect`: the public interface, and its creation from addresses and a key file
//! - `recipes`, `flows`: leases, locks and elections, and functions whose steps survive a crash
//! - `cli`: the command
//! - `compat`: earlier ways to read, watch and commit
//!
//! This crate knows neither consensus nor storage. Only `connect` uses the system's clock, tasks and
//! resolver. All other modules receive a runtime, and run unchanged in a simulation.

// The command uses only what other programs can use.
#[cfg(feature = "embedded-cli")]
extern crate self as kv_client;

pub mod api;
#[cfg(feature = "embedded-cli")]
mod cli;
mod client;
mod compat;
mod connect;
mod console;
mod endpoint;
pub mod flows;
mod into_bytes;
mod outcome;
pub mod plant;
mod recipes;
mod request;
mod token;

pub use client::audit::Audit;
pub use client::commit::Commit;
pub use client::increment::{Counted, Counting, Incremented};
pub use client::store::{Changes, CommitOutcome};
pub use client::watch::Watch;
pub use client::{Builder, Client, TIMEOUT_DEFAULT, Write};
pub use compat::local::{LocalAnswer, LocalCall, LocalNode};
pub use connect::environment::SettingsError;
#[doc(hidden)]
pub use connect::key_source::KeySource;
pub use connect::user_key::{Key, UserKey};
pub use connect::{CALLS_MAX, Connect, ConnectError};
#[doc(hidden)]
pub use console::{calendar, load, memory, period, settings_file, shell, size, survey, terminal};
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use console::{log_fields, point};
pub use endpoint::{BadEndpoint, Endpoint, NoNames};
pub use into_bytes::IntoBytes;
pub use outcome::{Committed, Outcome, Reason, Refusal, WriteError};
pub use recipes::election::{Election, Lead, Leaders};
pub use recipes::lease::KeptLease;
pub use recipes::lock::{HeldLock, Lock};
pub use recipes::queue::{AcquireError, QueueStore, TTL_DEFAULT, wait_until_first};
#[doc(hidden)]
pub use request::session;
pub use rpc_core::driver::names::{Resolver, SystemNames};
pub use token::{Token, TokenError};

/// Runs the command `kv-client` with the arguments of this process, and ends it.
#[cfg(feature = "embedded-cli")]
pub fn run_command() -> ! {
    cli::main()
}

/// The examples of the README are tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
