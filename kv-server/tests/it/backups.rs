//! Backups of three nodes in a simulated world, with a target that is slow, fails and hangs.

mod month;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv_backup::{
    Archive, ArtifactWriter, Catalogue, Heading, Keep, Keys, Kind, Listing, Memory, Position, Pruner, Reader,
    Record, Reply, Series, Target, Until, choose, prove,
};
use kv_client::api::{
    Attach, AuthChange, AuthQuestion, BackupStatus, Consistency, Credentials, Item, KeyRange, KvPastClient,
    LeasesRequest, Operation, PastReply, PastRequest, Point, Transaction, Wanted,
};
use kv_client::{Client, CommitOutcome};
use kv_server::backup::Schedule;
use kv_server::offline;
use raft_node::machine::HistoryLimits;
use raft_node::offline::Founder;
use rpc_core::runtime::Runtime;
use rpc_core::security::{KeySet, Security, SharedKey};
use rpc_core::sim::sweep;

use crate::cluster::{ALL, CALL, Cluster, address, key, on_cluster, on_idle_cluster, others};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mood {
    Prompt,
    Slow,
    /// A third of the operations fail, some after their effect, and some uploads are stored wrongly.
    Flaky,
    /// All uploads are stored wrongly.
    Corrupting,
    Dead,
    /// Each upload with content takes [`CRAWL`].
    Crawling,
    /// Uploads fail.
    Full,
    /// Deletes fail.
    Unremovable,
}

/// Just below the time limit of an upload.
const CRAWL: Duration = Duration::from_secs(14);

struct Moody {
    clock: Runtime,
    memory: Memory,
    mood: Mutex<Mood>,
}

impl Moody {
    fn set(&self, mood: Mood) {
        *self.mood.lock().unwrap() = mood;
    }

    fn is_unlucky(&self) -> bool {
        *self.mood.lock().unwrap() == Mood::Flaky && self.clock.random_u64().is_multiple_of(6)
    }

    fn perform<'a, T: Send + 'a>(
        &'a self,
        operation: impl FnOnce() -> Reply<'a, T> + Send + 'a,
    ) -> Reply<'a, T> {
        Box::pin(async move {
            if *self.mood.lock().unwrap() == Mood::Dead {
                std::future::pending::<()>().await;
            }
            if *self.mood.lock().unwrap() != Mood::Prompt {
                self.clock.sleep(Duration::from_millis(self.clock.random_u64() % 200)).await;
            }
            if self.is_unlucky() {
                return Err(io::Error::other("refused"));
            }
            let result = operation().await;
            if self.is_unlucky() { Err(io::Error::other("no answer")) } else { result }
        })
    }
}

impl Target for Moody {
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> Reply<'a, ()> {
        if *self.mood.lock().unwrap() == Mood::Full {
            return Box::pin(async { Err(io::Error::other("no space")) });
        }
        if *self.mood.lock().unwrap() == Mood::Crawling && !content.is_empty() {
            return Box::pin(async move {
                self.clock.sleep(CRAWL).await;
                self.memory.put(name, content).await
            });
        }
        let is_wrong = self.is_unlucky() || *self.mood.lock().unwrap() == Mood::Corrupting;
        let content = if is_wrong { content.slice(1..) } else { content };
        self.perform(|| self.memory.put(name, content))
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Reply<'a, Bytes> {
        self.perform(|| self.memory.get(name, range))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Reply<'a, Listing> {
        self.perform(|| self.memory.list(folder))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Reply<'a, ()> {
        if *self.mood.lock().unwrap() == Mood::Unremovable {
            return Box::pin(async { Err(io::Error::other("access denied")) });
        }
        self.perform(|| self.memory.delete(name))
    }
}

impl fmt::Display for Moody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("moody")
    }
}

/// Cluster with backups.
struct Site {
    cluster: Cluster,
    target: Arc<Moody>,
    schedule: Schedule,
    series: Series,
    next_port: AtomicU16,
}

