//! Two sites of three nodes in a simulated world: one follows the other, and takes over.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    Age, At, Attach, AuthChange, AuthQuestion, FollowOrder, FollowPhase, Following, InspectRequest, KeyRange,
    KvBackupClient, KvError, Operation, PastReply, PastRequest, Point, RenewRequest, Standby, VALUE_SIZE_MAX,
};
use kv_client::{Client, Outcome, Refusal};
use rpc_core::security::Security;

use crate::support::cluster::{ALL, DEADLINE, address};
use crate::support::follow::{STANDBY, Site, on_two_sites, read_at};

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

        let node: KvBackupClient = standby.client.service(address(standby.cluster.leader(&STANDBY).await));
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

/// Waits for a halt, and checks that the keys of the source were the reason, and not its lineage.
async fn await_halt_by_keys(standby: &Site) {
    let halted = standby.until("a halt", |it| matches!(it.phase, FollowPhase::Halted(_))).await;
    assert_matches!(halted.phase, FollowPhase::Halted(reason) if reason.contains("key"));
}

#[test]
fn it_keeps_its_copy_if_the_source_has_lost_writes_and_compacted() {
    // The source gives the lost revisions to a new key, to an old one, or to one that it deletes again.
    for (has_old_key, deletes) in [(false, false), (true, false), (false, true)] {
        on_two_sites(async move |source, standby| {
            if has_old_key {
                source.put("heartbeat", "").await;
            }
            source.crash();
            let images = source.cluster.copy();
            source.restart().await;
            for name in ["order/1", "order/2"] {
                source.put(name, "paid").await;
            }
            standby.follow(&source).await;
            let (revision, copy) = standby.state().await;
            standby.set_cut(&source, true);
            let lost = source.tip().await;
            source.crash();

            let client = source.cluster.connect(9_100, Security::insecure()).0;
            let source = Site { cluster: images, client, ..source };
            source.restart().await;
            source.outlive(lost).await;
            for _ in 0..5 {
                source.put("heartbeat", "").await;
            }
            if deletes {
                source.commit([Operation::delete("heartbeat")]).await;
            }
            source.compact().await;
            standby.set_cut(&source, false);
            await_halt_by_keys(&standby).await;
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
fn a_source_that_is_replaced_during_a_new_copy_does_not_get_it_installed_if_no_lineage_shows_that() {
    on_two_sites(async |source, standby| {
        source.crash();
        let images = source.cluster.copy();
        source.restart().await;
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
        let copied = source.tip().await;
        source.crash();
        let other = Site {
            client: source.cluster.connect(9_100, Security::insecure()).0,
            cluster: images,
            nodes: ALL,
        };
        other.restart().await;
        other.outlive(copied).await;
        other.put("other", "").await;
        fill(&other).await;
        other.crash();
        source.restart().await;
        fill(&source).await;

        standby.set_cut(&source, false);
        let leader = standby.cluster.server(standby.cluster.leader(&standby.nodes).await);
        while leader.follow_status().unwrap().following.unwrap().copied_keys.is_none_or(|count| count == 0) {
            standby.cluster.clock.sleep(Duration::from_millis(1)).await;
        }
        source.crash();
        other.restart().await;
        await_halt_by_keys(&standby).await;
        assert_eq!(standby.client.read(read_at(revision)).await.unwrap().items, copy);
    });
}
