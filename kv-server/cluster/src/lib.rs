//! Internal to kv-server: a node's life in its cluster, and the features that stand above its requests.
//!
//! Modules, each of which uses only earlier ones:
//! - `plant`: planted bugs
//! - `etcd_snapshot`: the state in snapshot files of etcd
//! - `backup`, `size`, `standby`: the leader's long work: backups, resizing, and following another cluster
//! - `methods`: their entry points
//! - `server`: a node on a given runtime, disk and socket, with its one configuration
//! - `offline`, `data_dir`: the data of a stopped node, and its directory before that is opened
//! - `startup`: its way into a cluster and out of it, with advice for the operator
//!
//! This crate knows neither HTTP, S3 nor a command line, and runs unchanged in the simulation.

pub mod backup;
pub mod data_dir;
mod etcd_snapshot;
mod methods;
pub mod offline;
pub mod plant;
pub mod server;
pub mod size;
pub mod standby;
pub mod startup;
