//! Clients of etcd's API at the gRPC ports of all nodes: some send `requests` about a few shared keys, one holds
//! `leases`, and some are `watchers`. A `follower` records the changes without the port, for [`crate::checker::etcd`].

mod caller;
mod client;
mod follower;
mod generator;
mod leases;
mod registers;
mod requests;
mod watchers;

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kv_client::api::KeyRange;
use rpc_core::random::SeededRandom;

use self::caller::Caller;
use self::follower::Follower;
use super::Worker;

/// State of all clients of the ports.
struct Shared {
    /// Prefix of all their keys.
    prefix: String,
    /// Revision at their start. The history of an upgraded cluster may begin after 1.
    first: i64,
    /// Highest revision in an answer.
    revision: AtomicI64,
    /// Revision up to which the follower has recorded the changes. A compaction beyond it would hide some from the checker.
    recorded: AtomicI64,
    /// Number of requests about the shared keys.
    requests: AtomicU64,
    /// Revision that all watches must reach; set once all writes have ended.
    target: OnceLock<i64>,
}

pub(super) async fn run(mut worker: Worker) {
    let clock = worker.recorder.clock().clone();
    let prefix = worker.recorder.key("grpc/");
    let Some(mut follower) = Follower::begin(&mut worker, &prefix).await else {
        return worker.recorder.contradiction("the keys of the gRPC clients could never be read".to_owned());
    };
    let first = follower.revision();
    let revision = AtomicI64::new(first);
    let shared = Arc::new(Shared {
        prefix,
        first,
        revision,
        recorded: AtomicI64::new(first),
        requests: AtomicU64::new(0),
        target: OnceLock::new(),
    });

    let mut writers =
        vec![clock.spawn("grpc leases", leases::run(Caller::beside(&mut worker, &shared, WINDOW)))];
    for _ in 0..CLIENTS {
        writers
            .push(clock.spawn("grpc requests", requests::run(Caller::beside(&mut worker, &shared, WINDOW))));
    }
    let watchers = [WINDOW, SMALL_WINDOW].map(|window| {
        clock.spawn("grpc watcher", watchers::run(Caller::beside(&mut worker, &shared, window)))
    });
    let last = Caller::beside(&mut worker, &shared, WINDOW);
    let clients = async {
        join_all(writers).await;
        requests::probe_every_port(last).await;
        shared.target.get_or_init(|| shared.revision());
        join_all(watchers).await;
    };
    follower.follow_during(clients, &shared.recorded).await;
    follower.finish().await;
}

impl Shared {
    fn revision(&self) -> i64 {
        self.revision.load(Ordering::Relaxed)
    }

    /// Draws a recent revision.
    fn past(&self, random: &mut SeededRandom) -> i64 {
        (self.revision() - random.below(PAST_MAX).cast_signed()).max(self.first)
    }

    /// Returns the shared keys that are in use now, ascending. No other key is between them.
    fn keys(&self) -> Vec<Bytes> {
        let generation = self.requests.load(Ordering::Relaxed) / REQUESTS_PER_GENERATION;
        (0..KEYS).map(|number| format!("{}{generation}/{number}", self.prefix).into()).collect()
    }

    /// Returns the first key and the end of the range of all keys whose names begin with `name`.
    fn folder(&self, name: &str) -> (Bytes, Bytes) {
        let KeyRange { from, to } = KeyRange::of_prefix(format!("{}{name}", self.prefix));
        (from, to.expect("a prefix of text has an end"))
    }
}

/// Returns whether the faults have been over for so long that everything should have succeeded.
fn has_given_up(worker: &Worker) -> bool {
    worker.recorder.clock().now() >= worker.end.time() + RECOVERY_MAX
}

/// Number of clients that send requests about the shared keys.
const CLIENTS: usize = 3;
/// Number of shared keys in use at once.
const KEYS: usize = 5;
/// Number of requests after which the shared keys are replaced.
const REQUESTS_PER_GENERATION: u64 = 100;
/// Maximum number of revisions by which a read, a new watch or a compaction goes back.
const PAST_MAX: u64 = 60;
/// Flow-control window of a stream, in bytes.
const WINDOW: u32 = 1 << 20;
/// Window of a watcher for which the port often has to wait.
const SMALL_WINDOW: u32 = 512;
/// Time after the faults within which every port must serve, every token resolve, and every watch catch up.
const RECOVERY_MAX: Duration = Duration::from_secs(30);
