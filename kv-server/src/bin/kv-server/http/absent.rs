//! Stands for the HTTP port in a program that was built without it.

use std::net::SocketAddr;
use std::path::PathBuf;

use kv_server::server::Server;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;

use crate::config::settings::ConfigError;
use crate::config::typed::NodeSettings;
use crate::exit::Exit;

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
pub(crate) fn validate(settings: &NodeSettings) -> Result<Option<HttpConfig>, ConfigError> {
    match [&settings.http, &settings.http_metrics].into_iter().find(|setting| setting.is_set()) {
        Some(setting) => Err(setting.error("needs a program that was built with the feature `http`")),
        None => Ok(None),
    }
}

impl HttpPort {
    pub(crate) fn open(
        _: Runtime,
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
