//! Two sites of three nodes in a simulated world: one follows the other, and takes over.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv_backup::{Archive, Catalogue, Keep, Keys, Memory, Series, Until, prove};
use kv_client::api::{
    Age, At, Attach, AuthChange, AuthQuestion, Consistency, FollowOrder, FollowPhase, FollowStatus,
    Following, InspectRequest, Item, KeyRange, KvError, KvFollowClient, KvPastClient, LeasesRequest,
    Operation, PastReply, PastRequest, Point, ReadRequest, RenewRequest, SourceConfig, SourceKind, Standby,
    Transaction, VALUE_SIZE_MAX, Wanted,
};
use kv_client::{Client, Outcome, Reason, Refusal};
use kv_port::txn::{Delete, Op, Put, Txn};
use kv_port::{Node, RequestContext};
use kv_server::audit::{AuditLog, Effect, Event, KeyChange};
use kv_server::backup::Schedule;
use raft_node::machine::HistoryLimits;
use raft_node::offline::REVISION_STEP;
use raft_node::status::Role;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::rpc::CallError;
use rpc_core::runtime::BoxFuture;
use rpc_core::security::{KeySet, Security, SharedKey};

use crate::cluster::{ALL, Cluster, DEADLINE, address, key, on_idle_cluster};

const STANDBY: [u64; 3] = [4, 5, 6];

/// One of the two clusters.
struct Site {
    cluster: Cluster,
    nodes: [u64; 3],
    client: Client,
}

/// Runs `test` with a source and an empty cluster.
fn on_two_sites<F: Future<Output = ()> + Send + 'static>(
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
    async fn service(&self) -> KvFollowClient {
        self.client.service(address(self.cluster.leader(&self.nodes).await))
    }

    /// Gives an order. Returns the sentence of a refusal.
    async fn order(&self, order: FollowOrder) -> Result<FollowStatus, String> {
        match self.service().await.follow_order(order).timeout(DEADLINE).await {
            Err(CallError::Method(KvError::Denied { reason })) => Err(reason),
            answer => Ok(answer.unwrap()),
        }
    }

    async fn start(&self, source: &Self, replace: bool) -> Result<FollowStatus, String> {
        let endpoints = source.nodes.map(|node| address(node).to_string()).to_vec();
        self.order(FollowOrder::Start {
            source: Box::new(SourceConfig::new(SourceKind::Cluster, endpoints)),
            replace,
        })
        .await
    }

    async fn until(&self, what: &str, condition: impl Fn(&Following) -> bool) -> Following {
        let found = async || {
            let status = self.service().await.follow_status(true).await.ok()?;
            status.following.filter(&condition)
        };
        self.cluster.eventually(what, found).await
    }

    /// Follows a source, and waits until a linearizable read works.
    async fn follow(&self, source: &Self) {
        self.start(source, false).await.unwrap();
        self.state().await;
    }

    async fn switch(&self) -> FollowStatus {
        self.order(FollowOrder::Switch).await.unwrap();
        self.until("ready", |it| it.phase == FollowPhase::Ready).await;
        self.order(FollowOrder::Finish).await.unwrap()
    }

    /// Returns the revision and all keys, linearizably.
    async fn state(&self) -> (u64, Vec<Item>) {
        let read = async || self.client.read_all(KeyRange::of_prefix(""), Wanted::Values).await.ok();
        let (items, at) = self.cluster.eventually("a read", read).await;
        (at.revision, items)
    }

    async fn leases(&self) -> Vec<(u64, u64)> {
        let request = LeasesRequest { from: 0, limit: 1_000, keys: false, consistency: Consistency::Stale };
        self.client.leases(request).await.unwrap().leases.iter().map(|it| (it.lease, it.ttl_ms)).collect()
    }

    async fn commit(&self, operations: impl IntoIterator<Item = Operation>) -> u64 {
        let transaction = operations.into_iter().fold(Transaction::default(), Transaction::then);
        self.client.commit(transaction).await.committed().unwrap().revision
    }

    async fn put(&self, name: &str, value: &str) -> u64 {
        self.commit([Operation::put(key(name), key(value))]).await
    }

    /// Puts a key with a new lease, and returns the lease.
    async fn put_leased(&self, name: &str, ttl_ms: u64) -> u64 {
        let put = Transaction::default().then(Operation::put_with(key(name), "v", Attach::New));
        let performed = self.client.commit(Transaction { grant_ms: Some(ttl_ms), ..put }).await.committed();
        performed.unwrap().lease.unwrap()
    }

    /// Returns why a put is refused.
    async fn refusal(&self) -> KvError {
        match self.client.put("refused", "").await {
            Outcome::NotCommitted(Reason::Refused(Refusal::Node(error))) => error,
            other => panic!("{other:?}"),
        }
    }

    fn set_cut(&self, other: &Self, cut: bool) {
        for (one, other) in self.nodes.into_iter().flat_map(|one| other.nodes.map(|other| (one, other))) {
            self.cluster.world.set_link(one, other, LinkPolicy { cut, ..LinkPolicy::default() });
            self.cluster.world.set_link(other, one, LinkPolicy { cut, ..LinkPolicy::default() });
        }
    }

    fn crash(&self) {
        for node in self.nodes {
            self.cluster.crash(node);
        }
    }

    async fn restart(&self) {
        self.restart_holding(None).await;
    }

    async fn restart_holding(&self, level_max: Option<u8>) {
        for node in self.nodes {
            self.cluster.start_holding(node, level_max).await;
        }
    }

    /// Makes it a new cluster of format level 7, which has no lineage, as etcd has none.
    async fn found_without_lineage(&self) {
        self.crash();
        for node in self.nodes {
            self.cluster.wipe(node);
        }
        self.restart_holding(Some(7)).await;
        let is_founded = async || (self.cluster.server(self.nodes[0]).node().level() == 7).then_some(());
        self.cluster.eventually("format level 7", is_founded).await;
    }

    /// Makes the history drop all that there is so far.
    async fn compact(&self) {
        for node in self.nodes {
            self.cluster.server(node).limit_history(HistoryLimits { size_max: u64::MAX, age_ms_max: 3_000 });
        }
        let (revision, _) = self.state().await;
        let is_gone =
            |node: &u64| self.cluster.server(*node).node().look(|rows, _| rows.span().oldest) >= revision;
        self.cluster
            .eventually("a short history", async || self.nodes.iter().all(is_gone).then_some(()))
            .await;
    }
}

