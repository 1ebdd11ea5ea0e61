//! Configuration of the HTTP port.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::memory::limits::{MEMORY_DEFAULT, REQUEST_SIZE_DEFAULT, TXN_OPS_DEFAULT};
use crate::tls::Tls;
use crate::tls::clients::ClientAuthorities;
use crate::tls::tls_rules::TlsRules;

/// Configuration of the HTTP port. [`Config::new`] sets everything but the address to its default.
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// Address to listen on. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// Addresses to listen on instead of `listen`, if there are any. Default: none.
    pub addresses: Vec<Address>,
    /// Unix sockets to listen on. With any, `listen` has no effect. Default: none.
    pub unix_addresses: Vec<UnixAddress>,
    /// While authentication is on, the members and the status need a user, and the list of leases needs the right to read
    /// their keys, as since etcd 3.6.9. Default: true.
    pub strict_auth: bool,
    /// The member list has only loopback URLs for clients that have dialled a loopback address, and only the other URLs
    /// for other clients. Default: false.
    pub split_horizon: bool,
    /// Secret that requests must carry in the header `Authorization`. Default: none. Without
    /// `client_authorities`, every request is allowed then.
    pub token: Option<String>,
    /// Names of this port in the header `Host`, if there is no token. IP addresses, `localhost` and names
    /// without a dot are always allowed. This keeps web pages out whose name resolves to this machine.
    /// `*` allows all names.
    pub hosts: Vec<String>,
    /// Certificate and key. Default: none, and the traffic is not encrypted.
    pub tls: Option<Tls>,
    /// Restrictions of TLS. Default: none.
    pub tls_rules: TlsRules,
    /// Authorities that sign the certificates of clients. Requests need a certificate or the token then.
    /// Needs `tls`. Default: none, and clients are not asked for a certificate.
    pub client_authorities: Option<Arc<ClientAuthorities>>,
    /// Maximum number of connections. Requests on further ones are refused. Default: 512.
    pub connections: usize,
    /// Memory in bytes for connections, requests and their bodies. Less than 128 MiB count as that. Default:
    /// 768 MiB.
    pub memory: usize,
    /// Gets the number of bytes that the port holds, and returns the number that the node can spare. Default: none, and the
    /// port has all of `memory`.
    pub settle_memory: Option<Arc<dyn Fn(usize) -> usize + Send + Sync>>,
    /// Maximum length of each list in a transaction of etcd's API, as etcd's setting of this name. More than
    /// [`Config::MAX_TXN_OPS_MAX`] count as that. Default: 128.
    pub max_txn_ops: usize,
    /// Maximum size in bytes of a request of etcd's API, in protocol buffers. More than
    /// [`Config::MAX_REQUEST_BYTES_MAX`] count as that. Default: 1.5 MiB.
    pub max_request_bytes: usize,
    /// URL under which clients reach this port, such as `http://node1:2379`. The list of members has it.
    /// Default: the address of the port.
    pub url: Option<String>,
    /// Time between two notices of progress for a quiet watch that asks for them. Default: 5 s.
    pub progress_interval: Duration,
}

/// One of the addresses of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address {
    /// Address of the socket. Port 0 selects a free port.
    pub socket: SocketAddr,
    /// Requests that it serves, and their protection.
    pub access: Access,
}

/// Unix socket of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnixAddress {
    /// Path of the socket.
    pub path: PathBuf,
    /// Requests that it serves, and their protection.
    pub access: Access,
}

/// Requests that an [`Address`] serves, and their protection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// All requests, without TLS and therefore without certificates of clients. The token and users apply.
    Plain,
    /// All requests, with TLS.
    Tls,
    /// Only metrics, health and the version, without TLS and without credentials.
    Monitoring,
    /// As `Monitoring`, with TLS. Clients need a certificate if the port asks for one.
    MonitoringTls,
}

impl Access {
    /// Returns whether connections have TLS.
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Tls | Self::MonitoringTls)
    }

    /// Returns whether only metrics, health and the version are served.
    pub fn is_monitoring(self) -> bool {
        matches!(self, Self::Monitoring | Self::MonitoringTls)
    }
}

impl Config {
    /// Greatest value of `max_txn_ops`. The three lists of such a transaction fit into one log entry.
    pub const MAX_TXN_OPS_MAX: usize = 10_000;
    /// Greatest value of `max_request_bytes`. Such a request fits into one log entry.
    pub const MAX_REQUEST_BYTES_MAX: usize = 10 << 20;

    /// Creates a configuration without a token and without encryption.
    pub fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            addresses: Vec::new(),
            unix_addresses: Vec::new(),
            strict_auth: true,
            split_horizon: false,
            token: None,
            hosts: Vec::new(),
            tls: None,
            tls_rules: TlsRules::default(),
            client_authorities: None,
            connections: 512,
            memory: MEMORY_DEFAULT,
            settle_memory: None,
            max_txn_ops: TXN_OPS_DEFAULT,
            max_request_bytes: REQUEST_SIZE_DEFAULT,
            url: None,
            progress_interval: Duration::from_secs(5),
        }
    }

    /// Returns all TCP addresses to listen on. There is at least one, or a Unix socket.
    pub(crate) fn all_addresses(&self) -> Vec<Address> {
        if !self.addresses.is_empty() || !self.unix_addresses.is_empty() {
            return self.addresses.clone();
        }
        let access = if self.tls.is_some() { Access::Tls } else { Access::Plain };
        vec![Address { socket: self.listen, access }]
    }
}

/// Shows no secrets.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("listen", &self.listen)
            .field("addresses", &self.addresses)
            .field("token", &self.token.is_some())
            .field("hosts", &self.hosts)
            .field("tls", &self.tls.is_some())
            .field("client_authorities", &self.client_authorities.is_some())
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}
