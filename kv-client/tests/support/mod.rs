//! Helpers that the targets `it` and `slow` share.

#![allow(dead_code, reason = "each target uses a part")]

#[cfg(feature = "cli")]
pub(crate) mod command;
pub(crate) mod flows;
#[cfg(feature = "cli")]
pub(crate) mod history_commands;
#[cfg(feature = "cli")]
pub(crate) mod import_commands;
pub(crate) mod keyspace;
#[cfg(feature = "cli")]
pub(crate) mod lock_commands;
pub(crate) mod played;
pub(crate) mod store;