/// Audit log in memory.
#[derive(Default)]
struct Audited(Mutex<Vec<Event>>);

impl AuditLog for Audited {
    fn write(&self, event: Event) -> BoxFuture<()> {
        self.0.lock().unwrap().push(event);
        Box::pin(async {})
    }
}

fn read_at(revision: u64) -> ReadRequest {
    let at = Some(At { cluster: None, revision });
    ReadRequest {
        keys: KeyRange::of_prefix(""),
        at,
        limit: 100,
        what: Wanted::Values,
        consistency: Consistency::Stale,
    }
}

#[test]
fn a_follower_has_each_revision_of_its_source_and_takes_no_writes() {
    on_two_sites(async |source, standby| {
        let first = source.put("a", "1").await;
        source.put("a", "2").await;
        let lease = source.put_leased("leased", 2_000).await;
        let _kept = source.client.keep(lease).await.unwrap();
        standby.follow(&source).await;
        source.commit([Operation::delete("a"), Operation::put("b", "3")]).await;
        let last = source.put("a", "4").await;

        assert_eq!(standby.state().await, source.state().await);
        for revision in first..=last {
            let [own, theirs] = [&standby, &source].map(|site| site.client.read(read_at(revision)));
            assert_eq!(own.await.unwrap().items, theirs.await.unwrap().items, "at {revision}");
        }
        let refusal = standby.refusal().await;
        assert_eq!(Standby::of(&refusal), Some(Standby::Follows));
        assert!(refusal.to_string().contains(&address(1).to_string()), "{refusal}");

        // The lease is renewed only at the source.
        standby.cluster.clock.sleep(Duration::from_secs(6)).await;
        assert_eq!((standby.leases().await, standby.state().await.0), (vec![(lease, 2_000)], last));
    });
}

#[test]
fn without_its_source_a_follower_serves_only_stale_reads_and_tells_their_age() {
    on_two_sites(async |source, standby| {
        source.put("a", "old").await;
        standby.follow(&source).await;
        standby.set_cut(&source, true);
        source.put("a", "new").await;
        standby.cluster.clock.sleep(Duration::from_secs(10)).await;

        let Err(Refusal::Node(refusal)) = standby.client.get("a").await else { panic!("a read is served") };
        assert_eq!(Standby::of(&refusal), Some(Standby::Follows), "{refusal}");
        let stale = standby.client.get_stale("a").await.unwrap();
        assert_eq!(stale.value.unwrap().value, "old");
        assert!(matches!(stale.age, Age::AtMostMs(10_000..) | Age::Unbounded), "{:?}", stale.age);

        standby.set_cut(&source, false);
        assert_eq!(standby.state().await, source.state().await);
    });
}

#[test]
fn a_first_copy_is_neither_served_nor_switched_to_while_it_replays_the_history() {
    on_two_sites(async |source, standby| {
        for number in 0..8 {
            source.commit([Operation::put(format!("{number}"), vec![7; 300_000])]).await;
        }
        let (present, _) = source.state().await;
        standby.start(&source, false).await.unwrap();
        let node = standby.cluster.server(standby.cluster.leader(&STANDBY).await);
        while node.follow_status().unwrap().revision <= 1 {
            standby.cluster.clock.sleep(Duration::from_micros(100)).await;
        }
        standby.set_cut(&source, true);
        source.crash();

        assert!(standby.client.get_stale("7").await.is_err());
        assert!(standby.order(FollowOrder::Force).await.unwrap_err().contains("still copying"));
        assert!(node.follow_status().unwrap().revision < present, "the replay is not over");
        source.restart().await;
        standby.set_cut(&source, false);
        assert_eq!(standby.state().await, source.state().await);
    });
}