fn keys() -> Keys {
    Keys::new(&KeySet::one(SharedKey::new([9; 32])))
}

impl Site {
    async fn new(cluster: Cluster, schedule: Schedule) -> Self {
        let leader = cluster.leader(&ALL).await;
        let series = Series { cluster: cluster.server(leader).node().cluster().unwrap(), rollbacks: 0 };
        let moody =
            Moody { clock: cluster.clock.clone(), memory: Memory::default(), mood: Mutex::new(Mood::Slow) };
        let site = Self { cluster, target: Arc::new(moody), schedule, series, next_port: 9_001.into() };
        for node in ALL {
            site.back_up(node);
        }
        site.backed_up().await;
        site
    }

    fn back_up(&self, node: u64) {
        let backups =
            self.cluster.server(node).back_up(self.target.clone(), keys(), self.schedule, Keep::default());
        self.cluster.runtime(node).spawn("backups", backups.run());
    }

    fn client(&self) -> Client {
        self.cluster.connect(self.next_port.fetch_add(1, Ordering::Relaxed), Security::insecure()).0
    }

    async fn status(&self) -> BackupStatus {
        self.cluster.server(self.cluster.leader(&ALL).await).backups().unwrap().status()
    }

    /// Waits until the leader says that the backups have all that is committed now.
    async fn backed_up(&self) {
        let begun = self.cluster.clock.now();
        let is_current = async || {
            let status = self.status().await;
            let is_newer = Duration::from_millis(status.age_ms + 1) < self.cluster.clock.now() - begun;
            status.revision.filter(|_| is_newer)
        };
        self.cluster.eventually("a current backup", is_current).await;
    }

    async fn catalogue(&self) -> (Archive, Catalogue) {
        self.target.set(Mood::Slow);
        let archive = Archive::new(self.cluster.clock.clone(), self.target.clone(), keys());
        let catalogue = Catalogue::load(&archive, self.series).await.unwrap();
        (archive, catalogue)
    }

    /// Destroys all nodes, and makes a new cluster from the backups. Returns the restored revision.
    async fn restore(&self, until: Until) -> u64 {
        for node in ALL {
            self.cluster.crash(node);
            self.cluster.wipe(node);
        }
        let (archive, catalogue) = self.catalogue().await;
        let proof = prove(&archive, catalogue, until).await.unwrap();
        let reader = Reader::new(&archive, &proof.chain, until).unwrap();
        let (runtime, disk) = self.cluster.offline(1);
        let restoring = runtime.clone().spawn("restore", async move {
            let founder = Founder { id: 1, address: address(1).to_string() };
            let others = [2, 3].map(|node| address(node).to_string());
            offline::restore_backup(&runtime, reader, &disk, &founder, &others).await.unwrap()
        });
        restoring.await.unwrap();
        self.cluster.crash(1);
        for node in [3, 2, 1] {
            self.cluster.start(node).await;
        }
        let all_vote = async || {
            let members = self.cluster.status(1).await?.members;
            (members.iter().filter(|member| member.voter).count() == 3).then_some(())
        };
        self.cluster.eventually("three voters", all_vote).await;
        proof.reached.revision
    }
}

async fn set(client: &Client, name: &str, value: &str) {
    client
        .commit(Transaction::default().then(Operation::put(key(name), key(value))))
        .await
        .committed()
        .unwrap();
}

/// Returns all keys, and their revision.
async fn state(client: &Client) -> (u64, Vec<Item>) {
    loop {
        if let Ok((items, at)) = client.read_all(KeyRange::of_prefix(""), Wanted::Values).await {
            return (at.revision, items);
        }
    }
}

async fn leases(client: &Client) -> Vec<(u64, u64)> {
    let request =
        LeasesRequest { from: 0, limit: 1_000, keys: false, consistency: Consistency::Linearizable };
    client.leases(request).await.unwrap().leases.iter().map(|lease| (lease.lease, lease.ttl_ms)).collect()
}

