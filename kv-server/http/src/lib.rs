//! HTTP port of a node. It serves etcd's API for tools that know it, as JSON and as gRPC, and plain requests
//! for people with `curl` (docs/HTTP.md).
//!
//! The layers, each of which depends only on earlier ones:
//! - calls of the store: `store`, and its users: `users`
//! - what is observed: `load`, `members`, `traffic`, `leader`
//! - the memory budget: `budget`, and the state of a connection: `link`
//! - what all requests share: `gateway`, with `deadline`, `feeds`, `previous`, `settling` and `limits`
//! - bodies of requests and answers: `body`, `json_size`, `reply`, `stall`
//! - requests: `etcd`, `plain`, `health` and `page`. Their translation to the store's types has no I/O
//! - choice of the request by its path: `router`, after the check in `guard`
//! - connections: `server`, with `meter`, `outbox`, `pace`, `tls`, `clients` and `certificates`
//!
//! This crate reaches the store through [`kv_client::Client`], as any other program does. Reads take a
//! shorter way if there is one ([`Config::local_read`]), and so do writes and watches
//! ([`kv_client::LocalNode`]). It knows neither consensus nor storage.

mod body;
mod budget;
mod certificates;
mod clients;
mod config;
mod deadline;
mod etcd;
mod feeds;
mod gateway;
mod guard;
mod health;
mod json_size;
mod leader;
mod limits;
mod link;
mod load;
mod members;
mod meter;
mod outbox;
mod pace;
mod page;
mod plain;
mod previous;
mod reply;
mod router;
mod server;
mod settling;
mod stall;
mod store;
#[cfg(test)]
mod tests;
mod tls;
mod traffic;
mod users;

pub use clients::ClientAuthorities;
pub use config::{Compactions, Config, DataSize, EventClusters, LocalRead, Metrics};
pub use server::{Serving, serve};
pub use tls::{ServedCertificate, Tls, TlsError};
pub use users::Users;
