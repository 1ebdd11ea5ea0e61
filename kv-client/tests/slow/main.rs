//! Tests that take more than a second. The gate runs them: `cargo test --workspace --test slow`.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on says so by panicking")]

#[cfg(feature = "cli")]
mod command;
mod flows;
#[cfg(feature = "cli")]
mod history_commands;
#[cfg(feature = "cli")]
mod import_commands;
#[cfg(feature = "cli")]
mod lock_commands;
mod slow_links;
#[path = "../support/mod.rs"]
mod support;
#[cfg(feature = "cli")]
mod watch_commands;
