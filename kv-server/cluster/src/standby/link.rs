//! Clients for sources.

use std::io;
use std::sync::Arc;

use kv_client_protocol::api::{SourceConfig, SourceKind};
use kv_server_node::service::admit::members_only::MEMBER_LABEL;
use parking_lot::Mutex;
use raft_node::resolver::KnownAddresses;
use rpc_core::driver::DatagramSocket;
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;
use rpc_core::security::{KeyRing, RingKeys};

use super::cluster::ClusterSource;
use crate::standby::source::{Pair, Source};

/// What a node needs of its machine to reach other sources than a cluster with its own key.
pub trait Outside: Send + Sync {
    /// Returns a client for etcd, which connects when it is first used.
    ///
    /// # Errors
    /// Fails with a sentence if an endpoint, a certificate or a key is not valid.
    fn etcd(&self, config: &SourceConfig, pair: Pair) -> Result<Arc<dyn Source>, String>;

    /// Opens another socket.
    ///
    /// # Errors
    /// Fails if the system has none.
    fn socket(&self) -> io::Result<Box<dyn DatagramSocket>>;
}

/// Cache of clients. It keeps the last two: one for the source that the cluster follows, and one for a check.
pub(super) struct Links {
    runtime: Runtime,
    peer: Peer,
    addresses: Arc<dyn KnownAddresses>,
    outside: Option<Arc<dyn Outside>>,
    kept: Mutex<Vec<Link>>,
}

/// Client, with what it was made of.
struct Link {
    config: SourceConfig,
    pair: Pair,
    source: Arc<dyn Source>,
}

impl Links {
    pub(super) fn new(
        runtime: Runtime,
        peer: Peer,
        addresses: Arc<dyn KnownAddresses>,
        outside: Option<Arc<dyn Outside>>,
    ) -> Self {
        Self { runtime, peer, addresses, outside, kept: Mutex::default() }
    }

    /// Returns the client for a source.
    ///
    /// # Errors
    /// Fails with a sentence if the configuration is not valid.
    pub(super) fn to(&self, config: &SourceConfig, pair: Pair) -> Result<Arc<dyn Source>, String> {
        let mut kept = self.kept.lock();
        let source = match kept.iter().position(|known| known.config == *config && known.pair == pair) {
            Some(index) => kept.remove(index).source,
            None => self.create(config, pair)?,
        };
        kept.insert(0, Link { config: config.clone(), pair, source: Arc::clone(&source) });
        kept.truncate(2);
        Ok(source)
    }

    /// Closes the connections, and forgets the secrets.
    pub(super) fn close(&self) {
        self.kept.lock().clear();
    }

    fn create(&self, config: &SourceConfig, pair: Pair) -> Result<Arc<dyn Source>, String> {
        if !(1..=ENDPOINTS_MAX).contains(&config.endpoints.len()) {
            return Err(format!("a source has 1 to {ENDPOINTS_MAX} addresses"));
        }
        let outside = || self.outside.as_ref().ok_or("this node can only follow a cluster with its own key");
        let own_peer = match (config.kind, &config.key_file) {
            (SourceKind::Etcd, _) => return outside()?.etcd(config, pair),
            (SourceKind::Cluster, None) => None,
            (SourceKind::Cluster, Some(text)) => Some(self.peer_with_key(text, Arc::clone(outside()?))?),
        };
        let addresses = Arc::clone(&self.addresses);
        Ok(Arc::new(ClusterSource::new(&self.runtime, &self.peer, own_peer, addresses, config, pair)))
    }

    fn peer_with_key(&self, key_file: &str, outside: Arc<dyn Outside>) -> Result<Peer, String> {
        let keys =
            key_file.parse().map_err(|error| format!("the source's key file is not valid: {error}"))?;
        let security = KeyRing::new(RingKeys::Shared(keys)).security().labelled(MEMBER_LABEL);
        let socket = outside.socket().map_err(|error| format!("cannot open a UDP socket: {error}"))?;
        Peer::builder(self.runtime.clone())
            .security(security)
            .free_ports(move || outside.socket())
            .start(socket)
            .map_err(|error| error.to_string())
    }
}

/// Maximum number of addresses of a source.
const ENDPOINTS_MAX: usize = 16;