/// Makes a random change. `leases` are those that were granted so far.
async fn change(client: &Client, random: &Runtime, leases: &mut Vec<u64>) {
    let below = |limit: usize| random.random_u64() as usize % limit;
    let name = || key(&format!("k/{}", below(12)));
    let put = |lease| Operation::put_with(name(), format!("{}", below(1_000)), lease);
    let empty = Transaction::default();
    let transaction = match below(10) {
        0 => Transaction { grant_ms: Some(600_000 + below(9) as u64), ..empty },
        1 if !leases.is_empty() => {
            empty.then(Operation::Revoke { lease: leases.swap_remove(below(leases.len())) })
        }
        2 | 3 if !leases.is_empty() => empty.then(put(Attach::To(leases[below(leases.len())]))),
        4 => empty.then(Operation::delete(name())),
        5 => (0..100).fold(empty, |all, number| all.then(Operation::put(format!("many/{number}"), "v"))),
        6 => empty.then(Operation::Delete { keys: KeyRange::of_prefix("many/") }),
        7 => empty.then(Operation::delete("again")).then(Operation::put("again", "v")),
        _ => empty.then(put(Attach::None)),
    };
    if let CommitOutcome::Committed(performed) = client.commit(transaction).await {
        leases.extend(performed.lease);
    }
}

#[test]
fn any_revision_is_restored_after_crashes_partitions_and_a_failing_target() {
    for seed in sweep::cases(0..2) {
        on_cluster(seed, 3, async |cluster: Cluster| {
            let schedule = Schedule { full: Duration::from_secs(10), ..Schedule::default() };
            let site = Site::new(cluster.clone(), schedule).await;
            let (client, clock) = (site.client(), &cluster.clock);
            let (mut states, mut granted) = (BTreeMap::new(), Vec::new());
            for round in 0..4 {
                site.target.set([Mood::Flaky, Mood::Slow][round % 2]);
                let leader = cluster.leader(&ALL).await;
                let crashes = clock.random_u64().is_multiple_of(2);
                if crashes {
                    cluster.crash(leader)
                } else {
                    cluster.isolate(leader)
                }
                for _ in 0..15 {
                    change(&client, clock, &mut granted).await;
                    states.extend([state(&client).await]);
                    clock.sleep(Duration::from_millis(clock.random_u64() % 600)).await;
                }
                cluster.world.heal_links();
                if crashes {
                    cluster.start(leader).await;
                    site.back_up(leader);
                }
            }
            site.backed_up().await;
            let last_leases = leases(&client).await;
            let (last, last_state) = states.pop_last().unwrap();
            assert_eq!(site.restore(Until::Latest).await, last);
            assert_eq!(state(&site.client()).await.1, last_state);
            assert_eq!(leases(&site.client()).await, last_leases);

            let chains = site.catalogue().await.1.chains();
            let is_kept = |revision: &u64| {
                chains
                    .iter()
                    .any(|chain| (chain.full.end.revision..=chain.last().end.revision).contains(revision))
            };
            let kept: Vec<u64> = states.keys().copied().filter(is_kept).collect();
            assert!(kept.len() > states.len() / 2, "an election is no reason for a gap");
            for _ in sweep::cases(0..2) {
                let revision = kept[clock.random_u64() as usize % kept.len()];
                site.restore(Until::Revision(revision)).await;
                let client = site.client();
                assert_eq!(state(&client).await.1, states[&revision], "revision {revision}");
                let leases = leases(&client).await;
                let has_its_lease =
                    |item: &Item| item.lease.is_none_or(|id| leases.iter().any(|it| it.0 == id));
                assert!(states[&revision].iter().all(has_its_lease), "revision {revision}");
            }
        });
    }
}

