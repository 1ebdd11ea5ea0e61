//! Two sites of three nodes in a simulated world: one follows the other, and takes over.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv_backup::{Archive, Catalogue, Memory, Series, Until, prove};
use kv_client::api::{
    At, FollowOrder, FollowPhase, KeyRange, KvBackupClient, KvError, KvStandbyClient, Operation, PastReply,
    PastRequest, Point, SourceConfig, SourceKind, Standby,
};
use kv_client::{Outcome, Refusal};
use kv_server::audit::{AuditLog, Effect, Event, KeyChange};
use kv_server_cluster::backup::Schedule;
use kv_server_machine::txn::{Delete, Op, Put, Txn};
use kv_server_node::types::RequestContext;
use raft_node::offline::REVISION_STEP;
use raft_node::status::Role;
use rpc_core::runtime::BoxFuture;
use rpc_core::security::Security;

use crate::support::backups::{keys, start_backing_up};
use crate::support::cluster::{ALL, DEADLINE, address, key};
use crate::support::follow::{STANDBY, Site, on_two_sites, read_at};

/// Audit log in memory.
#[derive(Default)]
struct Audited(Mutex<Vec<Event>>);

impl AuditLog for Audited {
    fn write(&self, event: Event) -> BoxFuture<()> {
        self.0.lock().unwrap().push(event);
        Box::pin(async {})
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
        source.cluster.port(1).txn(RequestContext::internal(), txn).await.unwrap();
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
fn a_forced_switch_skips_revisions_and_the_old_site_follows_only_when_told_to_lose_its_writes() {
    on_two_sites(async |source, standby| {
        let last = source.put("kept", "").await;
        standby.follow(&source).await;
        assert!(standby.order(FollowOrder::Force).await.unwrap_err().contains("still answers"));
        standby.set_cut(&source, true);
        let lost_lease = source.put_leased("lost", 600_000).await;
        let write = source.client.begin().await.unwrap();
        let token = write.token();
        assert!(matches!(
            write.send(crate::support::cluster::put("lost too", "")).await,
            Outcome::Committed { .. }
        ));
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
            standby.cluster.restart_with(node, |config| config.service.audit = Some(audited.clone())).await;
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
        for node in STANDBY {
            standby.cluster.crash(node);
            start_backing_up(&standby.cluster, node, target.clone(), Schedule::default()).await;
        }
        let archive = Archive::new(standby.cluster.clock.clone(), target.clone(), keys());
        let leader = standby.cluster.server(standby.cluster.leader(&STANDBY).await);
        let series = Series { cluster: leader.node().cluster().unwrap(), rollbacks: 0 };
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
        let leader: KvStandbyClient = standby.client.service(address(standby.cluster.leader(&running).await));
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
            standby.cluster.crash(node);
            start_backing_up(&standby.cluster, node, target.clone(), Schedule::default()).await;
        }
        let own = standby.put("k", "given up").await;
        standby.cluster.clock.sleep(Duration::from_secs(5)).await;
        for _ in 0..3 {
            source.put("k", "real").await;
        }
        source.compact().await;
        standby.start(&source, true).await.unwrap();
        standby.state().await;

        let node: KvBackupClient =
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
