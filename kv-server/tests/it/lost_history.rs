//! Damage in old versions of which no member has a copy: it costs a part of the history, and nothing else.

use std::time::Duration;

use bytes::Bytes;
use kv_client::Outcome;
use kv_client::api::{
    At, Consistency, KeyRange, KvError, ReadRequest, VersionsRequest, Wanted, WatchRequest,
};
use kv_server::server::ServerConfig;
use kv_server_node::types::{Error, RequestContext};
use raft_node::config::Timers;

use crate::support::cluster::{ALL, CALL, Cluster, DEADLINE, key, others, simulate};

/// Beginning of the values that get damaged.
const MARKER: &str = "<old value>";
/// Sizes of a value that lies in the row of its version, and of one in pieces.
const SIZES: [usize; 2] = [300, 17_000];

/// Runs `test` on a cluster whose values are in journal files.
fn run<F: Future<Output = ()> + Send + 'static>(
    count: u64,
    test: impl FnOnce(Cluster) -> F + Send + 'static,
) {
    let configure = |config: &mut ServerConfig| {
        config.node.timers = Timers::for_round_trip(Duration::from_millis(600));
    };
    simulate(1, 0, configure, async move |cluster: Cluster| {
        let cluster = cluster.with_journals(count).await;
        // From its first save on, a store keeps the values in its files.
        put(&cluster, "first", "1").await;
        save(&cluster, count).await;
        test(cluster).await;
    });
}

async fn put(cluster: &Cluster, name: &str, value: &str) -> u64 {
    match cluster.library().put(key(name), key(value)).await {
        Outcome::Committed { revision, .. } => revision,
        outcome => panic!("{outcome:?}"),
    }
}

async fn save(cluster: &Cluster, count: u64) {
    for node in 1..=count {
        cluster.get(node, "first").await;
        cluster.server(node).node().defragment().await.unwrap();
    }
}

/// Writes a marked value and replaces it. Returns both revisions.
async fn overwrite(cluster: &Cluster, name: &str, size: usize) -> (u64, u64) {
    (put(cluster, name, &format!("{MARKER}{}", ".".repeat(size))).await, put(cluster, name, "new").await)
}

async fn read_at(cluster: &Cluster, node: u64, name: &str, revision: u64) -> Result<Bytes, Error> {
    let request = ReadRequest {
        keys: KeyRange::of_key(key(name)),
        at: Some(At { cluster: None, revision }),
        limit: 1,
        what: Wanted::Values,
        consistency: Consistency::Stale,
    };
    let mut page = cluster.port(node).read(RequestContext::internal(), request).await?;
    Ok(page.items.remove(0).value.unwrap())
}

/// Checks that the history of a node begins at `oldest`, which has replaced the value of `name`.
async fn assert_begins_at(cluster: &Cluster, node: u64, name: &str, oldest: u64) {
    assert_eq!(cluster.get(node, name).await.unwrap(), "new");
    let before = read_at(cluster, node, name, oldest - 1).await;
    assert!(
        matches!(before, Err(Error::Store(KvError::Compacted { after })) if after == oldest),
        "{before:?}"
    );
    assert_eq!(read_at(cluster, node, name, oldest).await.unwrap(), "new");

    let watch = |after| cluster.at(node).watch(WatchRequest { keys: KeyRange::default(), after, wait_ms: 0 });
    assert!(watch(oldest - 2).timeout(CALL).await.is_err());
    watch(oldest).timeout(CALL).await.unwrap();

    let request = VersionsRequest { key: key(name), before: None, limit: 10 };
    let history = cluster.port(node).history(RequestContext::internal(), request).await.unwrap().versions;
    assert_eq!((history.versions.len(), history.oldest), (1, oldest));
}

fn lost_count(cluster: &Cluster, node: u64) -> u64 {
    cluster.server(node).node().condition().lost_version_count
}

async fn scrub(cluster: &Cluster, node: u64) {
    let server = cluster.server(node);
    let last = server.node().condition().scrubbed_ms;
    server.node().set_scrub_interval(Duration::ZERO);
    cluster.eventually("a pass", async || (server.node().condition().scrubbed_ms > last).then_some(())).await;
    server.node().set_scrub_interval(Duration::MAX);
}