#[test]
fn the_loss_of_all_nodes_loses_less_than_ten_seconds_also_after_an_election() {
    on_cluster(10, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        let (client, clock) = (site.client(), &cluster.clock);
        let mut written = Vec::new();
        for step in 0..50 {
            if step == 10 {
                cluster.isolate(cluster.leader(&ALL).await);
            }
            if let kv_client::Outcome::Committed { revision, .. } = client.put("k", "v").await {
                written.push((revision, clock.now()));
            }
            let (_, catalogue) = site.catalogue().await;
            let safe = catalogue.chains().last().unwrap().last().end.revision;
            let oldest_lost = written.iter().find(|(revision, _)| *revision > safe);
            assert!(oldest_lost.is_none_or(|(_, time)| clock.now() - *time < Duration::from_secs(10)));
        }
        assert_eq!(site.catalogue().await.1.fulls.len(), 1, "the next leader has continued the chain");
    });
}

#[test]
fn the_next_leader_does_not_build_on_an_upload_that_was_never_verified() {
    on_cluster(14, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        let client = site.client();
        set(&client, "a", "v").await;
        site.backed_up().await;
        let leader = cluster.leader(&ALL).await;
        cluster.crash(leader);
        // The one snapshot, and the one segment.
        for object in site.target.memory.objects().values_mut() {
            *object = object.slice(1..);
        }
        cluster.leader(&others(leader)).await;
        cluster.start(leader).await;
        site.back_up(leader);
        set(&client, "b", "v").await;
        site.backed_up().await;
        let (revision, _) = state(&client).await;
        let (archive, catalogue) = site.catalogue().await;
        assert!(catalogue.segments.iter().filter(|it| it.begin().revision == 1).count() > 1);
        assert_eq!(prove(&archive, catalogue, Until::Latest).await.unwrap().reached.revision, revision);
    });
}

#[test]
fn objects_that_cannot_be_read_stop_no_backups_and_are_not_removed() {
    on_idle_cluster(18, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        let client = site.client();
        set(&client, "a", "v").await;
        site.backed_up().await;
        let leader = cluster.leader(&ALL).await;
        cluster.crash(leader);
        let old: Vec<String> = site.target.memory.objects().keys().cloned().collect();
        site.target.memory.unreadable().extend(old);
        cluster.leader(&others(leader)).await;
        cluster.start(leader).await;
        site.back_up(leader);
        set(&client, "b", "v").await;
        cluster.clock.sleep(Duration::from_secs(120)).await;
        site.backed_up().await;
        assert_eq!(site.catalogue().await.1.fulls.len(), 2);
        let (revision, keys) = state(&client).await;
        assert_eq!(site.restore(Until::Latest).await, revision);
        assert_eq!(state(&site.client()).await.1, keys);
    });
}

#[test]
fn disks_that_were_rolled_back_do_not_continue_the_chain_even_if_they_have_passed_its_end() {
    on_idle_cluster(16, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        for node in ALL {
            cluster.crash(node);
        }
        let images = cluster.copy();
        for node in ALL {
            cluster.start(node).await;
            site.back_up(node);
        }
        set(&site.client(), "lost", "v").await;
        site.backed_up().await;
        for node in ALL {
            cluster.crash(node);
        }

        let site = Site { cluster: images, ..site };
        site.target.set(Mood::Dead);
        for node in ALL {
            site.cluster.start(node).await;
            site.back_up(node);
        }
        let client = site.client();
        for number in 0..40 {
            set(&client, &format!("real/{number}"), "v").await;
        }
        site.target.set(Mood::Slow);
        cluster.clock.sleep(Duration::from_secs(30)).await;
        site.backed_up().await;
        let (_, keys) = state(&client).await;
        let series = site.catalogue().await.0.series_of(site.series.cluster).await.unwrap().pop().unwrap();
        let site = Site { series, ..site };
        site.restore(Until::Latest).await;
        assert_eq!(state(&site.client()).await.1, keys);
    });
}

#[test]
fn no_snapshot_stays_that_has_failed_its_verification() {
    on_idle_cluster(17, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        site.target.set(Mood::Corrupting);
        site.target.memory.objects().clear();
        let backups = cluster.server(cluster.leader(&ALL).await);
        let has_three = async || (backups.backups().unwrap().failure_count() >= 3).then_some(());
        cluster.eventually("three attempts", has_three).await;
        site.target.set(Mood::Slow);
        cluster.clock.sleep(Duration::from_secs(20)).await;
        let (archive, catalogue) = site.catalogue().await;
        assert!(!catalogue.fulls.is_empty());
        for full in &catalogue.fulls {
            assert!(full.has_sound_end(&archive).await.unwrap(), "{}", full.path);
        }
    });
}

