//! Readiness check of a cluster: tries a first write, as a client would.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context as _;
use kv_client::api::{CloseRequest, KvClient, KvError, KvNodeClient, OpenRequest};
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::rpc::CallError;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;

/// Time limit for the answer of one node, before the next one is asked.
const ANSWER: Duration = Duration::from_millis(500);
/// Pause between two rounds of requests. It limits the error of the time that is printed for the first write.
const PAUSE: Duration = Duration::from_millis(10);

/// Waits until a write is committed. The write opens a session, which leaves nothing behind once it is
/// closed.
pub(super) async fn first_write(
    runtime: &Runtime,
    addresses: &[SocketAddr],
    security: Security,
) -> anyhow::Result<()> {
    let peer = peer(runtime, security)?;
    let nonce = runtime.random_u128();
    'asking: loop {
        for remote in addresses.iter().map(|address| peer.remote(*address)) {
            let node = KvClient::new(remote.clone());
            // All attempts have the same nonce: they open one session, however many of them are committed.
            match node.open_session(OpenRequest { nonce }).timeout(ANSWER).once().await {
                Ok(opened) => {
                    let close = CloseRequest { cluster: opened.cluster, session: opened.session };
                    // If this request is lost, the session expires.
                    let _ = node.close_session(close).timeout(ANSWER).await;
                    break 'asking;
                }
                // With authentication and without a key, the port is for members only, and tells only its status.
                Err(CallError::Method(KvError::Denied { .. })) => {
                    if KvNodeClient::new(remote)
                        .status()
                        .timeout(ANSWER)
                        .await
                        .is_ok_and(|status| status.ready)
                    {
                        break 'asking;
                    }
                }
                Err(_) => {}
            }
        }
        runtime.sleep(PAUSE).await;
    }
    peer.close().await;
    Ok(())
}

/// Returns a peer for requests to the nodes.
pub(super) fn peer(runtime: &Runtime, security: Security) -> anyhow::Result<Peer> {
    let socket =
        UdpSocket::bind((Ipv4Addr::LOCALHOST, 0).into()).context("no UDP socket to ask the nodes with")?;
    Ok(Peer::builder(runtime.clone()).security(security).start(socket)?)
}
