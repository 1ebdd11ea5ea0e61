//! Watches of the HTTP port, on nodes in a simulated world.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use kv_client::api::{
    Access, AuthChange, AuthError, Caller, Change, KeyRange, KvError, Operation, Transaction,
};
use kv_client::{Client, CommitOutcome, Outcome};
use kv_server_node::local::Subscription;
use kv_server_node::types::watch::{PAGE_SIZE_MAX, Selection, Update, Watch};
use kv_server_node::types::{Error, RequestContext};
use raft_node::machine::HistoryLimits;
use rpc_core::sim::sweep;

use crate::support::cluster::{ALL, Cluster, DEADLINE, key, on_cluster, others};
use crate::support::users::{add, change, enable};

/// Subscription, with the waits of a test.
struct Stream {
    cluster: Cluster,
    subscription: Subscription,
}

impl Stream {
    async fn open(cluster: &Cluster, node: u64, caller: Caller) -> Self {
        let subscription = cluster.port(node).subscribe(RequestContext::new(caller), None).await.unwrap();
        Self { cluster: cluster.clone(), subscription }
    }

    /// Adds a watch as the port does.
    async fn add(&mut self, id: i64, watch: Watch) -> Result<u64, Error> {
        self.subscription.catch_up().await;
        self.subscription.add(id, watch).await
    }

    async fn update(&mut self) -> Update {
        self.cluster.clock.timeout(DEADLINE, self.subscription.update()).await.unwrap()
    }

    async fn is_silent(&mut self, time: Duration) -> bool {
        self.cluster.clock.timeout(time, self.subscription.update()).await.is_err()
    }

    /// Returns the watch and the changes of an update.
    async fn read(&mut self, update: Update) -> (i64, Vec<Change>) {
        let Update::Changes { id, revision, pages } = update else { panic!("{update:?}") };
        let mut changes = Vec::new();
        for page in pages.iter() {
            let read = self.subscription.read(page).await.unwrap();
            assert!(read.len() == 1 || !read.is_empty() && page.size <= PAGE_SIZE_MAX, "{page:?}");
            changes.extend(read);
        }
        let (first, last) = (changes[0].revision, changes[changes.len() - 1].revision);
        assert!(last <= revision && (pages.len() == 1 || first == last), "{pages:?} up to {revision}");
        (id, changes)
    }

    async fn changes(&mut self) -> Vec<Change> {
        let update = self.update().await;
        self.read(update).await.1
    }
}

fn prefix(text: &str) -> Watch {
    Watch { keys: KeyRange::of_prefix(key(text)), ..Watch::default() }
}

async fn put(client: &Client, name: &str, value: &str) -> u64 {
    match client.put(key(name), key(value)).await {
        Outcome::Committed { revision, .. } => revision,
        outcome => panic!("{outcome:?}"),
    }
}

async fn commit(client: &Client, then: Vec<Operation>) -> u64 {
    match client.commit(Transaction { then, ..Transaction::default() }).await {
        CommitOutcome::Committed(performed) => performed.revision,
        outcome => panic!("{outcome:?}"),
    }
}

/// Key, revision, and the sizes of the new and the previous value.
type Summary = (Vec<u8>, u64, Option<usize>, Option<usize>);

fn summary(change: &Change) -> Summary {
    let size =
        |item: &Option<kv_client::api::Item>| item.as_ref().map(|item| item.value.as_ref().unwrap().len());
    (change.key.to_vec(), change.revision, size(&change.item), size(&change.previous))
}