#[test]
fn large_revisions_arrive_whole() {
    on_two_sites(async |source, standby| {
        standby.follow(&source).await;
        let lease = source.put_leased("leased", 600_000).await;
        for hundred in 0..50 {
            let put = |number: u32| {
                let attach = if number.is_multiple_of(2) { Attach::To(lease) } else { Attach::None };
                Operation::put_with(format!("many/{hundred:02}/{number:02}"), "v", attach)
            };
            source.commit((0..100).map(put)).await;
        }
        let largest = source.client.put("largest", vec![7; VALUE_SIZE_MAX]).await;
        assert!(matches!(largest, Outcome::Committed { .. }));
        source.commit(["x", "y", "z"].map(|name| Operation::put(name, vec![8; 400_000]))).await;
        assert_eq!(standby.state().await, source.state().await);

        source.commit([Operation::Revoke { lease }]).await;
        assert_eq!(standby.state().await, source.state().await);
        source
            .commit([Operation::Delete { keys: KeyRange::of_prefix("many/") }, Operation::put("after", "")])
            .await;
        assert_eq!(standby.state().await, source.state().await);

        standby.crash();
        standby.restart().await;
        assert_eq!(standby.state().await, source.state().await);
    });
}

#[test]
fn a_range_of_deletes_spares_a_key_that_its_revision_has_put() {
    on_two_sites(async |source, standby| {
        standby.follow(&source).await;
        source.commit(["a", "c"].map(|name| Operation::put(name, "v"))).await;
        let put = Operation::put("b", vec![7; 600_000]);
        source.commit([put, Operation::delete("a"), Operation::delete("c")]).await;
        let names = standby.state().await.1.into_iter().map(|item| item.key);
        assert_eq!(names.collect::<Vec<_>>(), [key("b")]);
    });
}

#[test]
fn a_revision_that_only_creates_and_deletes_a_key_arrives() {
    on_two_sites(async |source, standby| {
        standby.follow(&source).await;
        let put = Op::Put(Put { key: key("k"), value: Some(key("v")), lease: Some(0), previous: false });
        let delete = Op::Delete(Delete { keys: KeyRange::of_key("k"), previous: false });
        let txn = Txn { success: vec![put, delete], ..Txn::default() };
        source.cluster.port(1).txn(RequestContext::port(), txn).await.unwrap();
        assert_eq!(standby.state().await, (2, Vec::new()));
        source.put("later", "").await;
        assert_eq!(standby.state().await, source.state().await);
    });
}

#[test]
fn a_copy_that_replaces_keys_ends_the_watches_of_them() {
    on_two_sites(async |source, standby| {
        let revision = standby.put("own", "").await;
        let at = At { cluster: None, revision };
        for name in ["a", "b", "c"] {
            source.put(name, "").await;
        }
        standby.start(&source, true).await.unwrap();
        assert_eq!(standby.state().await, source.state().await);
        let mut watch = standby.client.follow(KeyRange::of_prefix(""), at, false);
        assert!(matches!(watch.next().await, Err(Refusal::Node(KvError::Compacted { .. }))));
    });
}

#[test]
fn a_linearizable_read_waits_for_a_copy_that_was_ordered() {
    on_two_sites(async |source, standby| {
        source.put("a", "").await;
        standby.follow(&source).await;
        let leader = standby.cluster.leader(&STANDBY).await;
        standby.start(&source, true).await.unwrap();
        assert!(standby.cluster.get(leader, "a").await.is_some());
        let status = standby.service().await.follow_status(true).await.unwrap();
        assert_eq!(status.following.unwrap().copied_keys, None, "the read has not waited");
    });
}

