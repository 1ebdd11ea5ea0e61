//! One node of the replicated key-value store. Programs use it through the crate `kv-server`.
//!
//! Modules, each of which uses only earlier ones:
//! - `plant`, `memory`, `audit`: planted bugs, the division of a node's memory, and events for auditors
//! - `types`: requests, answers and errors inside the process
//! - `replica`, `measure`: proposals to the local replica, its readiness, and its state for operators
//! - `service`: the requests of clients. Its traits are the API for UDP
//! - `port`: the API for HTTP and gRPC
//! - `etcd_snapshot`: the state in snapshot files of etcd
//! - `backup`, `size`, `follow`: the leader's long work: backups, resizing, and following another cluster
//! - `methods`: their entry points
//! - `server`: a node on a given runtime, disk and socket
//! - `offline`, `folder`: the data of a stopped node, and its folder before that is opened
//! - `startup`: its way into a cluster and out of it, with advice for the operator
//!
//! This crate knows neither HTTP, S3 nor a command line, and runs unchanged in the simulation.

pub mod audit;
#[doc(hidden)]
pub mod backup;
mod etcd_snapshot;
#[doc(hidden)]
pub mod folder;
#[doc(hidden)]
pub mod follow;
pub mod measure;
pub mod memory;
mod methods;
pub mod offline;
#[doc(hidden)]
pub mod plant;
#[doc(hidden)]
pub mod port;
mod replica;
pub mod server;
pub mod service;
#[doc(hidden)]
pub mod size;
#[doc(hidden)]
pub mod startup;
pub mod types;
