//! The client and its command against simulated nodes: in a simulated world, and over real UDP on loopback.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on says so by panicking")]

#[cfg(feature = "cli")]
mod backup_status;
mod chaos;
#[cfg(feature = "cli")]
mod command;
mod connect;
#[cfg(feature = "cli")]
mod copy_commands;
#[cfg(feature = "cli")]
mod flow_commands;
mod flows;
#[cfg(feature = "cli")]
mod history_commands;
#[cfg(feature = "cli")]
mod import_commands;
mod leases;
#[cfg(feature = "cli")]
mod list_levels;
mod lock_commands;
#[cfg(feature = "cli")]
mod output_commands;
mod recipes;
mod releases;
mod routing;
#[cfg(feature = "cli")]
mod settings_file;
#[path = "../support/mod.rs"]
mod support;
#[cfg(feature = "cli")]
mod user_commands;
#[cfg(feature = "cli")]
mod watch_commands;
mod watches;
mod writes;
