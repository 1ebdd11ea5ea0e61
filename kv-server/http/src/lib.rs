//! HTTP port of a node. It serves etcd's API for tools that know it, as JSON and as gRPC, and plain requests
//! for people with `curl` (docs/reference/http.md).
//!
//! Modules, each of which uses only earlier ones:
//! - `memory`, `metrics`, `tls`, `config`: limits and the budget, counts, certificates, and settings
//! - `conn`: the bytes of one connection
//! - `request`: what all requests share, with the gateway to the node
//! - `monitor`, `plain`, `etcd`: health, metrics and the page; the API for `curl`; etcd's API
//! - `router`, `server`: the choice of a request by its path, and the sockets
//! - `source`, `peers`: no part of the port: the client with which a cluster follows etcd, and TLS between members
//!
//! It calls the methods of `LocalServer`, and knows neither consensus nor storage.

mod config;
mod conn;
mod etcd;
mod memory;
mod metrics;
mod monitor;
pub mod peers;
mod plain;
mod request;
mod router;
mod server;
mod source;
#[cfg(test)]
mod tests;
mod tls;

pub use config::{Access, Address, Config, UnixAddress};
pub use etcd::ETCD_VERSION;
pub use etcd::call::short_id;
pub use kv_x509::{Restrictions, Revoked};
pub use server::{Runtimes, Serving, further_descriptors, serve_node, serve_node_in};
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
