//! Backups of three nodes in a simulated world, with a target that is slow, fails and hangs.

mod month;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv_backup::{ArtifactWriter, Heading, Kind, Memory, Position, Until, prove};
use kv_client::api::{KvBackupClient, PastReply, PastRequest, Point};
use kv_server_cluster::backup::Schedule;
use kv_server_machine::record::Record;
use kv_server_node::types::RequestContext;
use raft_node::machine::HistoryLimits;

use crate::support::backups::{CRAWL, Mood, Moody, Site, set, start_backing_up, state};
use crate::support::cluster::{ALL, CALL, Cluster, address, key, on_cluster, on_idle_cluster, others};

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
        site.start(leader).await;
        set(&client, "b", "v").await;
        site.backed_up().await;
        let (revision, _) = state(&client).await;
        let (archive, catalogue) = site.catalogue().await;
        assert!(catalogue.segments.iter().filter(|it| it.begin().revision == 1).count() > 1);
        assert_eq!(prove(&archive, catalogue, Until::Latest).await.unwrap().reached.revision, revision);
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
fn earlier_keys_come_from_the_history_and_then_from_the_backups() {
    on_idle_cluster(13, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        for node in ALL {
            cluster.server(node).node().limit_history(HistoryLimits { size_max: 1 << 20, age_ms_max: 3_000 });
        }
        let (client, clock) = (site.client(), &cluster.clock);
        let node = KvBackupClient::new(cluster.client.remote(address(2)));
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

        cluster.port(2).compact(RequestContext::internal(), state(&client).await.0).await.unwrap();
        for point in [revision, time] {
            assert!(ask(point).await.unwrap_err().contains("is compacted"), "{point:?}");
        }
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
        start_backing_up(&cluster, followers[0], Arc::new(Memory::default()), site.schedule).await;
        let backups = cluster.server(followers[0]).backups().unwrap().clone();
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
        set(&cluster.library(), "k", "before the backups").await;
        let mood = Mutex::new(Mood::Crawling);
        let target = Arc::new(Moody { clock: cluster.clock.clone(), memory: Memory::default(), mood });
        for node in ALL {
            cluster.crash(node);
            start_backing_up(&cluster, node, target.clone(), Schedule::default()).await;
        }
        let follower = others(cluster.leader(&ALL).await)[0];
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
