//! One node of the replicated key-value store.
//!
//! These modules are those of `kv-server/node`. The program `kv-server` adds settings, the HTTP port and the commands for
//! operators.

#[doc(inline)]
pub use kv_server_node::{audit, measure, memory, offline, server};
#[doc(hidden)]
pub use kv_server_node::{backup, folder, follow, plant, port, size, startup};

/// The examples of the README are tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