#[test]
fn a_target_that_was_emptied_gets_a_full_snapshot_within_seconds() {
    on_idle_cluster(15, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        site.target.memory.objects().clear();
        let client = site.client();
        set(&client, "a", "v").await;
        cluster.clock.sleep(Duration::from_secs(10)).await;
        let (archive, catalogue) = site.catalogue().await;
        let proof = prove(&archive, catalogue, Until::Latest).await.unwrap();
        assert_eq!(proof.reached.revision, state(&client).await.0);
    });
}

#[test]
fn a_dead_target_delays_no_write_and_a_gap_is_followed_by_a_full_snapshot() {
    on_idle_cluster(11, 3, async |cluster: Cluster| {
        for node in ALL {
            cluster.server(node).limit_history(HistoryLimits { size_max: 1_000, age_ms_max: 1_000 });
        }
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        site.target.set(Mood::Dead);
        assert!(cluster.longest_outage(Duration::from_secs(5)).await < Duration::from_millis(200));
        // The next leader has no pin, and its history is too short.
        cluster.isolate(cluster.leader(&ALL).await);
        cluster.longest_outage(Duration::from_secs(3)).await;
        cluster.world.heal_links();
        cluster.clock.sleep(Duration::from_secs(31)).await;
        let status = site.status().await;
        assert!(status.age_ms > 30_000 && status.error.unwrap().contains("did not answer"));
        site.target.set(Mood::Slow);
        cluster.clock.sleep(Duration::from_secs(10)).await;
        site.backed_up().await;
        assert_eq!(site.status().await.error, None);
        assert_eq!(site.catalogue().await.1.chains().len(), 2);
        let (revision, keys) = state(&site.client()).await;
        assert_eq!(site.restore(Until::Latest).await, revision);
        assert_eq!(state(&site.client()).await.1, keys);
    });
}

#[test]
fn users_are_restored_to_a_time_and_leases_end_there() {
    on_idle_cluster(12, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        let (client, clock) = (site.client(), &cluster.clock);
        let credentials = |name: &str| Credentials { name: name.to_owned(), password: "pass".to_owned() };
        for change in [
            AuthChange::AddUser { name: "root".to_owned(), password: None },
            AuthChange::AddUser { name: "ann".to_owned(), password: Some("pass".to_owned()) },
            AuthChange::AddRole("root".to_owned()),
            AuthChange::GrantRole { user: "root".to_owned(), role: "root".to_owned() },
            AuthChange::Enable,
        ] {
            client.change_auth(change).await.unwrap();
        }
        let lease = client.grant(Duration::from_secs(5)).await.unwrap();
        let put = Operation::put_with("lock", "v", Attach::To(lease.id()));
        client.commit(Transaction::default().then(put)).await.committed().unwrap();
        let users = client.auth(AuthQuestion::Users).await.unwrap();
        clock.sleep(Duration::from_secs(1)).await;
        let before_the_mistake = Until::TimeMs(clock.wall_ms());
        clock.sleep(Duration::from_secs(1)).await;
        client.change_auth(AuthChange::DeleteUser("ann".to_owned())).await.unwrap();
        site.backed_up().await;
        drop(lease);

        site.restore(before_the_mistake).await;
        let client = site.client();
        assert_eq!(client.auth(AuthQuestion::Users).await.unwrap(), users);
        client.authenticate(credentials("ann")).await.unwrap();
        assert!(cluster.get(1, "lock").await.is_some());
        let is_gone = async || cluster.get(1, "lock").await.is_none().then_some(());
        cluster.eventually("the end of the lease", is_gone).await;
        site.restore(Until::Latest).await;
        assert!(site.client().authenticate(credentials("ann")).await.is_err());
    });
}

