//! Calls between peers.
//!
//! [`rpc`] has a call from its options to its outcome, and a request from its arrival to its answer. [`peer`]
//! connects both with a socket.

// The code that the macro writes names the crate `rpc_core`, whose paths for calls are those of this crate.
extern crate self as rpc_core;

pub mod peer;
pub mod rpc;