/// Watches begin in the past, now and in the future, and are read now and then while keys are written.
#[test]
fn each_watch_reports_its_changes_once_in_order_and_by_whole_revisions() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let follower = others(cluster.leader(&ALL).await)[0];
        let client = cluster.library();
        let below = |limit: u64| cluster.clock.random_u64() % limit;
        let mut revision = put(&client, "first", "").await;
        let first = revision;
        let mut stream = Stream::open(&cluster, follower, Caller::Anyone).await;
        let mut sizes = std::collections::BTreeMap::new();
        let mut written: Vec<Summary> = Vec::new();
        let mut watches: Vec<(Watch, u64, Vec<Summary>)> = Vec::new();
        let steps = sweep::pick(20, 60);
        for step in 0..steps {
            let ranges = [KeyRange::of_prefix("a"), KeyRange::of_prefix("b"), KeyRange::of_key("a1")];
            let selection =
                Selection { no_puts: below(5) == 0, no_deletes: below(5) == 0, previous: below(2) == 0 };
            let start = [None, Some(first + 1 + below(revision - first + 4))][below(2) as usize];
            let watch = Watch { keys: ranges[below(3) as usize].clone(), start, selection };
            let present = stream.add(watches.len() as i64, watch.clone()).await.unwrap();
            assert_eq!(present, revision, "a watch from now on begins after the last answered write");
            watches.push((watch, start.unwrap_or(present + 1), Vec::new()));

            let mut operations = Vec::new();
            for name in ["a0", "a1", "a2", "b0", "c"].into_iter().filter(|_| below(2) == 0) {
                let size = [None, Some(1), Some(2), Some(PAGE_SIZE_MAX / 3)][below(4) as usize];
                let before = match size {
                    Some(size) => sizes.insert(name, size),
                    None => sizes.remove(name),
                };
                if size.is_some() || before.is_some() {
                    operations.push(
                        size.map_or_else(
                            || Operation::delete(name),
                            |size| Operation::put(name, vec![0; size]),
                        ),
                    );
                    written.push((name.into(), revision + 1, size, before));
                }
            }
            if !operations.is_empty() {
                revision = commit(&client, operations).await;
            }
            if below(4) == 0 || step == steps - 1 {
                stream.subscription.catch_up().await;
                let has_progress = stream.subscription.request_progress();
                assert_eq!(has_progress, watches.iter().all(|(_, start, _)| *start <= revision + 1));
                while let Ok(update) =
                    cluster.clock.timeout(Duration::from_millis(1), stream.subscription.update()).await
                {
                    if update == Update::Progress(revision) {
                        break;
                    }
                    let (id, changes) = stream.read(update).await;
                    let reported = &mut watches[id as usize].2;
                    assert!(
                        reported.last().is_none_or(|last| last.1 < changes[0].revision),
                        "a revision is divided"
                    );
                    reported.extend(changes.iter().map(summary));
                }
                for (Watch { keys, selection, .. }, start, reported) in &watches {
                    let is_wanted = |(key, revision, size, _): &&Summary| {
                        keys.contains(key) && revision >= start && selection.has(size.is_none())
                    };
                    let shown =
                        |it: &Summary| (it.0.clone(), it.1, it.2, it.3.filter(|_| selection.previous));
                    assert_eq!(*reported, written.iter().filter(is_wanted).map(shown).collect::<Vec<_>>());
                }
            }
        }
    });
}

#[test]
fn progress_comes_after_the_changes_up_to_it_and_before_later_ones() {
    on_cluster(2, 1, async |cluster: Cluster| {
        let client = cluster.library();
        let mut stream = Stream::open(&cluster, 1, Caller::Anyone).await;
        assert!(!stream.subscription.request_progress(), "etcd does not answer without a watch");
        stream.add(0, prefix("a")).await.unwrap();
        let before = put(&client, "a", "1").await;
        let present = put(&client, "other", "").await;
        assert!(stream.subscription.request_progress());
        let later = put(&client, "a", "2").await;
        assert_eq!(stream.subscription.progress_of(0), None, "it has changes to report");
        let revisions =
            |changes: Vec<Change>| changes.iter().map(|change| change.revision).collect::<Vec<_>>();
        assert_eq!(revisions(stream.changes().await), [before]);
        assert_eq!(stream.update().await, Update::Progress(present));
        assert_eq!(revisions(stream.changes().await), [later]);
        assert_eq!(stream.subscription.progress_of(0), Some(later));
    });
}

#[test]
fn a_watch_is_created_without_a_leader_and_waits_for_one() {
    on_cluster(3, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let client = cluster.library();
        add(&client, "reader", "a", Access::Read).await;
        enable(&client).await;
        let revision = put(&client, "a", "1").await;
        let mut stream = Stream::open(&cluster, leader, Caller::User("reader".to_owned())).await;
        others(leader).into_iter().for_each(|node| cluster.crash(node));
        cluster.clock.sleep(Duration::from_secs(3)).await;
        assert_eq!(stream.add(0, Watch { start: Some(revision), ..prefix("a") }).await, Ok(revision));
        assert!(
            !stream.add(1, prefix("b")).await.unwrap_err().is_final(),
            "it may have got the right meanwhile"
        );
        assert!(stream.is_silent(Duration::from_secs(10)).await, "it may have lost the right meanwhile");
        cluster.start(others(leader)[0]).await;
        assert_eq!(stream.changes().await[0].revision, revision);
    });
}