#[test]
fn earlier_keys_come_from_the_history_and_then_from_the_backups() {
    on_idle_cluster(13, 3, async |cluster: Cluster| {
        for node in ALL {
            cluster.server(node).limit_history(HistoryLimits { size_max: 1 << 20, age_ms_max: 3_000 });
        }
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        let (client, clock) = (site.client(), &cluster.clock);
        let node = KvPastClient::new(cluster.client.remote(address(2)));
        let ask = async |point| loop {
            let request = PastRequest { prefix: key("app/"), point, from: Bytes::new() };
            match node.past_keys(request).timeout(CALL).await.unwrap() {
                PastReply::Reading => {}
                PastReply::Page(page) => {
                    break Ok((
                        page.is_from_backup,
                        page.keys.into_iter().map(|it| it.value).collect::<Vec<_>>(),
                    ));
                }
                PastReply::Unreachable(reason) => break Err(reason),
            }
        };
        set(&client, "other", "v").await;
        set(&client, "app/a", "good").await;
        clock.sleep(Duration::from_secs(6)).await;
        let (revision, time) = (Point::Revision(state(&client).await.0), Point::TimeMs(clock.wall_ms()));
        clock.sleep(Duration::from_secs(1)).await;
        set(&client, "app/a", "bad").await;
        set(&client, "app/b", "bad").await;
        for is_from_backup in [false, true] {
            for point in [revision, time] {
                assert_eq!(ask(point).await, Ok((is_from_backup, vec![key("good")])), "{point:?}");
            }
            clock.sleep(Duration::from_secs(6)).await;
        }
        assert!(ask(Point::TimeMs(1)).await.unwrap_err().contains("the backups begin at revision"));
    });
}

/// Returns a site whose nodes have all lost their data after a write, once its empty cluster warns about that.
async fn after_loss_of_all_volumes(cluster: Cluster) -> Site {
    let site = Site::new(cluster, Schedule::default()).await;
    set(&site.client(), "k", "v").await;
    site.backed_up().await;
    assert!(site.status().await.earlier_clusters.is_empty());

    for node in ALL {
        site.cluster.crash(node);
        site.cluster.wipe(node);
    }
    for node in ALL {
        site.cluster.start(node).await;
        site.back_up(node);
    }
    site.backed_up().await;
    let warns = async || (site.status().await.earlier_clusters == [site.series.to_string()]).then_some(());
    site.cluster.eventually("the warning", warns).await;
    site
}

#[test]
fn an_empty_cluster_reports_and_keeps_earlier_backups_and_a_restored_one_is_quiet() {
    on_idle_cluster(1, 3, async |cluster: Cluster| {
        let site = after_loss_of_all_volumes(cluster).await;
        // Not even a higher revision makes the new cluster pass for the latest.
        for value in ["1", "2", "3"] {
            set(&site.client(), "k", value).await;
        }
        site.backed_up().await;
        let (archive, earlier) = site.catalogue().await;
        let new = archive.series().await.unwrap().into_iter().find(|series| *series != site.series).unwrap();
        assert!(choose(&[earlier, Catalogue::load(&archive, new).await.unwrap()], Until::Latest).is_none());
        let catalogue = Catalogue::load(&archive, new).await.unwrap();
        Pruner::new(Keep { hours: 1, days: 0, weeks: 0 }, Schedule::default().full)
            .prune(&archive, catalogue)
            .await
            .unwrap();

        site.restore(Until::Latest).await;
        assert_eq!(site.cluster.get(1, "k").await, Some(key("v")));
        for node in ALL {
            site.back_up(node);
        }
        for _ in 0..3 {
            site.backed_up().await;
            assert!(site.status().await.earlier_clusters.is_empty());
        }
    });
}

