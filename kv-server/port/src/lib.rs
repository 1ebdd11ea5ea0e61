//! Interface between a node and its HTTP port: typed requests, answers and errors (docs/ARCHITECTURE.md).
//!
//! This crate is internal to `kv-server` and `kv-http`, and may change in any release. Programs use `kv-client`.

#![doc(hidden)]

pub mod answers;
pub mod txn;
