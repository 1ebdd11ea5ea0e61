//! Search for a cluster beyond the setting `size`.
//!
//! Number 0 founds a cluster when all numbers below its setting are empty. But the setting may be outdated: with a size
//! of 1 and a lost folder, it would found a second cluster beside the members that were added since.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::CLUSTER_SIZE_MAX;
use kv_client::{Client, SystemNames};
use kv_server::server::ServerConfig;
use kv_server::size::SizeConfig;
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;

use crate::exit::Exit;

/// On number 0, asks all numbers beyond the size once. If one has a cluster, changes `config` so that an empty node
/// joins that cluster.
pub(crate) async fn join_if_found(
    runtime: &Runtime,
    size: &SizeConfig,
    config: &mut ServerConfig,
) -> Result<(), Exit> {
    if size.number != 0 {
        return Ok(());
    }
    let failed = |what: String| Exit::Fatal(format!("cannot look for other members: {what}"));
    let socket = UdpSocket::any().map_err(|error| failed(error.to_string()))?;
    let peer = Peer::builder(runtime.clone()).security(config.security.clone()).start(socket);
    let peer = peer.map_err(|error| failed(error.to_string()))?;
    // The node's own resolver would look up the names that do not exist for as long as it runs.
    let client = Client::builder(runtime.clone(), peer.clone()).resolver(Arc::new(SystemNames)).build();
    let has_cluster = async |number: u64| {
        let address = *client.addresses(&size.pattern.address(number)).await.ok()?.first()?;
        client.node(address).status().timeout(PATIENCE).await.ok()?.cluster.map(|_| number)
    };
    let asked = (size.size..CLUSTER_SIZE_MAX).map(|number| runtime.timeout(PATIENCE, has_cluster(number)));
    let highest = join_all(asked).await.into_iter().flatten().flatten().max();
    runtime.spawn("close", async move { peer.close().await });
    if let Some(highest) = highest {
        config.node.members = size.pattern.members(highest + 1);
        config.node.joining = true;
    }
    Ok(())
}

/// Time for the name and the answer of a node, which may be busy. Names that do not exist take none of it.
const PATIENCE: Duration = Duration::from_secs(3);
