//! Helpers of the tests in `wire`.

pub(crate) mod grpc;
pub(crate) mod unknown;
pub(crate) mod watches;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    Consistency, Item, KeyRange, MemberChange, PAGE_KEYS_MAX, ReadRequest, Wanted, WriteOp, WriteReply,
};
use kv_http::testing::{Tasks, serve_streams};
use kv_http::{Config, Serving};
use kv_server::server::{LocalServer, Process, Server, ServerConfig};
use kv_server_node::types::RequestContext;
use raft_node::config::Timers;
use raft_node::machine::HistoryLimits;
use rpc_core::runtime::{BoxFuture, Runtime};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::{mpsc, oneshot};

use crate::support::cluster::{ALL, Cluster, address, key, put, simulate};

#[path = "../../http/src/tests/grpc_client.rs"]
pub(crate) mod grpc_client;
#[path = "../../http/src/tests/http_client.rs"]
pub(crate) mod http_client;

/// Format level at which the nodes hold their cluster, and the level that must be in force then.
const LEVELS: [(Option<u8>, u8); 2] = [(None, 11), (Some(10), 10)];
/// Revision at the start of a test.
const START_REVISION: u64 = 10;
/// Node that waits to be added, if a test starts it.
pub(crate) const JOINER: u64 = 9;
pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// Time limit of a test, in virtual time.
const TEST_TIME_MAX: Duration = Duration::from_secs(600);

/// Runs `test` on the port of a single node.
pub(crate) fn on_port<F: Future<Output = ()> + Send + 'static>(
    test: impl Fn(Port) -> F + Send + Sync + 'static,
) {
    on_port_with(|_| {}, test);
}

/// As [`on_port`], with settings of the port.
pub(crate) fn on_port_with<F: Future<Output = ()> + Send + 'static>(
    configure: fn(&mut Config),
    test: impl Fn(Port) -> F + Send + Sync + 'static,
) {
    at_each_level(&[1], configure, Arc::new(move |port| Box::pin(test(port))));
}

/// Runs `test` on the port of node 1, which leads a cluster of three.
pub(crate) fn on_leader_of_three<F: Future<Output = ()> + Send + 'static>(
    test: impl Fn(Port) -> F + Send + Sync + 'static,
) {
    at_each_level(&ALL, |_| {}, Arc::new(move |port| Box::pin(test(port))));
}

/// Body of a test. It is a trait object, so that the simulation is compiled once.
type Test = Arc<dyn Fn(Port) -> BoxFuture<()> + Send + Sync>;

fn at_each_level(nodes: &'static [u64], configure: fn(&mut Config), test: Test) {
    for (hold, level) in LEVELS {
        println!("at format level {level}");
        let test = Arc::clone(&test);
        simulate(1, nodes.len() as u64, configure_node, async move |cluster: Cluster| {
            found(&cluster, nodes, hold).await;
            let has_level = async || (cluster.server(1).node().level() == level).then_some(());
            cluster.eventually("the format level", has_level).await;
            let port = Port::open(cluster.clone(), level, configure);
            port.reach_start_revision().await;

            cluster.clock.timeout(TEST_TIME_MAX, test(port)).await.expect("the test hangs");
            assert_eq!(cluster.server(1).node().level(), level, "after the test");
        });
    }
}

fn configure_node(config: &mut ServerConfig) {
    // Heartbeats take most of the processor time of a test that waits.
    config.node.timers = Timers::for_round_trip(Duration::from_millis(600));
    if config.node.id == JOINER {
        config.node.joining = true;
        config.node.members.push((1, address(1).to_string()));
    }
}

/// Starts the nodes again on empty disks, with a hold of the format level. Returns when node 1 leads.
async fn found(cluster: &Cluster, nodes: &[u64], hold: Option<u8>) {
    for node in nodes {
        cluster.crash(*node);
        cluster.wipe(*node);
    }
    for node in nodes {
        let configure = |config: &mut ServerConfig| {
            config.level_max = hold;
            config.service.http_url = Some(format!("http://node{node}:2379"));
        };
        cluster.start_with(*node, configure).await;
    }
    if cluster.leader(nodes).await != 1 {
        cluster.library().member_change(MemberChange::Lead { id: Some(1) }).await.unwrap();
    }
}

