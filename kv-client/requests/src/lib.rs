//! Sends requests to a cluster, and tells their outcomes. Programs use it through the crate `kv-client`.
//!
//! Modules, each of which uses only earlier ones:
//! - `plant`: planted bugs
//! - `outcome`: the outcomes of a write
//! - `console`: text output that the commands `kv-client` and `kv-server` share
//! - `request`: the choice of a node, and retries
//! - `client`, `connect`: the public interface, and its creation from addresses and a key file
//! - `recipes`: leases, locks and elections
//!
//! This crate knows neither consensus nor storage. Only `connect` uses the system's clock, tasks and
//! resolver. All other modules receive a runtime, and run unchanged in a simulation.

mod client;
mod connect;
mod console;
mod outcome;
pub mod plant;
mod recipes;
mod request;

use kv_client_protocol::{api, endpoint, into_bytes};

pub use client::audit::Audit;
pub use client::commit::Commit;
pub use client::increment::{Counted, Counting, Incremented};
pub use client::store::{Changes, CommitOutcome};
pub use client::ttl::{Expiry, Ttl};
pub use client::ttl::{TtlChange, TtlPlan};
pub use client::{Builder, Client, TIMEOUT_DEFAULT, Write};
pub use connect::environment::SettingsError;
pub use connect::key_source::KeySource;
pub use connect::user_key::{Key, UserKey};
pub use connect::{CALLS_MAX, Connect, ConnectError};
#[cfg(unix)]
pub use console::ownership;
pub use console::{
    calendar, json, load, memory, parser_error, period, settings_file, shell, size, survey, terminal,
};
#[cfg(feature = "cli")]
pub use console::{log_fields, point};
pub use outcome::{Committed, Outcome, Reason, Refusal, WriteError};
pub use raft_types::{Token, TokenError};
pub use recipes::election::{Election, Lead, Leaders};
pub use recipes::lease::KeptLease;
pub use recipes::lock::{HeldLock, Lock};
pub use recipes::queue::{AcquireError, QueueStore, ReleaseError, TTL_DEFAULT, wait_until_first};
pub use request::session;
pub use rpc_core::driver::names::{Resolver, SystemNames};
