//! Internal to kv-server: the requests of one node, for keys, leases, watches and users.
//!
//! Modules, each of which uses only earlier ones:
//! - `plant`, `memory`, `audit`: planted bugs, the division of a node's memory, and events for auditors
//! - `types`: requests, answers and errors inside the process
//! - `replica`, `measure`: proposals to the local replica, its readiness, and its state for operators
//! - `service`: the requests of clients. Its traits are the API for UDP
//! - `local`: the same requests for callers in this process, such as the HTTP server
//!
//! This crate knows neither the start of a node, backups nor HTTP. It meets standbys through `service::hook`.

pub mod audit;
pub mod local;
pub mod measure;
pub mod memory;
pub mod plant;
pub mod replica;
pub mod service;
pub mod types;
