//! Weeks of cluster time with constant live data. The idle time of each day is skipped.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_backup::{Archive, Catalogue, Until};
use kv_client::Client;
use kv_client::api::{Attach, Operation, Transaction};
use kv_server_cluster::backup::Schedule;
use raft_node::config::LogRetention;
use rpc_core::sim::sweep;

use crate::support::backups::{Mood, Site, keys, state};
use crate::support::cluster::{ALL, CALL, Cluster, key, put, simulate};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Sizes of all that could grow, by name.
type Sizes = BTreeMap<String, u64>;

/// Does what clients and operators do in a day. They clean up nothing but their keys.
async fn work(site: &Site, client: &Client, day: u64) {
    let cluster = &site.cluster;
    for node in ALL {
        // This load would take years to reach the usual limit.
        cluster.server(node).node().keep_notes(1_024);
    }
    let (leader, abandoned) = cluster.session_of_leader().await;
    abandoned.write(leader, 1, put("status", &format!("{day:03}"))).await;

    let granted = client.commit(Transaction { grant_ms: Some(3_600_000), ..Transaction::default() }).await;
    let lease = Attach::To(granted.committed().unwrap().lease.unwrap());
    let jobs = Transaction::default()
        .then(Operation::put_with(key(&format!("workers/{day:03}")), "ready", lease))
        .then(Operation::put(format!("jobs/{day:03}"), "x".repeat(20_000)))
        .then(Operation::delete(format!("jobs/{:03}", day - 1)));
    client.commit(jobs).await.committed().unwrap();
    cluster.server(leader).node().backup(cluster.runtime(leader).now() + CALL).await.unwrap();
    site.backed_up().await;
}

/// Lets the rest of the day pass, and restarts the leader. The next one finds that a full backup is due.
async fn pass_night(site: &Site, day: u64) {
    let cluster = &site.cluster;
    let leader = cluster.leader(&ALL).await;
    for node in ALL {
        cluster.world.jump_wall_clock(node, DAY.as_millis() as i64);
    }
    let dawn_ms = cluster.runtime(leader).wall_ms() - DAY.as_millis() as u64 / 2;
    assert!(cluster.server(leader).node().skip_time(DAY).await);
    cluster.crash(leader);
    site.start(leader).await;
    // A simulated machine starts with the right date.
    cluster.world.jump_wall_clock(leader, day as i64 * DAY.as_millis() as i64);

    let is_new = async || catalogue_now(site).await.fulls.pop().filter(|full| full.time_ms >= dawn_ms);
    cluster.eventually("a new full backup", is_new).await;
}

async fn catalogue_now(site: &Site) -> Catalogue {
    let archive = Archive::new(site.cluster.clock.clone(), site.target.clone(), keys());
    Catalogue::load(&archive, site.series).await.unwrap()
}

/// Raises each of `sizes` to the largest that a node has now.
fn measure(site: &Site, sizes: &mut Sizes) {
    let mut note = |name: &str, size: u64| {
        let largest = sizes.entry(name.to_owned()).or_default();
        *largest = size.max(*largest);
    };
    note("backup objects", site.target.memory.objects().len() as u64);
    for node in ALL {
        let measures = site.cluster.server(node).measure();
        note("sessions", measures.status.sessions as u64);
        note("leases", measures.leases as u64);
        note("revisions", measures.revision - measures.revision_oldest);
        note("memory of the history", measures.history.memory_size);

        let disk = site.cluster.disk_image(node);
        note("files", disk.files.list().unwrap().len() as u64);
        for tree in disk.store.trees().unwrap() {
            // The name has the generation of the state, and the first byte of a key is its class.
            let name = tree.replace(char::is_numeric, "");
            let rows = disk.store.range(&tree, &[], None, usize::MAX).unwrap();
            for class in rows.chunk_by(|(one, _), (next, _)| one[0] == next[0]) {
                note(&format!("rows of {name}, class {}", class[0].0[0]), class.len() as u64);
            }
        }
    }
}

#[test]
fn every_table_levels_off_within_a_month() {
    // A month is compared with the next. The log peaks only on rare days: a new leader skips a purge while a member is down.
    let days = sweep::pick(60, 366);
    let configure = |config: &mut kv_server::server::ServerConfig| {
        config.node.log = LogRetention { entries: 16, ..config.node.log };
    };
    simulate(1, 3, configure, async move |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule { full: DAY, ..Schedule::default() }).await;
        site.target.set(Mood::Prompt);
        let (mut early, mut late) = (Sizes::new(), Sizes::new());
        for day in 1..=days {
            work(&site, &site.client(), day).await;
            measure(&site, if day <= days / 2 { &mut early } else { &mut late });
            pass_night(&site, day).await;
        }

        // What grows with time has doubled.
        for (name, size) in &late {
            let before = early.get(name).copied().unwrap_or(0);
            assert!(*size <= before + before / 3 + 1, "{name} grow: {early:#?}, and then {late:#?}");
        }
        let (_, items) = state(&site.client()).await;
        assert_eq!(items.len(), 2, "the last job and the status");
        site.backed_up().await;
        site.restore(Until::Latest).await;
        assert_eq!(state(&site.client()).await.1, items);
    });
}
