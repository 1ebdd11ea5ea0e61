//! Replication between clusters, on both sides. The source is etcd or another cluster of this store.
//!
//! The state is replicated (`kv_server_machine::standby`), so any leader continues where the last one has stopped.
//!
//! Modules, each of which uses only earlier ones:
//! - `source`, `propose`: the interface to either kind of source, and the way into the log
//! - `cluster`, `link`: the client for a cluster of this store and its other end, and the choice of a client
//! - `members`, `vault`: the other members of this cluster, with which it shares the key of the source's secrets
//! - `gauge`, `fence_monitor`, `permit`: what this node knows of the source, and its right to fence it
//! - `replicator`: the `Replicator` of a node, with its state for operators
//! - `difference`, `memory_estimate`, `inspect`: comparison of keys, the memory for a copy, and an operator's checks
//! - `leader`: the copy, the stream of revisions and the switch
//! - `runner`, `orders`: the task that runs these, and an operator's orders
//! - `hook`: the requests that the cluster refuses or delays in its role
//!
//! Both kinds of source are a `Source`: pages of keys, a feed of the records that backups
//! have, and a fence. The source keeps nothing for its standby, and its history is the only queue.
//!
//! Each attempt of a leader claims an epoch, and steps of an earlier one have no effect. So any failure is
//! handled by beginning another attempt. Two things stay outside the state, and members ask each other for
//! them: the key to the source's credentials, and whether a node has watched etcd stop behind its fence.
//!
//! This module does not use HTTP: the binary supplies the client for etcd.

pub(crate) mod cluster;
mod difference;
mod fence_monitor;
mod gauge;
mod hook;
mod inspect;
mod leader;
mod link;
pub(crate) mod members;
mod memory_estimate;
mod orders;
mod permit;
mod propose;
mod replicator;
mod runner;
pub mod source;
mod vault;

pub(crate) use self::inspect::inspect;
pub use self::link::Outside;
pub(crate) use self::orders::order;
pub(crate) use self::replicator::Replicator;
