//! Port for a program that has a client of its node.

use std::io;
use std::sync::Arc;

use kv_client::{Client, Endpoint};
use rpc_core::driver::system;

use super::adapter::Adapter;
use super::long_polls::WATCHES_MAX;
use crate::config::Config;
use crate::memory::limits::Limits;
use crate::server::{Serving, limits_of, open};

/// Opens the HTTP port, and serves it until `shutdown` completes. Must be called in a tokio runtime with
/// timers and I/O, on which all of its work runs.
///
/// The first endpoint of `client` must be the address of the node to which the port belongs. The client must
/// allow [`kv_client::CALLS_MAX`] open calls, because each watch has one.
///
/// # Errors
/// Fails if the port cannot be opened, or if the configuration is not valid. The error is one sentence.
#[deprecated(note = "the port is a part of the node: run `kv-server` with `--http`")]
pub fn serve(
    config: Config,
    client: Client,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Serving> {
    let node = adapt(&config, client)?;
    let limits = Limits { watches: WATCHES_MAX, ..limits_of(&config) };
    open(config, limits, node, Box::pin(shutdown))
}

/// It is not generic, so that the adapter is compiled with this crate, and not again with each program.
#[inline(never)]
fn adapt(config: &Config, client: Client) -> io::Result<Arc<dyn kv_port::Node>> {
    if client.endpoints().first().and_then(Endpoint::literal).is_none() {
        let problem = "the first endpoint of the HTTP port's client must be the IP address of its node";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
    }
    let tokio = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
    Ok(Arc::new(Adapter::new(client, config.clone(), system::runtime(tokio))))
}
