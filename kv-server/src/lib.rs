//! One node of the replicated key-value store, inside your own program.
//!
//! These modules are those of `kv-server/cluster` and `kv-server/node`. The program `kv-server` adds settings, the HTTP port
//! and the commands for operators.

#[doc(inline)]
pub use kv_server_cluster::{offline, server};
#[doc(inline)]
pub use kv_server_node::{audit, measure, memory};

/// The examples of the README are tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
