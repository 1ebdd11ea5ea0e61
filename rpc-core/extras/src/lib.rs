//! Parts of `rpc-core` that are built on calls, and are optional.

// The code that the macro writes names the crate `rpc_core`, whose paths for calls are those of this crate.
#[cfg(feature = "gossip")]
extern crate rpc_core_calls as rpc_core;

#[cfg(feature = "blocking")]
pub mod blocking;
#[cfg(feature = "gossip")]
pub mod crdt;
#[cfg(feature = "gather")]
pub mod gather;
#[cfg(feature = "gossip")]
pub mod gossip;
pub mod key_file;
pub mod parser_error;
mod platform;
pub mod shell;
pub mod text_file;