async fn assert_same_states(cluster: &Cluster) {
    let hash = |node| cluster.server(node).node().status().state_hash;
    cluster.eventually("one state", async || (hash(1) == hash(2) && hash(2) == hash(3)).then_some(())).await;
}

#[test]
fn a_single_node_serves_on_and_starts_again() {
    for (size, is_read_first) in SIZES.into_iter().zip([false, true]) {
        run(1, async move |cluster: Cluster| {
            let (old, new) = overwrite(&cluster, "k", size).await;
            save(&cluster, 1).await;
            cluster.rot(1, MARKER);
            if is_read_first {
                assert!(read_at(&cluster, 1, "k", old).await.is_err());
            }
            scrub(&cluster, 1).await;
            assert_begins_at(&cluster, 1, "k", new).await;

            cluster.crash(1);
            cluster.start(1).await;
            assert_begins_at(&cluster, 1, "k", new).await;
            assert_eq!(lost_count(&cluster, 1), 1);
        });
    }
}

#[test]
fn a_damaged_entry_that_the_state_contains_is_purged() {
    run(1, async |cluster: Cluster| {
        let (_, new) = overwrite(&cluster, "k", 5_000).await;
        save(&cluster, 1).await;
        // The entry is then no longer in memory.
        cluster.crash(1);
        cluster.start(1).await;
        cluster.get(1, "k").await;
        cluster.rot(1, MARKER);
        scrub(&cluster, 1).await;
        assert_begins_at(&cluster, 1, "k", new).await;
    });
}

#[test]
fn a_start_does_without_several_old_versions_and_a_snapshot_drops_them() {
    run(1, async |cluster: Cluster| {
        overwrite(&cluster, "a", 300).await;
        overwrite(&cluster, "b", 17_000).await;
        let (_, new) = overwrite(&cluster, "c", 300).await;
        save(&cluster, 1).await;
        cluster.crash(1);
        cluster.rot(1, MARKER);
        cluster.start(1).await;
        assert_begins_at(&cluster, 1, "c", new).await;
        assert_eq!(lost_count(&cluster, 1), 3);

        let server = cluster.server(1);
        server.node().backup(cluster.runtime(1).now() + DEADLINE).await.unwrap();
        assert_eq!(lost_count(&cluster, 1), 0);
        cluster.crash(1);
        cluster.start_with(1, |config| config.node.engine.verify = true).await;
        assert_eq!(cluster.get(1, "a").await.unwrap(), "new");
    });
}

#[test]
fn members_that_have_lost_the_same_version_keep_one_state() {
    run(3, async |cluster: Cluster| {
        let (_, new) = overwrite(&cluster, "k", 300).await;
        save(&cluster, 3).await;
        let leader = cluster.leader(&ALL).await;
        let stopped = others(leader)[0];
        cluster.crash(stopped);
        for node in ALL {
            cluster.rot(node, MARKER);
        }
        cluster.start(stopped).await;
        for node in ALL {
            assert_begins_at(&cluster, node, "k", new).await;
        }
        assert_same_states(&cluster).await;

        cluster.server(leader).node().backup(cluster.runtime(leader).now() + DEADLINE).await.unwrap();
        assert_same_states(&cluster).await;
        assert_eq!(ALL.map(|node| lost_count(&cluster, node)), [0; 3]);
    });
}

#[test]
fn a_version_comes_back_with_the_member_that_has_it() {
    run(3, async |cluster: Cluster| {
        let (old, new) = overwrite(&cluster, "k", 300).await;
        save(&cluster, 3).await;
        cluster.crash(3);
        for node in [1, 2] {
            cluster.rot(node, MARKER);
        }
        scrub(&cluster, 1).await;
        assert_begins_at(&cluster, 1, "k", new).await;

        cluster.start(3).await;
        cluster.get(3, "k").await;
        scrub(&cluster, 1).await;
        assert!(read_at(&cluster, 1, "k", old).await.unwrap().starts_with(MARKER.as_bytes()));
    });
}
