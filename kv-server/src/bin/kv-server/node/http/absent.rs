//! Stands for the HTTP port in a program that was built without it.

use std::net::SocketAddr;
use std::path::PathBuf;

use kv_server::server::Server;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;

use crate::config::http::HttpConfig;
use crate::process::exit::Exit;
use crate::process::workers::Workers;

/// Port that cannot exist.
pub(crate) enum HttpPort {}

impl HttpPort {
    pub(crate) fn open(
        _: &Workers,
        config: HttpConfig,
        _: PathBuf,
        _: SocketAddr,
        _: Security,
        _: Option<u64>,
        _: bool,
    ) -> Result<Self, Exit> {
        match config {}
    }

    pub(crate) fn url(&self) -> Option<String> {
        match *self {}
    }

    pub(crate) fn is_guarded(&self) -> bool {
        match *self {}
    }

    pub(crate) fn started(&self, _: &Server) {
        match *self {}
    }

    pub(crate) async fn close(self, _: &Runtime) {
        match self {}
    }
}
