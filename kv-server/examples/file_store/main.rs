//! Five peers of a file store (`store.rs`), in one process. A file survives the peer that has taken it.
//!
//! ```text
//! cargo run -p kv-server --example file_store
//! ```

mod store;

use std::net::UdpSocket;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use raft_node::Host;
use rpc_core::security::Security;

use self::store::FileStore;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let members = on_free_ports(5)?;
    let mut hosts: Vec<Host> = Vec::new();
    for (id, address) in &members {
        hosts.push(Host::open(
            *id,
            address,
            &members,
            directory.path().join(id.to_string()),
            Security::insecure(),
        )?);
    }
    let peers = try_join_all(hosts.into_iter().map(FileStore::start)).await?;

    let file: Bytes = (0..1_000_000_u32).map(|number| number as u8).collect();
    let mut discovery = peers[0].gossip.watch();
    while peers[0].gossip.known().len() < peers.len() {
        discovery.changed().await;
    }
    ensure!(peers[0].put("report", file.clone()).await?, "the file was not stored");
    peers[0].tags.update(|tags, actor| tags.insert(actor, "urgent".to_owned())).await?;
    peers[4].tags.wait_for(|tags| tags.iter().len() > 0).await;

    peers[0].server.shutdown(Duration::from_secs(1)).await.map_err(anyhow::Error::msg)?;
    ensure!(peers[4].get("report").await? == Some(file), "the file has changed");
    println!(
        "peer 1 has stopped, and peer 5 has its file, and the tags {:?}",
        Vec::from_iter(peers[4].tags.get().iter())
    );
    Ok(())
}

fn on_free_ports(count: u64) -> Result<Vec<(u64, String)>> {
    let sockets: Vec<UdpSocket> =
        (0..count).map(|_| UdpSocket::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    (1..).zip(&sockets).map(|(id, socket)| Ok((id, socket.local_addr()?.to_string()))).collect()
}
