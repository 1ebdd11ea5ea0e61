//! Backups of three nodes in a simulated world, with a target that is slow, fails and hangs.

mod month;

use std::collections::BTreeMap;
use std::time::Duration;

use kv_backup::{Catalogue, Keep, Pruner, Until};
use kv_client::api::{
    Attach, AuthChange, AuthQuestion, Consistency, Credentials, Item, KeyRange, LeasesRequest, Operation,
    Transaction,
};
use kv_client::{Client, CommitOutcome};
use kv_server_cluster::backup::Schedule;
use raft_node::machine::HistoryLimits;
use rpc_core::runtime::Runtime;
use rpc_core::sim::sweep;

use crate::support::backups::{Mood, Site, set, state};
use crate::support::cluster::{ALL, Cluster, key, on_cluster, on_idle_cluster, others};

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
                    site.start(leader).await;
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
        site.start(leader).await;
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
            site.start(node).await;
        }
        set(&site.client(), "lost", "v").await;
        site.backed_up().await;
        for node in ALL {
            cluster.crash(node);
        }

        let site = Site { cluster: images, ..site };
        site.target.set(Mood::Dead);
        for node in ALL {
            site.start(node).await;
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
fn a_dead_target_delays_no_write_and_a_gap_is_followed_by_a_full_snapshot() {
    on_idle_cluster(11, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        for node in ALL {
            cluster.server(node).node().limit_history(HistoryLimits { size_max: 1_000, age_ms_max: 1_000 });
        }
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

/// Returns a site whose nodes have all lost their data after a write, and have started over.
async fn after_loss_of_all_volumes(cluster: Cluster) -> Site {
    let site = Site::new(cluster, Schedule::default()).await;
    set(&site.client(), "k", "v").await;
    site.backed_up().await;

    for node in ALL {
        site.cluster.crash(node);
        site.cluster.wipe(node);
    }
    for node in ALL {
        site.start(node).await;
    }
    site.backed_up().await;
    site
}

#[test]
fn a_cluster_that_has_started_over_keeps_the_earlier_backups() {
    on_idle_cluster(1, 3, async |cluster: Cluster| {
        let site = after_loss_of_all_volumes(cluster).await;
        for value in ["1", "2", "3"] {
            set(&site.client(), "k", value).await;
        }
        site.backed_up().await;
        let (archive, _) = site.catalogue().await;
        let new = archive.series().await.unwrap().into_iter().find(|series| *series != site.series).unwrap();
        let catalogue = Catalogue::load(&archive, new).await.unwrap();
        Pruner::new(Keep { hours: 1, days: 0, weeks: 0 }, Schedule::default().full)
            .prune(&archive, catalogue)
            .await
            .unwrap();

        site.restore(Until::Latest).await;
        assert_eq!(site.cluster.get(1, "k").await, Some(key("v")));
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
                site.start(node).await;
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
