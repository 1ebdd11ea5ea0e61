//! Connects to a cluster in one call: binds a socket, reads the key file and waits for a node.
//!
//! Only this module uses the system's clock, tasks and resolver. A simulated program uses
//! [`Client::builder`].

pub(crate) mod environment;
pub(crate) mod key_source;
pub(crate) mod user_key;

use std::future::IntoFuture;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rpc_core::driver::key_file::KeyFileError;
use rpc_core::driver::names::SystemNames;
use rpc_core::driver::system;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::endpoint;
use rpc_core::peer::Peer;
use rpc_core::runtime::BoxFuture;
use rpc_core::security::Security;

use self::environment::SettingsError;
use self::key_source::KeySource;
use crate::client::{Client, TIMEOUT_DEFAULT};
use crate::console::settings_file;
use crate::endpoint::{BadEndpoint, Endpoint};
use crate::outcome::Refusal;

/// Options of [`Client::connect`]; `.await` connects.
#[derive(Clone, Debug)]
#[must_use = "nothing is connected before `.await`"]
pub struct Connect {
    endpoints: Result<Vec<Endpoint>, BadEndpoint>,
    key_file: Option<PathBuf>,
    timeout: Duration,
    settings_error: Option<SettingsError>,
}

/// Maximum number of open requests of a client created with [`Client::connect`], including those of watches.
/// Further ones wait. A node may allow fewer. With [`Client::builder`], set it as `calls_max` of the peer.
pub const CALLS_MAX: u32 = 8_192;

impl Client {
    /// Connects to a cluster through the nodes at `endpoints` (`host:port`); one reachable node is
    /// sufficient. Must be awaited in a tokio runtime with timers and I/O. It reads neither the environment nor a
    /// settings file; [`Client::from_env`] does.
    ///
    /// ```no_run
    /// # async fn connect() -> Result<(), Box<dyn std::error::Error>> {
    /// use kv_client::Client;
    ///
    /// let client = Client::connect(["node1:7301", "node2:7301"])
    ///     .key_file("cluster.key") // without it, packets are not encrypted
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn connect<E: AsRef<str>>(endpoints: impl IntoIterator<Item = E>) -> Connect {
        let endpoints = endpoints.into_iter().map(|endpoint| endpoint.as_ref().trim().parse()).collect();
        Connect { endpoints, key_file: None, timeout: TIMEOUT_DEFAULT, settings_error: None }
    }

    /// As [`Client::connect`], with the settings that the command `kv-client` would use.
    ///
    /// `KV_ENDPOINTS`, `KV_KEY_FILE` and `KV_TIMEOUT` override the settings file. That is the file in `KV_CLIENT_CONFIG`,
    /// or else `~/.config/kv/client.toml` or `/etc/kv/client.toml`. The default endpoints are those of `kv-server dev`.
    pub fn from_env() -> Connect {
        let settings = environment::settings(|name| std::env::var_os(name), settings_file::find_default());
        let settings_error = settings.as_ref().err().cloned();
        let settings = settings.unwrap_or_default();
        Connect {
            endpoints: Ok(settings.endpoints.unwrap_or_default()),
            key_file: settings.key_file,
            timeout: settings.timeout.unwrap_or(TIMEOUT_DEFAULT),
            settings_error,
        }
    }
}

impl Connect {
    /// Encrypts all packets with the key in this file: that of the cluster, or that of a user. The client reads the
    /// file again every second, and so follows a change of the cluster's key.
    pub fn key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.key_file = Some(path.into());
        self
    }

    /// Sets the timeout for connecting, and for each later request. The default is [`TIMEOUT_DEFAULT`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    async fn open(self) -> Result<Client, ConnectError> {
        if let Some(error) = self.settings_error {
            return Err(ConnectError::Settings(error));
        }
        let endpoints = self.endpoints.map_err(ConnectError::Endpoint)?;
        if endpoints.is_empty() {
            return Err(ConnectError::NoEndpoint);
        }
        let keys =
            self.key_file.as_deref().map(KeySource::open).transpose().map_err(ConnectError::KeyFile)?;
        let security = keys.as_ref().map_or_else(Security::insecure, KeySource::security);
        let handle = tokio::runtime::Handle::try_current().map_err(|_| ConnectError::NoRuntime)?;
        let runtime = system::runtime(handle);
        let mut transport = endpoint::Config { calls_max: CALLS_MAX, ..endpoint::Config::default() };
        // It ends before the request does, so that the request's error can name the cause.
        transport.setup_timeout = transport.setup_timeout.min(self.timeout / 2);
        let peer = Peer::builder(runtime.clone())
            .security(security)
            .config(transport)
            .free_ports(UdpSocket::any)
            .start(UdpSocket::any().map_err(ConnectError::Socket)?)
            .map_err(|error| ConnectError::Socket(io::Error::other(error)))?;
        if let Some(keys) = keys {
            keys.follow(&runtime, peer.clone());
        }
        let client = Client::builder(runtime, peer)
            .endpoints(endpoints)
            .resolver(Arc::new(SystemNames))
            .timeout(self.timeout)
            .own_peer()
            .build();
        client.reach().await.map_err(ConnectError::Unreachable)?;
        Ok(client)
    }
}

impl IntoFuture for Connect {
    type Output = Result<Client, ConnectError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.open())
    }
}

/// Reason why [`Client::connect`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The list of endpoints is empty.
    #[error("no endpoints given")]
    NoEndpoint,
    /// An endpoint is not of the form `host:port`.
    #[error("{0}")]
    Endpoint(BadEndpoint),
    /// The key file cannot be used.
    #[error("{0}")]
    KeyFile(KeyFileError),
    /// There is no tokio runtime here.
    #[error("no tokio runtime: call it within `#[tokio::main]`")]
    NoRuntime,
    /// No UDP socket could be opened.
    #[error("no UDP socket: {0}")]
    Socket(io::Error),
    /// No node answered in time.
    #[error("not connected: {0}")]
    Unreachable(Refusal),
    /// A variable or the settings file of [`Client::from_env`] cannot be used.
    #[error("{0}")]
    Settings(SettingsError),
}
