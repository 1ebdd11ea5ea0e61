//! Tests a replicated service under partitions, packet loss, pauses, crashes and power cuts, in virtual time. A seed
//! determines everything, so each failure can be replayed.
//!
//! ```
//! use jepsen_sim::{Cluster, for_seeds};
//! use raft_node::typed::{Machine, Outcome, Replica, TableError, TableMut};
//!
//! struct Register;
//!
//! impl Machine for Register {
//!     type Command = String;
//!     type Output = ();
//!     type Value = String;
//!
//!     fn apply(&self, table: &mut TableMut<'_, String>, value: String) -> Result<(), TableError> {
//!         table.put("key", &value)
//!     }
//! }
//!
//! for_seeds(0..1, |seed| {
//!     let mut cluster = Cluster::start(seed, 3, |host| Replica::start(Register, host));
//! #   cluster.duration /= 10;
//!     cluster.run(async |node, operation| {
//!         if operation.random(2) == 0 {
//!             let value = operation.number().to_string();
//!             let put = operation.put("key", value.clone());
//!             match node.write(&value).await {
//!                 Outcome::Committed(()) => put.ok(()),
//!                 Outcome::NotCommitted(_) => put.fail(),
//!                 Outcome::Unknown(_) => {}
//!             }
//!         } else {
//!             let get = operation.get("key");
//!             if let Ok(value) = node.read(|table| table.get("key")).await {
//!                 get.ok(value.map(Into::into));
//!             }
//!         }
//!     });
//! });
//! ```
//!
//! The service must take its time, random numbers and tasks from `host.runtime`, and never from tokio or the system.
//!
//! Modules, each of which uses only earlier ones:
//! - `history`, `checker`: operations on registers, and whether they are linearizable
//! - `operation`: one operation of a workload, which records its part of the history
//! - `machines`, `cluster`: machines with their disks and links, and the processes of a service on them
//! - `faults`, `run`: the faults that a seed draws, and a workload under them
//! - `seeds`: the loop over seeds

pub mod checker;
mod cluster;
mod faults;
pub mod history;
mod machines;
mod operation;
mod run;
mod seeds;

pub use self::cluster::Cluster;
pub use self::faults::Fault;
pub use self::machines::Machines;
pub use self::operation::{Operation, Pending};
pub use self::run::Report;
pub use self::seeds::for_seeds;
