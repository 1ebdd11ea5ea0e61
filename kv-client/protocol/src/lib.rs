//! Protocol between clients and nodes. Programs use it as `kv_client::api`.
//!
//! Modules, each of which uses only earlier ones:
//! - `endpoint`, `into_bytes`: addresses of nodes, and keys as arguments
//! - `api`: the services and their messages
//!
//! This crate sends nothing.

pub mod api;
pub mod endpoint;
pub mod into_bytes;
