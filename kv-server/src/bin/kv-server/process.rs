//! The process itself: its threads, signals, user, log and exit code. It calls no command.

pub(crate) mod allocator;
pub(crate) mod exit;
mod json_log;
pub(crate) mod notify;
pub(crate) mod output;
pub(crate) mod owner;
pub(crate) mod runtime;
pub(crate) mod signals;
pub(crate) mod temporary;
pub(crate) mod workers;
