//! Shared parts of the commands: settings, the client, and the ways to read, write and ask each node. It knows no single command.

pub(super) mod context;
pub(super) mod earlier;
pub(super) mod environment;
pub(super) mod learners;
pub(super) mod names;
pub(super) mod nodes;
mod overwrites;
pub(crate) mod path_errors;
pub(super) mod question;
pub(crate) mod quotas;
pub(super) mod read;
pub(super) mod settings;
pub(super) mod tcp_port;
pub(super) mod write;
