//! Host for any replicated state machine: openraft over [`rpc_core`], with log and state in a journal and sled.
//!
//! Modules, each of which uses only earlier ones:
//! - `plant`, `config`, `outcome`: planted bugs, settings, and outcomes of requests
//! - `observe`: what a node reports
//! - `state`: the interface that users implement ([`machine`]), its [`mvcc`], sessions and [`snapshot`]s
//! - `storage`, `offline`, `probe`: log, identity, and all data of a node; the same for a stopped node, and for tests
//! - `consensus`: rules that this crate adds to those of openraft
//! - `bootstrap`, `startup`: the decision at a start, and its types for the program that runs the node
//! - `network`, `repair`: calls to other nodes, and the repair of damaged data from their copies
//! - `lifecycle`: from an empty folder to a running Raft
//! - `requests`: writes, reads, [`backup`]s, and changes of the members
//! - `service`, `background`: methods for other nodes, and tasks of a running node
//! - `node`: the public type [`Node`], whose commands are bytes
//! - `host`: what a node gets from its machine, real or simulated ([`Host`])
//! - `typed`: a [`typed::Replica`] with your own types, and one call that writes a command. **Begin here.**
//!
//! openraft calls this crate through four adapters, each in the layer that it belongs to:
//!
//! | adapter | file |
//! | --- | --- |
//! | network | `src/network/raft_network.rs` |
//! | log store | `src/storage/log/raft_log_storage.rs` |
//! | state machine | `src/state/mvcc/raft_state_machine.rs` |
//! | runtime | `type-config/src/raft_runtime.rs` |
//!
//! Below the modules are two crates: [`disk`], and the type configuration of openraft with the log format ([`command`]).
//! Nothing here knows keys, command lines or HTTP.

mod background;
mod bootstrap;
pub mod config;
mod consensus;
mod host;
mod lifecycle;
mod network;
mod node;
mod observe;
pub mod offline;
pub mod outcome;
pub mod plant;
pub mod probe;
mod repair;
mod requests;
mod service;
pub mod startup;
mod state;
mod storage;
pub mod typed;

pub use config::NodeConfig;
pub use host::{Blobs, Host};
pub use network::resolver;
pub use node::rescue::Rescue;
pub use node::{Boot, Node};
pub use observe::{measure, spans, status};
pub use observe::{minute, timings};
pub use outcome::{ChangeError, RosterError};
#[doc(inline)]
pub use raft_node_disk as disk;
use raft_node_type_config as types;
#[doc(inline)]
pub use raft_node_type_config::command;
pub use raft_types::{
    FindError, Learner, MemberChange, Profile, Roster, RosterChange, RosterMember, SnapshotProgress,
};
pub use requests::backup;
pub use state::cluster_size::ClusterSize;
pub use state::levels::SERVING_LEVEL;
pub use state::{machine, mvcc, snapshot};
pub use storage::StartError;

/// The examples of the README are tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
