//! Helpers of the tests in `follow`.

use kv_client::api::{
    At, Attach, Consistency, FollowOrder, FollowPhase, FollowStatus, Following, Item, KeyRange, KvError,
    KvStandbyClient, LeasesRequest, MemberChange, Operation, ReadRequest, SourceConfig, SourceKind,
    Transaction, Wanted,
};
use kv_client::{Client, Outcome, Reason, Refusal};
use raft_node::machine::HistoryLimits;
use raft_types::{Descent, Tip};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::rpc::CallError;

use crate::support::cluster::{ALL, Cluster, DEADLINE, address, key, on_idle_cluster};

pub(crate) const STANDBY: [u64; 3] = [4, 5, 6];

/// One of the two clusters.
pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(crate) nodes: [u64; 3],
    pub(crate) client: Client,
}

/// Runs `test` with a source and an empty cluster.
pub(crate) fn on_two_sites<F: Future<Output = ()> + Send + 'static>(
    test: impl FnOnce(Site, Site) -> F + Send + 'static,
) {
    on_idle_cluster(1, 3, async |cluster: Cluster| {
        let other = cluster.other_site(&STANDBY).await;
        cluster.leader(&ALL).await;
        other.leader(&STANDBY).await;
        let site = |cluster: Cluster, nodes| Site { client: cluster.library(), cluster, nodes };
        test(site(cluster, ALL), site(other, STANDBY)).await;
    });
}

impl Site {
    pub(crate) async fn service(&self) -> KvStandbyClient {
        self.client.service(address(self.cluster.leader(&self.nodes).await))
    }

    /// Gives an order. Returns the sentence of a refusal.
    pub(crate) async fn order(&self, order: FollowOrder) -> Result<FollowStatus, String> {
        match self.service().await.follow_order(order).timeout(DEADLINE).await {
            Err(CallError::Method(KvError::Denied { reason })) => Err(reason),
            answer => Ok(answer.unwrap()),
        }
    }

    pub(crate) async fn start(&self, source: &Self, replace: bool) -> Result<FollowStatus, String> {
        let endpoints = source.nodes.map(|node| address(node).to_string()).to_vec();
        self.order(FollowOrder::Start {
            source: Box::new(SourceConfig::new(SourceKind::Cluster, endpoints)),
            replace,
        })
        .await
    }

    pub(crate) async fn until(&self, what: &str, condition: impl Fn(&Following) -> bool) -> Following {
        let found = async || {
            let status = self.service().await.follow_status(true).await.ok()?;
            status.following.filter(&condition)
        };
        self.cluster.eventually(what, found).await
    }

    /// Follows a source, and waits until a linearizable read works.
    pub(crate) async fn follow(&self, source: &Self) {
        self.start(source, false).await.unwrap();
        self.state().await;
    }

    pub(crate) async fn switch(&self) -> FollowStatus {
        self.order(FollowOrder::Switch).await.unwrap();
        self.until("ready", |it| it.phase == FollowPhase::Ready).await;
        self.order(FollowOrder::Finish).await.unwrap()
    }

    /// Returns the revision and all keys, linearizably.
    pub(crate) async fn state(&self) -> (u64, Vec<Item>) {
        let read = async || self.client.read_all(KeyRange::of_prefix(""), Wanted::Values).await.ok();
        let (items, at) = self.cluster.eventually("a read", read).await;
        (at.revision, items)
    }

    pub(crate) async fn leases(&self) -> Vec<(u64, u64)> {
        let request = LeasesRequest { from: 0, limit: 1_000, keys: false, consistency: Consistency::Stale };
        self.client.leases(request).await.unwrap().leases.iter().map(|it| (it.lease, it.ttl_ms)).collect()
    }

    pub(crate) async fn commit(&self, operations: impl IntoIterator<Item = Operation>) -> u64 {
        let transaction = operations.into_iter().fold(Transaction::default(), Transaction::then);
        self.client.commit(transaction).await.committed().unwrap().revision
    }

    pub(crate) async fn put(&self, name: &str, value: &str) -> u64 {
        self.commit([Operation::put(key(name), key(value))]).await
    }

    /// Puts a key with a new lease, and returns the lease.
    pub(crate) async fn put_leased(&self, name: &str, ttl_ms: u64) -> u64 {
        let put = Transaction::default().then(Operation::put_with(key(name), "v", Attach::New));
        let performed = self.client.commit(Transaction { grant_ms: Some(ttl_ms), ..put }).await.committed();
        performed.unwrap().lease.unwrap()
    }

    /// Returns why a put is refused.
    pub(crate) async fn refusal(&self) -> KvError {
        match self.client.put("refused", "").await {
            Outcome::NotCommitted(Reason::Refused(Refusal::Node(error))) => error,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn set_cut(&self, other: &Self, cut: bool) {
        for (one, other) in self.nodes.into_iter().flat_map(|one| other.nodes.map(|other| (one, other))) {
            self.cluster.world.set_link(one, other, LinkPolicy { cut, ..LinkPolicy::default() });
            self.cluster.world.set_link(other, one, LinkPolicy { cut, ..LinkPolicy::default() });
        }
    }

    pub(crate) fn crash(&self) {
        for node in self.nodes {
            self.cluster.crash(node);
        }
    }

    pub(crate) async fn restart(&self) {
        for node in self.nodes {
            self.cluster.start(node).await;
        }
    }

    /// Returns the last command in the leader's log.
    pub(crate) async fn tip(&self) -> Tip {
        self.cluster.server(self.cluster.leader(&self.nodes).await).node().lineage().tip().unwrap()
    }

    /// Changes the leader until the lineage cannot tell whether it has passed through `tip`. A follower then has to judge
    /// this source by its keys, as it does with etcd.
    pub(crate) async fn outlive(&self, tip: Tip) {
        let has_forgotten =
            |node: &u64| self.cluster.server(*node).node().lineage().descent_of(tip) == Descent::Unknown;
        for node in self.nodes.into_iter().cycle() {
            if self.nodes.iter().all(has_forgotten) {
                return;
            }
            let lead = async || self.client.member_change(MemberChange::Lead { id: Some(node) }).await.ok();
            self.cluster.eventually("another leader", lead).await;
            // Only a leader with a command adds a branch. This one takes no revision.
            self.cluster.session(node).await;
        }
    }

    /// Makes the history drop all that there is so far.
    pub(crate) async fn compact(&self) {
        for node in self.nodes {
            self.cluster
                .server(node)
                .node()
                .limit_history(HistoryLimits { size_max: u64::MAX, age_ms_max: 3_000 });
        }
        let (revision, _) = self.state().await;
        let is_gone =
            |node: &u64| self.cluster.server(*node).node().look(|rows, _| rows.span().oldest) >= revision;
        self.cluster
            .eventually("a short history", async || self.nodes.iter().all(is_gone).then_some(()))
            .await;
    }
}

pub(crate) fn read_at(revision: u64) -> ReadRequest {
    let at = Some(At { cluster: None, revision });
    ReadRequest {
        keys: KeyRange::of_prefix(""),
        at,
        limit: 100,
        what: Wanted::Values,
        consistency: Consistency::Stale,
    }
}