#[test]
fn a_watch_ends_when_its_rights_are_taken_away() {
    on_cluster(4, 1, async |cluster: Cluster| {
        let client = cluster.library();
        add(&client, "reader", "a", Access::Read).await;
        let mut anyone = Stream::open(&cluster, 1, Caller::Anyone).await;
        anyone.add(0, prefix("a")).await.unwrap();
        enable(&client).await;
        let reason = |update| match update {
            Update::Ended { error, .. } => error.auth(),
            update => panic!("{update:?}"),
        };
        assert_eq!(reason(anyone.update().await), Some(AuthError::UserEmpty));

        let mut reader = Stream::open(&cluster, 1, Caller::User("reader".to_owned())).await;
        assert_eq!(reader.add(0, prefix("")).await.unwrap_err().auth(), Some(AuthError::PermissionDenied));
        reader.add(0, prefix("a")).await.unwrap();
        reader.add(1, Watch { start: Some(1 << 60), ..prefix("a") }).await.unwrap();
        add(&client, "other", "b", Access::Read).await;
        assert!(reader.is_silent(Duration::from_secs(1)).await);
        change(&client, AuthChange::RevokeRole { user: "reader".to_owned(), role: "reader".to_owned() })
            .await;
        put(&client, "a", "secret").await;
        for _ in 0..2 {
            assert_eq!(reason(reader.update().await), Some(AuthError::PermissionDenied));
        }
    });
}

#[test]
fn only_a_stream_that_is_not_read_falls_out_of_the_history() {
    on_cluster(5, 1, async |cluster: Cluster| {
        cluster.server(1).node().limit_history(HistoryLimits { size_max: 10_000, ..HistoryLimits::DEFAULT });
        let client = cluster.library();
        let mut streams = Vec::new();
        for name in ["big/", "big/", "quiet"] {
            let mut stream = Stream::open(&cluster, 1, Caller::Anyone).await;
            let selection = Selection { no_puts: name == "big/", previous: true, ..Selection::default() };
            stream.add(0, Watch { selection, ..prefix(name) }).await.unwrap();
            streams.push(stream);
        }
        let [healthy, stalled, quiet] = &mut streams[..] else { unreachable!() };
        // More changes than one read of the history looks at, and more bytes than all of it has.
        for batch in 0..20 {
            let puts =
                (0..128).map(|number| Operation::put(format!("big/{batch:02}/{number:03}"), vec![7; 100]));
            commit(&client, puts.collect()).await;
        }
        cluster.clock.sleep(Duration::from_secs(3)).await;
        let removed = commit(&client, vec![Operation::Delete { keys: KeyRange::of_prefix("big/") }]).await;
        cluster.clock.sleep(Duration::from_secs(3)).await;
        assert!(cluster.server(1).node().look(|rows, _| rows.span().oldest) >= removed);

        let changes = healthy.changes().await;
        assert_eq!(changes.len(), 20 * 128);
        assert!(changes.is_sorted_by(|one, other| one.key < other.key));
        assert!(changes.iter().all(|change| summary(change).3 == Some(100) && change.revision == removed));
        assert!(healthy.is_silent(Duration::from_secs(45)).await);
        let error = KvError::Compacted { after: removed }.into();
        assert_eq!(stalled.update().await, Update::Ended { id: 0, error });
        let revision = put(&client, "quiet", "1").await;
        assert_eq!(quiet.changes().await[0].revision, revision);
    });
}

#[test]
fn a_new_watch_may_begin_at_a_compaction_but_not_before() {
    on_cluster(6, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let client = cluster.library();
        let mut stream = Stream::open(&cluster, others(leader)[0], Caller::Anyone).await;
        let first = put(&client, "a", "1").await;
        let second = put(&client, "a", "2").await;
        cluster.port(leader).compact(RequestContext::internal(), second).await.unwrap();
        let refused = stream.add(0, Watch { start: Some(first), ..prefix("a") }).await;
        assert_eq!(refused, Err(KvError::Compacted { after: first }.into()));
        stream.add(0, Watch { start: Some(second), ..prefix("a") }).await.unwrap();
        assert_eq!(stream.changes().await[0].revision, second);
    });
}

#[derive(Default)]
struct WakeCount(AtomicUsize);

impl Wake for WakeCount {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_write_wakes_only_the_streams_that_watch_its_key_and_they_share_its_page() {
    on_cluster(7, 1, async |cluster: Cluster| {
        let client = cluster.library();
        put(&client, "first", "").await;
        let port = cluster.port(1);
        let wakes = Arc::new(WakeCount::default());
        let waker = Waker::from(Arc::clone(&wakes));
        let mut streams = Vec::new();
        for number in 0..10_000 {
            let mut subscription = port.subscribe(RequestContext::internal(), None).await.unwrap();
            let keys = KeyRange::of_key(format!("key {}", number / 2));
            subscription.add(0, Watch { keys, ..Watch::default() }).await.unwrap();
            assert!(subscription.poll_update(&mut Context::from_waker(&waker)).is_pending());
            streams.push(subscription);
        }
        for name in ["other", "key 7", "key 7"] {
            put(&client, name, "").await;
        }
        cluster.clock.sleep(Duration::from_secs(10)).await;
        assert_eq!(wakes.0.load(Ordering::Relaxed), 2);
        assert_eq!(streams[14].update().await, streams[15].update().await);
    });
}
