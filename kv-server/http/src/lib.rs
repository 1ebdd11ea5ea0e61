//! HTTP port of a node. It serves etcd's API for tools that know it, as JSON and as gRPC, and plain requests
//! for people with `curl` (docs/reference/http.md).
//!
//! The layers, each of which depends only on earlier ones:
//! - what is observed: `load`, `members`, `grpc_counts`, `key_counts`, `traffic`, `leader`
//! - the memory budget: `budget`, and the state of a connection: `link`
//! - what all requests share: `gateway`, with `deadline`, `events`, `settling` and `limits`
//! - bodies of requests and answers: `body`, `gzip`, `json_size`, `reply`, `stall`
//! - requests: `etcd`, `plain`, `health` and `page`. Their translation to the store's types has no I/O
//! - choice of the request by its path: `router`, after the check in `guard`
//! - connections: `server`, with `authority`, `http2`, `meter`, `outbox`, `pace`, `tls`, `clients`, `certificates`
//!   and `facts`
//!
//! The port has one way to its node, `kv_port::Node`, and knows neither consensus nor storage. `deprecated` has the
//! adapter for programs that [`serve`] a port with a client, and the translation of etcd's transactions for clusters
//! below format level 7. Two modules are no part of the port: `source` is the client with which a cluster follows etcd,
//! and `peers` is TLS between members.

mod compat;
mod config;
mod conn;
mod etcd;
mod memory;
mod metrics;
mod monitor;
#[doc(hidden)]
pub mod peers;
mod plain;
mod request;
mod router;
mod server;
mod source;
#[cfg(test)]
mod tests;
mod tls;

#[allow(deprecated, reason = "released programs use these names")]
pub use compat::{Compactions, DataSize, EventClusters, LocalRead, Metrics, Users, serve};
pub use config::{Access, Address, Config, UnixAddress};
#[doc(hidden)]
pub use etcd::ETCD_VERSION;
pub use etcd::call::short_id;
#[doc(hidden)]
pub use kv_x509::{Restrictions, Revoked};
pub use server::{Serving, serve_node};
#[doc(hidden)]
pub use source::etcd_source;
pub use tls::clients::ClientAuthorities;
pub use tls::tls_rules::TlsRules;
pub use tls::{ServedCertificate, Tls, TlsError};

/// Parts for the fault tests. They are not a public API.
#[doc(hidden)]
pub mod testing {
    pub use crate::etcd::message;
    pub use crate::server::{Tasks, serve_streams};

    /// Paths of all methods of etcd's API, without `/v3/`.
    pub const ETCD_PATHS: &[&str] = crate::etcd::Method::JSON_PATHS;
}