#[test]
fn the_warning_ends_when_the_earlier_backups_are_moved_away() {
    on_idle_cluster(2, 3, async |cluster: Cluster| {
        let site = after_loss_of_all_volumes(cluster).await;
        let (archive, earlier) = site.catalogue().await;
        for artifact in earlier.artifacts().collect::<Vec<_>>() {
            artifact.remove(&archive).await.unwrap();
        }
        let is_quiet = async || site.status().await.earlier_clusters.is_empty().then_some(());
        site.cluster.eventually("the end of the warning", is_quiet).await;
    });
}

#[test]
fn a_clean_stop_uploads_the_last_write_and_does_not_wait_for_a_dead_target() {
    for mood in [Mood::Slow, Mood::Dead] {
        on_cluster(21, 3, async move |cluster: Cluster| {
            // No regular upload falls into the stop.
            let schedule = Schedule { changes: Duration::from_secs(20), ..Schedule::default() };
            let site = Site::new(cluster.clone(), schedule).await;
            let client = site.client();
            site.target.set(mood);
            set(&client, "last", "v").await;
            let (revision, _) = state(&client).await;
            let begun = cluster.clock.now();
            let grace = Duration::from_secs(5);
            for stop in
                ALL.map(|node| cluster.runtime(node).spawn("stop", cluster.server(node).shutdown(grace)))
            {
                stop.await.unwrap().unwrap();
            }
            assert!(cluster.clock.now() - begun < grace + Duration::from_secs(1));
            assert_eq!(site.restore(Until::Latest).await == revision, mood == Mood::Slow);
        });
    }
}

#[test]
fn a_follower_with_a_target_of_its_own_says_so() {
    on_cluster(22, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        let followers = others(cluster.leader(&ALL).await);
        cluster.crash(followers[0]);
        cluster.start(followers[0]).await;
        let local = Arc::new(Memory::default());
        let backups = cluster.server(followers[0]).back_up(local, keys(), site.schedule, Keep::default());
        cluster.runtime(followers[0]).spawn("backups", backups.clone().run());
        set(&site.client(), "k", "v").await;
        assert!(
            cluster.eventually("a warning", async || backups.status().error).await.contains("not shared")
        );
        assert_eq!(cluster.server(followers[1]).backups().unwrap().status().error, None);
    });
}

#[test]
fn a_slow_target_is_not_taken_for_one_that_is_not_shared() {
    on_idle_cluster(22, 3, async |cluster: Cluster| {
        let follower = others(cluster.leader(&ALL).await)[0];
        set(&cluster.library(), "k", "before the backups").await;
        let mood = Mutex::new(Mood::Crawling);
        let target = Arc::new(Moody { clock: cluster.clock.clone(), memory: Memory::default(), mood });
        for node in ALL {
            let backups =
                cluster.server(node).back_up(target.clone(), keys(), Schedule::default(), Keep::default());
            cluster.runtime(node).spawn("backups", backups.run());
        }
        let status = || cluster.server(follower).backups().unwrap().status();

        cluster.clock.sleep(CRAWL).await;
        assert_eq!((status().verified_revision, status().error), (None, None));
        target.set(Mood::Slow);
        cluster.eventually("a verified backup", async || status().verified_revision).await;

        target.set(Mood::Full);
        set(&cluster.library(), "k", "later").await;
        let warning = cluster.eventually("a warning", async || status().error).await;
        assert!(warning.contains("late") && !warning.contains("not shared"), "{warning}");
    });
}

#[test]
fn a_leader_leaves_a_series_to_which_a_copy_has_uploaded() {
    on_cluster(23, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        let (archive, catalogue) = site.catalogue().await;
        let begin = catalogue.fulls[0].end;
        let end = Position { index: begin.index + 1, revision: begin.revision + 1 };
        let mut copy = ArtifactWriter::new(&archive, Heading::new(site.series, Kind::Changes(begin), end));
        copy.add(&Record::Revision { revision: end.revision, time_ms: 1 }).await.unwrap();
        copy.finish().await.unwrap();

        set(&site.client(), "real", "v").await;
        let (_, keys) = state(&site.client()).await;
        let moved =
            async || archive.series_of(site.series.cluster).await.ok()?.pop().filter(|it| *it != site.series);
        let series = cluster.eventually("another series", moved).await;
        let site = Site { series, ..site };
        site.backed_up().await;
        assert_eq!(site.status().await.moved_to, Some(series.to_string()));
        site.restore(Until::Latest).await;
        assert_eq!(state(&site.client()).await.1, keys);
    });
}

