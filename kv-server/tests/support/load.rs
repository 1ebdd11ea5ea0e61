//! Helpers of the tests in `load`.

use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use kv_client::api::{Attach, CommitReply, Operation, Transaction};
use kv_server::server::LocalServer;
use kv_server_node::types::RequestContext;
use rpc_core::driver::fault::LinkPolicy;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::support::cluster::Cluster;

/// Delay of the links between the nodes.
pub(crate) const DELAY: Duration = Duration::from_millis(10);

pub(crate) fn delay_links(cluster: &Cluster, delay: Duration) {
    let delay_us = delay.as_micros() as u32;
    let policy = LinkPolicy { delay_min_us: delay_us, delay_max_us: delay_us, ..LinkPolicy::default() };
    cluster.world.set_default_link(policy);
}

/// Grants a lease with one key.
pub(crate) async fn grant(port: &LocalServer, key: &'static str, ttl_ms: u64) -> u64 {
    let put = Operation::put_with(key, "", Attach::New);
    let grant = Transaction { grant_ms: Some(ttl_ms), ..Transaction::default().then(put) };
    match port.commit(RequestContext::internal(), grant.into()).await.unwrap() {
        CommitReply::Committed(performed) => performed.lease.unwrap(),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn timed<T>(cluster: &Cluster, work: impl Future<Output = T>) -> (Duration, T) {
    let begun = cluster.clock.now();
    let result = work.await;
    (cluster.clock.now() - begun, result)
}

/// HTTP port of a node, with the least memory.
pub(crate) struct Port(pub(crate) UnboundedSender<(DuplexStream, SocketAddr)>);

impl Port {
    pub(crate) fn open(cluster: &Cluster, node: u64) -> Self {
        let mut config = kv_http::Config::new((Ipv4Addr::LOCALHOST, 2_379).into());
        config.memory = 0;
        let (sender, connections) = unbounded_channel();
        let node = cluster.port(node);
        kv_http::testing::serve_streams(
            cluster.clock.clone(),
            config,
            node,
            connections,
            Box::pin(pending()),
        )
        .unwrap();
        Self(sender)
    }

    /// Opens a connection from the port `number`, and sends `bytes`.
    pub(crate) async fn send(&self, number: u16, bytes: &[u8]) -> DuplexStream {
        let (mut near, far) = duplex(64 << 10);
        self.0.send((far, (Ipv4Addr::LOCALHOST, number).into())).unwrap();
        near.write_all(bytes).await.unwrap();
        near
    }

    /// Returns the whole answer to a request, with its head.
    pub(crate) async fn ask(&self, line: &str, body: &str) -> String {
        let request = format!("{line} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut answer = String::new();
        self.send(1, request.as_bytes()).await.read_to_string(&mut answer).await.unwrap();
        answer
    }

    pub(crate) async fn memory(&self) -> usize {
        let metrics = self.ask("GET /metrics", "").await;
        metrics.lines().find_map(|line| line.strip_prefix("kv_http_memory_bytes ")).unwrap().parse().unwrap()
    }
}