/// Open port of node 1, with connections in memory.
pub(crate) struct Port {
    pub(crate) cluster: Cluster,
    /// Format level of the cluster.
    pub(crate) level: u8,
    /// Runtime of the clients.
    pub(crate) runtime: Runtime,
    pub(crate) node: LocalServer,
    pub(crate) listener: mpsc::UnboundedSender<(DuplexStream, SocketAddr)>,
    pub(crate) serving: Serving,
    pub(crate) stop: oneshot::Sender<()>,
}

impl Port {
    pub(crate) fn open(cluster: Cluster, level: u8, configure: fn(&mut Config)) -> Self {
        let node = LocalServer::new(cluster.runtime(1), Some(Box::new(SimProcess)));
        node.start(&cluster.server(1));
        Self::serve(cluster.runtime(1), node, cluster, level, configure)
    }

    /// Opens the port of `node`, with its tasks in `runtime`.
    pub(crate) fn serve(
        runtime: Runtime,
        node: LocalServer,
        cluster: Cluster,
        level: u8,
        configure: fn(&mut Config),
    ) -> Self {
        let mut config = Config::new((Ipv4Addr::LOCALHOST, 2379).into());
        configure(&mut config);
        let (listener, connections) = mpsc::unbounded_channel();
        let (stop, stopped) = oneshot::channel();
        let shutdown = Box::pin(async { drop(stopped.await) });
        let serving = serve_streams(runtime, config, node.clone(), connections, shutdown).unwrap();
        Self { runtime: cluster.clock.clone(), cluster, level, node, listener, serving, stop }
    }

    pub(crate) async fn reach_start_revision(&self) {
        while self.write(put("-", "")).await < START_REVISION - 1 {}
        assert_eq!(self.write(WriteOp::Delete { key: key("-") }).await, START_REVISION);
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.serving.address()
    }

    pub(crate) async fn connect(&self) -> DuplexStream {
        let (near, far) = duplex(64 << 10);
        self.listener.send((far, (Ipv4Addr::LOCALHOST, 50_000).into())).unwrap();
        near
    }

    /// Writes without HTTP, and returns the revision.
    pub(crate) async fn write(&self, op: WriteOp) -> u64 {
        match self.node.write(RequestContext::internal(), op).await {
            Ok(WriteReply::Committed { revision, .. }) => revision,
            outcome => panic!("{outcome:?}"),
        }
    }

    pub(crate) async fn put(&self, name: &str, value: &str) {
        self.write(put(name, value)).await;
    }

    /// Reads a value without HTTP.
    pub(crate) async fn value(&self, name: &str) -> Option<Bytes> {
        self.cluster.get(1, name).await
    }

    /// Reads the first page of the keys with a prefix, without HTTP.
    pub(crate) async fn items(&self, prefix: &str) -> Vec<Item> {
        let request = ReadRequest {
            keys: KeyRange::of_prefix(key(prefix)),
            at: None,
            limit: PAGE_KEYS_MAX,
            what: Wanted::Keys,
            consistency: Consistency::Linearizable,
        };
        self.node.read(RequestContext::internal(), request).await.unwrap().items
    }

    /// Compacts the revisions before `revision`.
    pub(crate) async fn compact(&self, revision: u64) {
        self.node.compact(RequestContext::internal(), revision).await.unwrap();
    }

    /// Limits the history to `size_max` bytes, and waits until it has lost `revision`.
    pub(crate) async fn forget(&self, revision: u64, size_max: u64) {
        self.cluster.server(1).node().limit_history(HistoryLimits { size_max, ..HistoryLimits::DEFAULT });
        let path = format!("/kv/-?rev={revision}");
        let is_gone = async || (self.plain("GET", &path, "").await.status == 410).then_some(());
        self.cluster.eventually("a shorter history", is_gone).await;
    }

    /// Cuts the node off, and waits until it has noticed that.
    pub(crate) async fn lose_leader(&self) {
        self.cluster.isolate(1);
        let is_lost = async || self.cluster.status(1).await.filter(|status| !status.ready);
        self.cluster.eventually("the loss of the leader", is_lost).await;
    }
}

/// Process of a simulated node. It has one metric, and knows the size of its data.
pub(crate) struct SimProcess;

impl Process for SimProcess {
    fn metrics(&self, _: &Server) -> String {
        "up 1\n".to_owned()
    }

    fn data_size(&self) -> Option<u64> {
        Some(4_096)
    }

    fn data_dir(&self) -> PathBuf {
        unreachable!("snapshots are tested with real processes")
    }

    fn client(&self) -> kv_client::Client {
        unreachable!("flows are tested with real processes")
    }
}
