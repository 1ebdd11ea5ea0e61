//! Arguments, output, signals, child processes and exit codes. Nothing here asks a cluster.

pub(super) mod exit;
pub(super) mod input;
pub(super) mod job;
pub(super) mod json;
pub(super) mod lease_id;
pub(super) mod log;
pub(super) mod marks;
pub(super) mod output;
pub(super) mod password;
pub(super) mod pasted;
pub(super) mod platform;
pub(super) mod reader;
pub(super) mod signals;
pub(super) mod staged;
pub(super) mod token_file;
pub(super) mod trace_id;
