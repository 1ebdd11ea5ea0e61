//! Stands for the TCP side of the peer port in a program that was built without etcd's flags.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_server::server::Server;
use rpc_core::driver::names::Resolver;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;

use crate::process::exit::Exit;

/// Port that cannot exist.
#[derive(Clone)]
pub(crate) enum PeerPort {}

pub(crate) type PeerSettings = PeerPort;
pub(crate) type Peers = PeerPort;

impl PeerPort {
    pub(crate) fn open(_: Runtime, settings: Self, _: &mut Security) -> Result<Self, Exit> {
        match settings {}
    }

    pub(crate) fn peers(&self) -> Self {
        match *self {}
    }

    pub(crate) fn answer(&mut self) {
        match *self {}
    }

    pub(crate) fn started(self, _: &Server) {
        match self {}
    }

    pub(crate) fn listen_time(&self) -> Duration {
        match *self {}
    }

    pub(crate) fn names(&self) -> Arc<dyn Resolver> {
        match *self {}
    }

    pub(crate) async fn answers(&self, _: SocketAddr) -> bool {
        match *self {}
    }

    pub(crate) fn distrust(&self, _: SocketAddr) -> Option<String> {
        match *self {}
    }
}
