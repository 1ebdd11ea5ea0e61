//! Helpers of the tests in `backups`.

use std::ops::Range;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use kv_backup::{
    Archive, Catalogue, Keep, Keys, Listing, Memory, Reader, Reply, Series, Target, Until, prove,
};
use kv_client::Client;
use kv_client::api::{BackupStatus, Item, KeyRange, Operation, Transaction, Wanted};
use kv_server::offline;
use kv_server::server::BackupOptions;
use kv_server_cluster::backup::Schedule;
use raft_node::offline::Founder;
use rpc_core::runtime::Runtime;
use rpc_core::security::{KeySet, Security, SharedKey};

use crate::support::cluster::{ALL, Cluster, address, key};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mood {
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
pub(crate) const CRAWL: Duration = Duration::from_secs(14);

pub(crate) struct Moody {
    pub(crate) clock: Runtime,
    pub(crate) memory: Memory,
    pub(crate) mood: Mutex<Mood>,
}

impl Moody {
    pub(crate) fn set(&self, mood: Mood) {
        *self.mood.lock().unwrap() = mood;
    }

    pub(crate) fn is_unlucky(&self) -> bool {
        *self.mood.lock().unwrap() == Mood::Flaky && self.clock.random_u64().is_multiple_of(6)
    }

    pub(crate) fn perform<'a, T: Send + 'a>(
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
pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(crate) target: Arc<Moody>,
    pub(crate) schedule: Schedule,
    pub(crate) series: Series,
    pub(crate) next_port: AtomicU16,
}

pub(crate) fn keys() -> Keys {
    Keys::new(&KeySet::one(SharedKey::new([9; 32])))
}

/// Starts a crashed node, and runs its backups.
pub(crate) async fn start_backing_up(
    cluster: &Cluster,
    node: u64,
    target: Arc<dyn Target>,
    schedule: Schedule,
) {
    let backups = BackupOptions { target, keys: keys(), schedule, keep: Keep::default() };
    cluster.start_with(node, |config| config.backups = Some(backups)).await;
    cluster.runtime(node).spawn("backups", Arc::clone(cluster.server(node).backups().unwrap()).run());
}

impl Site {
    /// Restarts the nodes with backups.
    pub(crate) async fn new(cluster: Cluster, schedule: Schedule) -> Self {
        let moody =
            Moody { clock: cluster.clock.clone(), memory: Memory::default(), mood: Mutex::new(Mood::Slow) };
        let target = Arc::new(moody);
        for node in ALL {
            cluster.crash(node);
            start_backing_up(&cluster, node, target.clone(), schedule).await;
        }
        let leader = cluster.leader(&ALL).await;
        let series = Series { cluster: cluster.server(leader).node().cluster().unwrap(), rollbacks: 0 };
        let site = Self { cluster, target, schedule, series, next_port: 9_001.into() };
        site.backed_up().await;
        site
    }

    /// Starts a crashed node with the backups of the site.
    pub(crate) async fn start(&self, node: u64) {
        start_backing_up(&self.cluster, node, self.target.clone(), self.schedule).await;
    }

    pub(crate) fn client(&self) -> Client {
        self.cluster.connect(self.next_port.fetch_add(1, Ordering::Relaxed), Security::insecure()).0
    }

    pub(crate) async fn status(&self) -> BackupStatus {
        self.cluster.server(self.cluster.leader(&ALL).await).backups().unwrap().status()
    }

    /// Waits until the leader says that the backups have all that is committed now.
    pub(crate) async fn backed_up(&self) {
        let begun = self.cluster.clock.now();
        let is_current = async || {
            let status = self.status().await;
            let is_newer = Duration::from_millis(status.age_ms + 1) < self.cluster.clock.now() - begun;
            status.revision.filter(|_| is_newer)
        };
        self.cluster.eventually("a current backup", is_current).await;
    }

    pub(crate) async fn catalogue(&self) -> (Archive, Catalogue) {
        self.target.set(Mood::Slow);
        let archive = Archive::new(self.cluster.clock.clone(), self.target.clone(), keys());
        let catalogue = Catalogue::load(&archive, self.series).await.unwrap();
        (archive, catalogue)
    }

    /// Destroys all nodes, and makes a new cluster from the backups. Returns the restored revision.
    pub(crate) async fn restore(&self, until: Until) -> u64 {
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

pub(crate) async fn set(client: &Client, name: &str, value: &str) {
    client
        .commit(Transaction::default().then(Operation::put(key(name), key(value))))
        .await
        .committed()
        .unwrap();
}

/// Returns all keys, and their revision.
pub(crate) async fn state(client: &Client) -> (u64, Vec<Item>) {
    loop {
        if let Ok((items, at)) = client.read_all(KeyRange::of_prefix(""), Wanted::Values).await {
            return (at.revision, items);
        }
    }
}