#[test]
fn a_restart_of_all_nodes_leaves_no_gap_although_leases_have_changed() {
    on_cluster(24, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        let mut granted = Vec::new();
        for _ in 0..sweep::pick(2, 3) {
            site.target.set(Mood::Dead);
            let client = site.client();
            for _ in 0..30 {
                change(&client, &cluster.clock, &mut granted).await;
            }
            for node in ALL {
                cluster.crash(node);
            }
            site.target.set(Mood::Slow);
            for node in ALL {
                cluster.start(node).await;
                site.back_up(node);
            }
            site.backed_up().await;
        }
        assert_eq!(site.catalogue().await.1.fulls.len(), 1, "one chain has every revision");
        let last_leases = leases(&site.client()).await;
        site.restore(Until::Latest).await;
        assert_eq!(leases(&site.client()).await, last_leases);
    });
}

#[test]
fn a_follower_finds_a_damaged_piece_and_the_leader_replaces_it() {
    for folder in ["/full/", "/changes/"] {
        on_idle_cluster(25, 3, async move |cluster: Cluster| {
            let site = Site::new(cluster.clone(), Schedule::default()).await;
            let client = site.client();
            for name in ["a", "b"] {
                set(&client, name, "v").await;
                site.backed_up().await;
            }
            let (revision, keys) = state(&client).await;
            let follower = cluster.server(others(cluster.leader(&ALL).await)[0]);
            let status = || follower.backups().unwrap().status();
            let is_verified = || status().verified_revision == Some(revision) && status().error.is_none();
            cluster.eventually("a verification", async || is_verified().then_some(())).await;
            assert_eq!(site.status().await.verified_age_ms, None, "the uploader's word does not count");

            {
                let mut objects = site.target.memory.objects();
                let (_, object) = objects.iter_mut().find(|(name, _)| name.contains(folder)).unwrap();
                *object = object.iter().map(|byte| byte ^ 1).collect();
            }
            // The leader cannot replace it yet.
            site.target.set(Mood::Full);
            cluster.clock.sleep(Duration::from_secs(60)).await;
            assert!(status().error.unwrap().contains("is damaged"));
            site.target.set(Mood::Slow);
            cluster.clock.sleep(Duration::from_secs(60)).await;
            assert!(is_verified(), "{:?}", status());
            site.restore(Until::Latest).await;
            assert_eq!(state(&site.client()).await.1, keys);
        });
    }
}

#[test]
fn a_failed_retention_stays_visible_and_runs_again_on_a_full_target() {
    on_idle_cluster(26, 3, async |cluster: Cluster| {
        let schedule = Schedule { full: Duration::from_secs(5), ..Schedule::default() };
        let site = Site::new(cluster.clone(), schedule).await;
        let client = site.client();
        let full_count =
            || site.target.memory.objects().keys().filter(|name| name.contains("/full/")).count();
        site.target.set(Mood::Unremovable);
        while full_count() < 5 {
            set(&client, "k", "v").await;
            cluster.clock.sleep(Duration::from_secs(1)).await;
        }
        site.backed_up().await;
        assert!(site.status().await.error.unwrap().contains("old backups cannot be removed"));

        site.target.set(Mood::Full);
        set(&client, "k", "v").await;
        cluster.eventually("the retention", async || (full_count() <= 2).then_some(())).await;
        let all_failures =
            || ALL.map(|node| cluster.server(node).backups().unwrap().failure_count()).iter().sum::<u64>();
        cluster.clock.sleep(Duration::from_secs(60)).await;
        let before = all_failures();
        cluster.clock.sleep(Duration::from_secs(60)).await;
        assert!((1..=6).contains(&(all_failures() - before)), "the attempts back off");
    });
}
