//! Any running cluster that allows faults, wherever its nodes are. They disturb their own links, as for `kv-client fault`, so
//! this needs no rights on their machines.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use kv_client::api::{FaultsRequest, KvNodeClient, MemberFault, MemberFaultsRequest, Status};
use kv_client::shell::{ALLOW_FAULTS, no_store};
use kv_client::{Client, Endpoint, SystemNames};
use parking_lot::Mutex;
use rpc_core::driver::fault::{Direction, FaultHits, LinkPolicy};
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::rpc::{CallError, Code};
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;

use super::{Cluster, ClusterError, Hits, LinkState};
use crate::plan::Fault;

/// Time for a cluster that has just been started to become ready.
const START_PATIENCE: Duration = Duration::from_secs(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Time after which a fault ends by itself, so that it does not outlive a run that is killed. Planned ones end much sooner.
const FAULT_LIFETIME_MS: u64 = 20_000;

/// Cluster that this program has not started. Clones are handles to the same one.
#[derive(Clone)]
pub struct RemoteCluster {
    inner: Arc<Inner>,
}

struct Inner {
    runtime: Runtime,
    security: Security,
    admin: Peer,
    /// By the number that a plan uses: from 1, in the order of the ids.
    nodes: BTreeMap<u64, Node>,
    links: Mutex<LinkState>,
    /// Last known hits of each node. A node that does not answer keeps its count.
    hits: Mutex<BTreeMap<u64, FaultHits>>,
}

#[derive(Clone, Copy)]
struct Node {
    id: u64,
    address: SocketAddr,
}

impl RemoteCluster {
    /// Finds all members of the cluster at `endpoints`. It changes nothing.
    ///
    /// # Errors
    /// Fails with a sentence unless every member answers, is ready, votes, allows faults and has none.
    pub async fn find(
        runtime: Runtime,
        endpoints: Vec<Endpoint>,
        security: Security,
    ) -> Result<Self, ClusterError> {
        let admin = peer(&runtime, &security)?;
        let client = Client::builder(runtime.clone(), admin.clone());
        let client = client.endpoints(endpoints).resolver(Arc::new(SystemNames)).build();
        let deadline = runtime.now() + START_PATIENCE;
        let nodes = loop {
            match survey(&client, &runtime).await {
                Ok(nodes) => break (1..).zip(nodes).collect(),
                Err(Obstacle::Passing(_)) if runtime.now() < deadline => runtime.sleep(RETRY_PAUSE).await,
                Err(Obstacle::Passing(why) | Obstacle::Lasting(why)) => return Err(ClusterError(why)),
            }
        };
        let inner =
            Inner { runtime, security, admin, nodes, links: Mutex::default(), hits: Mutex::default() };
        let cluster = Self { inner: Arc::new(inner) };

        // The run ends all faults, so none may be somebody else's.
        for node in cluster.inner.nodes.values() {
            if !cluster.change(*node, MemberFaultsRequest::default()).await?.is_empty() {
                let why = format!(
                    "node {} has faults already: wait for their end, or run `kv-client fault heal`",
                    node.id
                );
                return Err(ClusterError(why));
            }
        }
        Ok(cluster)
    }

    /// Returns the id of each node whose number in plans and reports is another one.
    pub fn renumbered(&self) -> Vec<(u64, u64)> {
        let ids = self.inner.nodes.iter().map(|(number, node)| (*number, node.id));
        ids.filter(|(number, id)| number != id).collect()
    }

    /// Sends a request about its faults to a node, and returns those that it has afterwards.
    async fn change(
        &self,
        node: Node,
        request: MemberFaultsRequest,
    ) -> Result<Vec<MemberFault>, ClusterError> {
        let service = KvNodeClient::new(self.inner.admin.remote(node.address));
        let answer = service.member_faults(request).timeout(CALL_TIMEOUT).await;
        let failed = |error| ClusterError(format!("cannot use the faults of node {}: {error}", node.id));
        Ok(answer.map_err(failed)?.faults)
    }

    /// Gives every node the faults that its links have now. One that does not answer does not keep the others from it.
    async fn set_links(&self) -> Result<(), ClusterError> {
        let changes = self.inner.nodes.iter().map(|(number, node)| {
            self.change(*node, MemberFaultsRequest { heal: true, set: self.faults_at(*number) })
        });
        join_all(changes).await.into_iter().try_for_each(|changed| changed.map(drop))
    }

    /// Returns the faults of the links from a node. Its receivers need none.
    fn faults_at(&self, from: u64) -> Vec<MemberFault> {
        let links = self.inner.links.lock();
        let others = self.inner.nodes.iter().filter(|(to, _)| **to != from);
        let faults = others.filter_map(|(to, node)| {
            Some(MemberFault {
                node: node.id,
                direction: Direction::Outgoing,
                policy: without_jitter(links.of(from, *to)?),
                left_ms: Some(FAULT_LIFETIME_MS),
                at_next_write: false,
            })
        });
        faults.collect()
    }
}

/// A node delays all datagrams alike, by the longest delay. That of a healthy link stands for the simulated network.
fn without_jitter(policy: LinkPolicy) -> LinkPolicy {
    let is_slow = policy.delay_max_us > crate::plan::HEALTHY.delay_max_us;
    let delay_us = if is_slow { policy.delay_max_us } else { 0 };
    LinkPolicy { delay_min_us: delay_us, delay_max_us: delay_us, ..policy }
}

/// Reason why a cluster cannot be tested.
enum Obstacle {
    /// It may still be starting.
    Passing(String),
    Lasting(String),
}

/// Returns the members in the order of their ids. Those that are no endpoint are asked at their own addresses.
async fn survey(client: &Client, runtime: &Runtime) -> Result<Vec<Node>, Obstacle> {
    let names: Vec<&str> = client.endpoints().iter().map(Endpoint::as_str).collect();
    let answers = try_join_all(names.iter().map(|name| ask(client, runtime, name))).await?;
    let answers: Vec<(SocketAddr, Status)> = answers.into_iter().flatten().collect();
    let Some((_, newest)) = answers.iter().max_by_key(|(_, status)| (status.ready, status.term)) else {
        let why = format!(
            "no node answered (tried {}). Are they running? If they use a key, pass --key-file",
            names.join(",")
        );
        return Err(Obstacle::Passing(why));
    };
    // This is known before the cluster is ready.
    answers.iter().try_for_each(|(_, status)| check_faults(status))?;
    check_ready(newest)?;

    let members = newest.members.iter().map(async |member| {
        let id = member.id;
        let is_member = |(_, status): &(SocketAddr, Status)| status.incarnation == member.incarnation;
        let answer = match answers.iter().find(|answer| is_member(answer)) {
            Some(answer) => Some(answer.clone()),
            None => ask(client, runtime, &member.address).await?.filter(is_member),
        };
        let Some((address, status)) = answer else {
            let why = format!(
                "node {id} ({}) does not answer: start it, or add its address to --endpoints",
                member.address
            );
            return Err(Obstacle::Passing(why));
        };
        check_faults(&status)?;
        check_ready(&status)?;
        if !member.voter {
            return Err(Obstacle::Passing(format!("node {id} has no vote: promote or remove it")));
        }
        Ok(Node { id, address })
    });
    let mut nodes = try_join_all(members).await?;
    nodes.sort_unstable_by_key(|node| node.id);
    Ok(nodes)
}

fn check_faults(status: &Status) -> Result<(), Obstacle> {
    if status.faults_enabled {
        Ok(())
    } else {
        Err(Obstacle::Lasting(format!("node {} {ALLOW_FAULTS}", status.id)))
    }
}

fn check_ready(status: &Status) -> Result<(), Obstacle> {
    let why = || format!("node {} is not ready: `kv-client status` says why", status.id);
    if status.ready { Ok(()) } else { Err(Obstacle::Passing(why())) }
}

/// Returns the address and the status of the node at `name`, if it answers.
async fn ask(
    client: &Client,
    runtime: &Runtime,
    name: &str,
) -> Result<Option<(SocketAddr, Status)>, Obstacle> {
    let Ok(Ok(addresses)) = runtime.timeout(CALL_TIMEOUT, client.addresses(name)).await else {
        return Ok(None);
    };
    for address in addresses {
        match client.node(address).status().timeout(CALL_TIMEOUT).await {
            Ok(status) => return Ok(Some((address, status))),
            Err(CallError::Rpc(error)) if error.code == Code::MethodNotFound => {
                return Err(Obstacle::Lasting(no_store(name)));
            }
            Err(_) => {}
        }
    }
    Ok(None)
}

fn peer(runtime: &Runtime, security: &Security) -> Result<Peer, ClusterError> {
    let socket = UdpSocket::any().map_err(|error| ClusterError(format!("no UDP socket: {error}")))?;
    let peer = Peer::builder(runtime.clone()).security(security.clone()).free_ports(UdpSocket::any);
    peer.start(socket).map_err(|error| ClusterError(error.to_string()))
}

impl Cluster for RemoteCluster {
    fn nodes(&self) -> Vec<u64> {
        self.inner.nodes.keys().copied().collect()
    }

    fn address(&self, node: u64) -> SocketAddr {
        self.inner.nodes[&node].address
    }

    fn clock(&self) -> Runtime {
        self.inner.runtime.clone()
    }

    fn client(&self, _client: u64) -> Result<(Runtime, Peer), ClusterError> {
        Ok((self.clock(), peer(&self.inner.runtime, &self.inner.security)?))
    }

    fn is_shared(&self) -> bool {
        true
    }

    async fn apply(&self, fault: &Fault, leader: Option<u64>) -> Result<(), ClusterError> {
        if !self.inner.links.lock().apply(fault, &self.nodes(), leader) {
            return Err(ClusterError(format!("a running cluster has no fault for `{fault}`")));
        }
        self.set_links().await
    }

    async fn heal(&self) -> Result<(), ClusterError> {
        self.apply(&Fault::HealLinks, None).await
    }

    async fn release(&self) -> Result<(), ClusterError> {
        self.heal().await
    }

    async fn hits(&self) -> Hits {
        let Inner { admin, nodes, hits, .. } = &*self.inner;
        let counts = nodes.iter().map(async |(number, node)| {
            let call = KvNodeClient::new(admin.remote(node.address)).faults(FaultsRequest::default());
            if let Ok(reply) = call.timeout(CALL_TIMEOUT).await {
                hits.lock().insert(*number, reply.hits);
            }
        });
        join_all(counts).await;
        let mut links = FaultHits::default();
        hits.lock().values().for_each(|of_node| links += *of_node);
        Hits { links, others: BTreeMap::new() }
    }

    /// A node that ends shows only in that it does not serve again.
    async fn failures(&self) -> Vec<String> {
        Vec::new()
    }
}
