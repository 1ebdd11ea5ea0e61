//! Shared parts of `kv-client` and `kv-server`: times and sizes as people write them, safe output, and the verdict on
//! a cluster. It sends no request, and is no public API.

pub mod calendar;
pub mod json;
pub mod load;
#[cfg(feature = "cli")]
pub mod log_fields;
pub mod memory;
#[cfg(unix)]
pub mod ownership;
pub mod period;
mod platform;
#[cfg(feature = "cli")]
pub mod point;
pub mod settings_file;
pub mod shell;
pub mod size;
pub mod survey;
pub mod terminal;

pub use rpc_core::driver::parser_error;
