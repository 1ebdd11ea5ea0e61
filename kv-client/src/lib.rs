//! Client library of the key-value store, and the contract that a server implements ([`api`]). Every write
//! has one of three outcomes: *committed*, *not committed (with the reason)*, or *unknown (with a token that
//! settles it)*.
//!
//! It re-exports two crates: `protocol/` has the services and messages, and `requests/` has the [`Client`].
//!
//! Modules, each of which uses only earlier ones:
//! - `flows`: durable workflows
//! - `cli`: the command

// The command uses only what other programs can use.
#[cfg(feature = "embedded-cli")]
extern crate self as kv_client;

#[cfg(feature = "embedded-cli")]
mod cli;
pub mod flows;

#[doc(inline)]
pub use kv_client_protocol::api;
#[doc(inline)]
pub use kv_client_protocol::endpoint::{BadEndpoint, Endpoint, NoNames};
#[doc(inline)]
pub use kv_client_protocol::into_bytes::IntoBytes;
#[doc(inline)]
pub use kv_client_requests::*;

/// Name under which the command starts its own program again. [`run_command`] must handle that name too.
#[cfg(feature = "embedded-cli")]
pub const KEEPER_NAME: &str = cli::front::KEEPER_NAME;

/// Runs the command `kv-client` with the arguments of this process, and ends it.
#[cfg(feature = "embedded-cli")]
pub fn run_command() -> ! {
    cli::main()
}

/// The examples of the README are tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