#[test]
fn a_new_copy_removes_the_old_keys_before_it_adds_others() {
    on_two_sites(async |source, standby| {
        let fill = async |prefix: &str| {
            for group in 0..4 {
                let put = |number| Operation::put(format!("{prefix}{group}{number:03990}"), "");
                source.commit((0..100).map(put)).await;
            }
        };
        fill("z").await;
        source.put("kept", "").await;
        standby.follow(&source).await;
        let server = standby.cluster.server(STANDBY[0]);
        standby.set_cut(&source, true);
        source.commit([Operation::Delete { keys: KeyRange::of_prefix("z") }]).await;
        fill("a").await;
        source.compact().await;

        let size_before = server.node().index_size();
        let (revision, _) = source.state().await;
        standby.set_cut(&source, false);
        let has_copy = async || {
            let status = standby.service().await.follow_status(true).await.unwrap();
            status.revision == revision && status.following.unwrap().copied_keys.is_none()
        };
        let watch_size = async {
            while server.node().index_size() < size_before * 5 / 4 {
                standby.cluster.clock.sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::select! {
            biased;
            () = watch_size => panic!("the index holds both copies"),
            () = standby.cluster.eventually("the copy", async || has_copy().await.then_some(())) => {}
        }
        assert_eq!(standby.state().await, source.state().await);
    });
}

#[test]
fn it_pauses_while_the_keys_fill_its_memory_and_goes_on_with_more() {
    on_two_sites(async |source, standby| {
        standby.follow(&source).await;
        for node in STANDBY {
            standby.cluster.server(node).limit_index(1 << 20);
        }
        let mut last = 0;
        for number in 0..500 {
            last = source.put(&format!("{number:04000}"), "").await;
        }
        let is_full =
            |it: &Following| it.error.as_ref().is_some_and(|error| error.contains("1 MiB of memory"));
        standby.until("a pause", is_full).await;
        let revision = standby.service().await.follow_status(true).await.unwrap().revision;
        assert!(revision < last - 100, "{revision} of {last}");
        assert!(standby.client.get_stale(format!("{:04000}", 0)).await.unwrap().value.is_some());

        // They start without a limit.
        standby.crash();
        standby.restart().await;
        assert_eq!(standby.state().await, source.state().await);
    });
}

#[test]
fn after_a_compaction_it_copies_again_and_keeps_the_old_copy_until_then() {
    on_two_sites(async |source, standby| {
        for name in ["changed", "deleted", "same"] {
            source.put(name, "old").await;
        }
        standby.follow(&source).await;
        let (old_revision, old) = standby.state().await;
        let mut watch = standby.client.follow(
            KeyRange::of_prefix(""),
            At { cluster: None, revision: old_revision },
            false,
        );
        standby.set_cut(&source, true);
        source.commit([Operation::put("changed", "new"), Operation::delete("deleted")]).await;
        source.put_leased("added", 600_000).await;
        source.compact().await;
        assert_eq!(standby.client.read(read_at(old_revision)).await.unwrap().items, old);

        standby.set_cut(&source, false);
        assert_eq!(standby.state().await, source.state().await);
        assert!(matches!(watch.next().await, Err(Refusal::Node(KvError::Compacted { .. }))));
        source.put("changed", "newest").await;
        standby.crash();
        standby.restart().await;
        assert_eq!(standby.state().await, source.state().await);
        let request = InspectRequest { source: None, next: None };
        let verified = standby.service().await.follow_inspect(request).await.unwrap();
        assert_eq!((verified.findings, verified.next.key_count, verified.is_last), (vec![], 3, true));
    });
}

#[test]
fn it_halts_before_a_new_copy_that_would_fill_its_memory() {
    on_two_sites(async |source, standby| {
        source.put("old", "").await;
        standby.follow(&source).await;
        let (old_revision, old) = standby.state().await;
        for node in STANDBY {
            standby.cluster.server(node).limit_index(1 << 20);
        }
        standby.set_cut(&source, true);
        for first in (0..500).step_by(20) {
            source
                .commit((first..first + 20).map(|number| Operation::put(format!("{number:04000}"), "")))
                .await;
        }
        source.compact().await;

        standby.set_cut(&source, false);
        let halted = standby.until("a halt", |it| matches!(it.phase, FollowPhase::Halted(_))).await;
        assert!(matches!(&halted.phase, FollowPhase::Halted(why) if why.contains("has 1 MiB")), "{halted:?}");
        assert_eq!(standby.client.read(read_at(old_revision)).await.unwrap().items, old);

        // The copy begins at a revision that still has these keys.
        source.commit([Operation::Delete { keys: KeyRange::of_prefix("0") }]).await;
        standby.start(&source, false).await.unwrap();
        assert_eq!(standby.state().await, source.state().await);
    });
}

#[test]
fn watches_leases_and_users_continue_after_a_switch() {
    on_two_sites(async |source, standby| {
        let endpoints = ALL.into_iter().chain(STANDBY).map(|node| address(node).into());
        let both = Client::builder(source.cluster.clock.clone(), source.cluster.client.clone())
            .endpoints(endpoints)
            .build();
        standby.follow(&source).await;
        let mut ended = 0;
        for _ in 0..30 {
            ended = source.put_leased("short", 600_000).await;
            source.commit([Operation::Revoke { lease: ended }]).await;
        }
        let kept = both.grant(Duration::from_secs(9)).await.unwrap();
        let before = source.commit([Operation::put_with("held", "", Attach::To(kept.id()))]).await;
        let source_id = source.cluster.server(1).node().cluster();
        let mut watch =
            both.follow(KeyRange::of_prefix(""), At { cluster: source_id, revision: before }, false);
        let added = AuthChange::AddUser { name: "alice".to_owned(), password: None };
        source.client.change_auth(added).await.unwrap();
        let users = source.client.auth(AuthQuestion::Users).await.unwrap();
        assert!(matches!(both.put("last", "at the source").await, Outcome::Committed { .. }));

        assert_eq!(
            standby.switch().await.switched.map(|it| (it.revision, it.was_forced)),
            Some((before + 1, false))
        );
        assert_eq!(
            both.put("first", "here").await,
            Outcome::Committed { revision: before + 2, existed: false }
        );
        let mut revisions = Vec::new();
        while revisions.len() < 2 {
            revisions.extend(watch.next().await.unwrap().iter().map(|change| change.revision));
        }
        assert_eq!(revisions, [before + 1, before + 2]);
        assert_eq!(standby.client.auth(AuthQuestion::Users).await.unwrap(), users);
        assert!(
            standby.put_leased("new", 600_000).await > kept.id().max(ended),
            "an id of the source is given again"
        );
        assert_eq!(Standby::of(&source.refusal().await), Some(Standby::Fenced));
        assert!(source.client.get_stale("last").await.is_err());

        standby.cluster.clock.sleep(Duration::from_secs(20)).await;
        assert!(!kept.is_lost() && both.get("held").await.unwrap().value.is_some());
        drop(kept);
        let is_gone = async || both.get("held").await.ok()?.value.is_none().then_some(());
        standby.cluster.eventually("the end of the lease", is_gone).await;

        // The old site has nothing of its own, so it needs no confirmation, and can take over again.
        source.follow(&standby).await;
        let state = standby.state().await;
        source.switch().await;
        assert_eq!(source.state().await, state);
    });
}

#[test]
fn an_abort_gives_the_source_back_with_its_leases() {
    on_two_sites(async |source, standby| {
        standby.follow(&source).await;
        let lease = source.put_leased("leased", 8_000).await;
        let before = source.state().await;
        assert!(standby.order(FollowOrder::Finish).await.unwrap_err().contains("not fenced"));
        standby.order(FollowOrder::Switch).await.unwrap();
        standby.until("ready", |it| it.phase == FollowPhase::Ready).await;
        let renewal = RenewRequest { cluster: source.cluster.server(1).node().cluster().unwrap(), lease };
        assert!(source.client.renew(renewal).await.is_err());
        source.crash();
        standby.crash();
        source.restart().await;
        standby.restart().await;
        source.cluster.clock.sleep(Duration::from_secs(10)).await;
        assert_eq!(Standby::of(&source.refusal().await), Some(Standby::Fenced));

        standby.order(FollowOrder::Abort).await.unwrap();
        standby.until("no fence", |it| !it.is_fencing).await;
        source.cluster.clock.sleep(Duration::from_secs(2)).await;
        assert_eq!(source.state().await, before);
        source.put("later", "").await;
        assert_eq!(standby.client.get("later").await.unwrap().value.unwrap().value, Bytes::new());
    });
}

#[test]
fn a_forced_switch_skips_revisions_and_the_old_site_follows_only_when_told_to_lose_its_writes() {
    on_two_sites(async |source, standby| {
        let last = source.put("kept", "").await;
        standby.follow(&source).await;
        assert!(standby.order(FollowOrder::Force).await.unwrap_err().contains("still answers"));
        standby.set_cut(&source, true);
        let lost_lease = source.put_leased("lost", 600_000).await;
        let write = source.client.begin().await.unwrap();
        let token = write.token();
        assert!(matches!(write.send(crate::cluster::put("lost too", "")).await, Outcome::Committed { .. }));
        source.crash();

        let switched = standby.order(FollowOrder::Force).await.unwrap().switched.unwrap();
        assert_eq!((switched.revision, switched.was_forced), (last, true));
        assert!(standby.put("new", "").await > last + REVISION_STEP);
        assert!(standby.put_leased("new lease", 600_000).await > lost_lease + 1_000);
        let mut watch =
            standby.client.follow(KeyRange::of_prefix(""), At { cluster: None, revision: last + 1 }, false);
        assert!(matches!(watch.next().await, Err(Refusal::Node(KvError::Compacted { .. }))));

        standby.set_cut(&source, false);
        source.restart().await;
        assert!(source.start(&standby, false).await.unwrap_err().contains("--replace"));
        source.start(&standby, true).await.unwrap();
        assert_eq!(source.state().await, standby.state().await);
        let resolved = source.client.resolve(&token).await.unwrap();
        assert!(matches!(resolved, kv_client::api::Resolved::Unknowable(_)), "{resolved:?}");
        assert!(standby.start(&source, true).await.unwrap_err().contains("follows another cluster itself"));
    });
}

#[test]
fn a_fenced_site_keeps_its_writes_if_the_switch_was_forced_after_all() {
    on_two_sites(async |source, standby| {
        source.put("a", "").await;
        standby.follow(&source).await;
        standby.order(FollowOrder::Switch).await.unwrap();
        standby.until("ready", |it| it.phase == FollowPhase::Ready).await;
        source.crash();
        standby.order(FollowOrder::Force).await.unwrap();
        source.restart().await;
        assert!(source.start(&standby, false).await.unwrap_err().contains("--replace"));
    });
}

#[test]
fn it_halts_when_another_cluster_has_the_addresses_of_its_source() {
    on_two_sites(async |source, standby| {
        source.put("precious", "").await;
        standby.follow(&source).await;
        let (revision, items) = standby.state().await;
        source.crash();
        for node in ALL {
            source.cluster.wipe(node);
        }
        source.restart().await;

        let halted = standby.until("a halt", |it| matches!(it.phase, FollowPhase::Halted(_))).await;
        assert!(format!("{:?}", halted.phase).contains("another cluster"), "{halted:?}");
        assert_eq!(standby.client.read(read_at(revision)).await.unwrap().items, items);
        assert!(standby.start(&source, true).await.unwrap_err().contains("revisions never go back"));
        standby.order(FollowOrder::Force).await.unwrap();
        assert_eq!(standby.state().await.1, items);
    });
}

#[test]
fn a_cluster_follows_neither_itself_nor_over_its_own_keys() {
    on_two_sites(async |source, standby| {
        assert!(standby.start(&standby, false).await.unwrap_err().contains("itself"));
        assert!(standby.order(FollowOrder::Switch).await.unwrap_err().contains("no source"));
        standby.put("own", "").await;
        source.put("a", "").await;
        source.put("b", "").await;
        let audited = Arc::new(Audited::default());
        for node in STANDBY {
            standby.cluster.server(node).audit(audited.clone());
        }
        assert!(standby.start(&source, false).await.unwrap_err().contains("--replace"));
        assert_eq!(standby.state().await.1.len(), 1);
        standby.start(&source, true).await.unwrap();
        assert_eq!(standby.state().await, source.state().await);

        standby.switch().await;
        let events = audited.0.lock().unwrap();
        let [Event { request, effect: Effect::Changed { changes, .. }, .. }] = &events[..] else {
            panic!("{events:?}")
        };
        assert_eq!((&**request, &changes[..]), ("follow", &[KeyChange::Delete(KeyRange::of_prefix(""))][..]));
    });
}

#[test]
fn the_backups_of_a_follower_get_past_a_new_copy_and_a_forced_switch() {
    on_two_sites(async |source, standby| {
        let target = Arc::new(Memory::default());
        let keys = || Keys::new(&KeySet::one(SharedKey::new([9; 32])));
        for node in STANDBY {
            let backups = standby.cluster.server(node).back_up(
                target.clone(),
                keys(),
                Schedule::default(),
                Keep::default(),
            );
            standby.cluster.runtime(node).spawn("backups", backups.run());
        }
        let archive = Archive::new(standby.cluster.clock.clone(), target.clone(), keys());
        let series = Series { cluster: standby.cluster.server(4).node().cluster().unwrap(), rollbacks: 0 };
        let backed_up = async |revision: u64| {
            let proven = async || {
                let proof = prove(&archive, Catalogue::load(&archive, series).await.ok()?, Until::Latest)
                    .await
                    .ok()?;
                (proof.reached.revision == revision).then_some(())
            };
            standby.cluster.eventually("a backup", proven).await;
        };
        source.put("a", "").await;
        source.put("b", "").await;
        source.compact().await;
        standby.follow(&source).await;
        backed_up(source.put("c", "").await).await;
        source.crash();
        standby.order(FollowOrder::Force).await.unwrap();
        backed_up(standby.put("d", "").await).await;
    });
}

#[test]
fn a_time_is_not_looked_up_among_revisions_that_arrived_late() {
    on_two_sites(async |source, standby| {
        let clock = &source.cluster.clock;
        source.put("a", "1").await;
        standby.follow(&source).await;
        standby.set_cut(&source, true);
        source.put("b", "1").await;
        clock.sleep(Duration::from_secs(5)).await;
        let during_cut = clock.wall_ms();
        clock.sleep(Duration::from_secs(5)).await;
        standby.set_cut(&source, false);
        let copied = standby.switch().await.switched.unwrap().revision;
        clock.sleep(Duration::from_secs(5)).await;
        let after_switch = clock.wall_ms();
        clock.sleep(Duration::from_secs(5)).await;
        standby.put("c", "1").await;

        let node: KvPastClient = standby.client.service(address(standby.cluster.leader(&STANDBY).await));
        let ask = async |time_ms| {
            let request =
                PastRequest { prefix: Bytes::new(), point: Point::TimeMs(time_ms), from: Bytes::new() };
            node.past_keys(request).timeout(DEADLINE).await.unwrap()
        };
        let refused = ask(during_cut).await;
        assert!(
            matches!(&refused, PastReply::Unreachable(why) if why.contains("pass a revision")),
            "{refused:?}"
        );
        assert!(matches!(ask(after_switch).await, PastReply::Page(page) if page.revision == copied));
    });
}

#[test]
fn it_keeps_its_copy_if_the_source_has_lost_writes_and_compacted() {
    // The source gives the lost revisions to a new key, to an old one, or to one that it deletes again.
    for (has_old_key, deletes) in [(false, false), (true, false), (false, true)] {
        on_two_sites(async move |source, standby| {
            source.found_without_lineage().await;
            if has_old_key {
                source.put("heartbeat", "").await;
            }
            source.crash();
            let images = source.cluster.copy();
            source.restart_holding(Some(7)).await;
            for name in ["order/1", "order/2"] {
                source.put(name, "paid").await;
            }
            standby.follow(&source).await;
            let (revision, copy) = standby.state().await;
            standby.set_cut(&source, true);
            source.crash();

            let client = source.cluster.connect(9_100, Security::insecure()).0;
            let source = Site { cluster: images, client, ..source };
            source.restart_holding(Some(7)).await;
            for _ in 0..5 {
                source.put("heartbeat", "").await;
            }
            if deletes {
                source.commit([Operation::delete("heartbeat")]).await;
            }
            source.compact().await;
            standby.set_cut(&source, false);
            standby.until("a halt", |it| matches!(it.phase, FollowPhase::Halted(_))).await;
            assert_eq!(standby.client.read(read_at(revision)).await.unwrap().items, copy);

            standby.start(&source, true).await.unwrap();
            assert_eq!(standby.state().await, source.state().await);
        });
    }
}

#[test]
fn a_lifted_fence_stays_lifted_and_an_old_ready_finishes_no_switch() {
    for restarts in [false, true] {
        on_two_sites(async move |source, standby| {
            standby.follow(&source).await;
            standby.order(FollowOrder::Switch).await.unwrap();
            standby.until("ready", |it| it.phase == FollowPhase::Ready).await;
            standby.set_cut(&source, true);
            source.order(FollowOrder::Unfence).await.unwrap();
            source.put("after", "").await;
            if restarts {
                standby.crash();
                standby.restart().await;
            }
            assert!(standby.order(FollowOrder::Finish).await.unwrap_err().contains("may have writes after"));

            standby.set_cut(&source, false);
            standby.until("an abort", |it| it.phase == FollowPhase::Following && !it.is_fencing).await;
            source.put("later", "").await;
            let state = source.state().await;
            standby.switch().await;
            assert_eq!(standby.state().await, state);
        });
    }
}

#[test]
fn the_old_site_of_a_forced_switch_is_fenced_once_when_it_returns() {
    on_two_sites(async |source, standby| {
        standby.follow(&source).await;
        standby.set_cut(&source, true);
        standby.order(FollowOrder::Force).await.unwrap();
        source.put("lost", "").await;
        standby.crash();
        standby.restart().await;

        standby.set_cut(&source, false);
        let fenced_for = async || source.service().await.follow_status(false).await.ok()?.fenced_for;
        source.cluster.eventually("the fence", fenced_for).await;
        assert_eq!(Standby::of(&source.refusal().await), Some(Standby::Fenced));
        // The operator wants to export the lost writes.
        source.order(FollowOrder::Unfence).await.unwrap();
        source.cluster.clock.sleep(Duration::from_secs(10)).await;
        assert_eq!(source.state().await.1.len(), 1);
    });
}

#[test]
fn a_source_that_was_rolled_back_is_noticed_although_its_keys_could_follow_from_the_copy() {
    on_two_sites(async |source, standby| {
        source.put("kept", "").await;
        source.crash();
        let images = source.cluster.copy();
        source.restart().await;
        source.put("order", "paid").await;
        standby.follow(&source).await;
        standby.set_cut(&source, true);
        source.crash();

        let client = source.cluster.connect(9_100, Security::insecure()).0;
        let source = Site { cluster: images, client, ..source };
        source.restart().await;
        // With the same keys and revisions, the first history could have deleted `order`.
        for _ in 0..3 {
            source.put("kept", "").await;
        }
        source.compact().await;
        standby.set_cut(&source, false);
        let halted = standby.until("a halt", |it| matches!(it.phase, FollowPhase::Halted(_))).await;
        assert!(format!("{:?}", halted.phase).contains("rolled back"), "{halted:?}");
    });
}

#[test]
fn no_disk_has_the_password_of_the_source_and_its_key_goes_with_the_switch() {
    on_two_sites(async |source, standby| {
        const PASSWORD: &str = "correct horse battery";
        let mut config =
            SourceConfig::new(SourceKind::Cluster, source.nodes.map(|it| address(it).to_string()).to_vec());
        (config.user, config.password) = (Some("root".to_owned()), Some(PASSWORD.to_owned()));
        let absent = *standby
            .nodes
            .iter()
            .find(|it| standby.cluster.server(**it).node().status().role != Role::Leader)
            .unwrap();
        standby.cluster.crash(absent);
        let running: Vec<u64> = standby.nodes.into_iter().filter(|node| *node != absent).collect();
        let leader: KvFollowClient = standby.client.service(address(standby.cluster.leader(&running).await));
        let start = FollowOrder::Start { source: Box::new(config), replace: false };
        leader.follow_order(start).timeout(DEADLINE).await.unwrap();

        // A member that has missed the order gets the key from the others.
        standby.cluster.start(absent).await;
        let disks = || standby.nodes.map(|node| standby.cluster.disk(node));
        let key_count = || disks().iter().filter(|disk| disk.files.size("source-key").is_ok()).count();
        standby.cluster.eventually("three keys", async || (key_count() == 3).then_some(())).await;
        standby.crash();
        standby.restart().await;
        source.put("k", "v").await;
        assert_eq!(standby.state().await, source.state().await);

        let mut stored = Vec::new();
        for disk in disks() {
            for tree in disk.store.trees().unwrap() {
                stored.extend(
                    disk.store.range(&tree, &[], None, usize::MAX).unwrap().into_iter().map(|it| it.1),
                );
            }
            stored.extend(
                disk.files.list().unwrap().iter().map(|name| disk.files.read(name, 0, 1 << 20).unwrap()),
            );
        }
        let has =
            |text: &str| stored.iter().any(|bytes| bytes.windows(text.len()).any(|it| it == text.as_bytes()));
        assert!(has(&address(1).to_string()) && !has(PASSWORD));

        standby.switch().await;
        standby.cluster.eventually("no key", async || (key_count() == 0).then_some(())).await;
    });
}

#[test]
fn the_backups_of_a_history_that_was_given_up_are_not_looked_into() {
    on_two_sites(async |source, standby| {
        let target = Arc::new(Memory::default());
        for node in standby.nodes {
            let keys = Keys::new(&KeySet::one(SharedKey::new([9; 32])));
            let backups = standby.cluster.server(node).back_up(
                target.clone(),
                keys,
                Schedule::default(),
                Keep::default(),
            );
            standby.cluster.runtime(node).spawn("backups", backups.run());
        }
        let own = standby.put("k", "given up").await;
        standby.cluster.clock.sleep(Duration::from_secs(5)).await;
        for _ in 0..3 {
            source.put("k", "real").await;
        }
        source.compact().await;
        standby.start(&source, true).await.unwrap();
        standby.state().await;

        let node: KvPastClient =
            standby.client.service(address(standby.cluster.leader(&standby.nodes).await));
        let request = PastRequest { prefix: key("k"), point: Point::Revision(own), from: Bytes::new() };
        let ask =
            async || node.past_keys(request.clone()).await.ok().filter(|reply| *reply != PastReply::Reading);
        let reply = standby.cluster.eventually("an answer", ask).await;
        assert!(
            matches!(&reply, PastReply::Unreachable(reason) if reason.contains("--replace")),
            "{reply:?}"
        );
    });
}

#[test]
fn a_source_without_a_lineage_that_is_replaced_during_a_new_copy_does_not_get_it_installed() {
    on_two_sites(async |source, standby| {
        source.found_without_lineage().await;
        source.crash();
        let images = source.cluster.copy();
        source.restart_holding(Some(7)).await;
        source.put("order", "paid").await;
        standby.follow(&source).await;
        let (revision, copy) = standby.state().await;

        // Both histories reach the same revision, with more keys than one page has.
        let fill = async |site: &Site| {
            for number in 0..3 {
                site.put(&format!("large/{number}"), &"v".repeat(1 << 20)).await;
            }
            site.compact().await;
        };
        standby.set_cut(&source, true);
        source.crash();
        let other = Site {
            client: source.cluster.connect(9_100, Security::insecure()).0,
            cluster: images,
            nodes: ALL,
        };
        other.restart_holding(Some(7)).await;
        other.put("other", "").await;
        fill(&other).await;
        other.crash();
        source.restart_holding(Some(7)).await;
        fill(&source).await;

        standby.set_cut(&source, false);
        let leader = standby.cluster.server(standby.cluster.leader(&standby.nodes).await);
        while leader.follow_status().unwrap().following.unwrap().copied_keys.is_none_or(|count| count == 0) {
            standby.cluster.clock.sleep(Duration::from_millis(1)).await;
        }
        source.crash();
        other.restart_holding(Some(7)).await;
        standby.until("a halt", |it| matches!(it.phase, FollowPhase::Halted(_))).await;
        assert_eq!(standby.client.read(read_at(revision)).await.unwrap().items, copy);
    });
}
