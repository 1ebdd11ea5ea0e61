//! Stands for the HTTP port in a program that was built without it.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::anyhow;
use kv_server::server::Server;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;

use crate::config::settings::{ConfigError, Settings};
use crate::exit::Exit;
use crate::text_file::Content;

/// The program has no HTTP port.
pub(crate) const IS_BUILT: bool = false;

/// Configuration that cannot exist.
#[derive(Clone, Debug)]
pub(crate) enum HttpConfig {}

impl HttpConfig {
    pub(crate) fn advertised(&self) -> Vec<String> {
        match *self {}
    }
}

/// Port that cannot exist.
pub(crate) enum HttpPort {}

/// Refuses the settings `http` and `http_metrics`.
pub(crate) fn load(
    settings: &mut Settings,
    _: impl Fn(&str) -> anyhow::Result<PathBuf>,
    _: Content,
) -> Result<Option<HttpConfig>, ConfigError> {
    let refuse = |_: &str| Err(anyhow!("needs a program that was built with the feature `http`"));
    Ok(settings.optional("http", refuse)?.or(settings.optional("http_metrics", refuse)?))
}

impl HttpPort {
    pub(crate) fn open(
        config: HttpConfig,
        _: PathBuf,
        _: SocketAddr,
        _: Security,
        _: Option<u64>,
    ) -> Result<Self, Exit> {
        match config {}
    }

    pub(crate) fn url(&self) -> Option<String> {
        match *self {}
    }

    pub(crate) fn started(&self, _: &Server) {
        match *self {}
    }

    pub(crate) async fn close(self, _: &Runtime) {
        match self {}
    }
}
