//! One node of the replicated key-value store.
//!
//! The layers, each of which depends only on earlier ones:
//! - replicated state machine: [`machine`]
//! - its state in snapshot files of etcd: `etcd_snapshot`
//! - limit of the memory for its keys: `index_limit`
//! - one write from admission to its outcome: `proposal`
//! - state and work of a node for operators: [`measure`], and requests for auditors: [`audit`]
//! - rules for a cluster whose members follow a size: `size`
//! - upload of backups, and reads from them: `backup`
//! - following another cluster, and being followed: `follow`
//! - requests of clients: `service`
//! - division of a node's memory: [`memory`]
//! - node on a given runtime, disk and socket: [`server`]
//! - data of a stopped node: [`offline`]
//! - its data folder, before that is opened: `folder`
//! - its way into a cluster and out of it, with advice for the operator: `life`
//! - that node for its HTTP port: `port`, whose requests come over a `crossing` between two threads
//!
//! The binary `kv-server` adds configuration, signals and the development cluster.

pub mod audit;
#[doc(hidden)]
pub mod backup;
mod compat;
mod etcd_snapshot;
#[doc(hidden)]
pub mod folder;
#[doc(hidden)]
pub mod follow;
pub mod machine;
pub mod measure;
pub mod memory;
pub mod offline;
#[doc(hidden)]
pub mod plant;
#[doc(hidden)]
pub mod port;
mod replica;
pub mod server;
mod service;
#[doc(hidden)]
pub mod size;
#[doc(hidden)]
pub mod startup;
