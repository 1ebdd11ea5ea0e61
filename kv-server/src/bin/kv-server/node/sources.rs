//! Sockets and files with which a node on a real machine reaches the source of its cluster.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kv_client::api::SourceConfig;
use kv_server_cluster::standby::Outside;
use kv_server_cluster::standby::source::{Pair, Source};
use rpc_core::driver::DatagramSocket;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::runtime::Runtime;

/// The machine of this node.
#[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only the client for etcd needs them"))]
pub(crate) struct Machine {
    pub(crate) runtime: Runtime,
    /// Folder for temporary files. The image has no other than the data folder.
    pub(crate) folder: PathBuf,
}

impl Outside for Machine {
    #[cfg(feature = "http")]
    fn etcd(&self, config: &SourceConfig, pair: Pair) -> Result<Arc<dyn Source>, String> {
        kv_http::etcd_source(&self.runtime, config, pair, self.folder.clone())
    }

    #[cfg(not(feature = "http"))]
    fn etcd(&self, _: &SourceConfig, _: Pair) -> Result<Arc<dyn Source>, String> {
        Err("this server was built without the feature `http`, so it cannot follow etcd".to_owned())
    }

    fn socket(&self) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(Box::new(UdpSocket::any()?))
    }
}
