//! `top`, `slow` and the split in a trace. Each scenario plants one cause, and checks that it is named.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::Changes;
use kv_client::api::{
    Access, AuthError, Caller, KeyRange, KvExtensionsClient, Operation, TraceRequest, Transaction, Wanted,
};
use kv_client::load::{Cause, ClusterLoad};
use kv_port::{Node as _, RequestContext};
use rpc_core::driver::fault::LinkPolicy;

use crate::cluster::{ALL, CALL, Cluster, address, on_cluster, on_idle_cluster, others, put};
use crate::users;

const SLOW_SYNC: Duration = Duration::from_millis(80);

async fn load(cluster: &Cluster, node: u64) -> ClusterLoad {
    cluster.port(node).cluster_load(RequestContext::new(Caller::Root)).await.unwrap()
}

/// Writes for a few seconds, and checks the member and cause that are named then.
async fn assert_blamed(cluster: &Cluster, expected: Option<(u64, Cause)>) {
    cluster.longest_outage(Duration::from_secs(5)).await;
    let report = load(cluster, 1).await.slow();
    assert_eq!(report.members.len(), 3, "{report:#?}");
    assert_eq!(report.verdict.member.zip(report.verdict.cause), expected, "{report:#?}");
}

fn delay_links(cluster: &Cluster, node: u64) {
    let slow = LinkPolicy { delay_min_us: 30_000, delay_max_us: 30_000, ..LinkPolicy::default() };
    for other in others(node) {
        cluster.world.set_link(node, other, slow);
        cluster.world.set_link(other, node, slow);
    }
}

#[test]
fn a_healthy_cluster_has_no_culprit_and_a_silent_member_is_named() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        assert_blamed(&cluster, None).await;

        let lost = others(leader)[0];
        cluster.crash(lost);
        let report = load(&cluster, leader).await.slow();
        assert_eq!((report.missing.len(), report.verdict.cause), (1, None));
        assert!(report.verdict.message.contains(&address(lost).to_string()), "{report:#?}");
    });
}

#[test]
fn a_slow_disk_is_named_at_the_leader_and_at_a_follower() {
    for at_leader in [true, false] {
        on_idle_cluster(2, 3, move |cluster: Cluster| async move {
            let leader = cluster.leader(&ALL).await;
            let slow = if at_leader { leader } else { others(leader)[0] };
            // The fault is new, so the mean of the minute hardly shows it.
            cluster.clock.sleep(Duration::from_secs(50)).await;
            cluster.set_sync_time(slow, SLOW_SYNC);
            assert_blamed(&cluster, Some((slow, Cause::Disk))).await;
        });
    }
}

#[test]
fn a_slow_link_is_named_at_the_leader_and_at_a_follower() {
    for at_leader in [true, false] {
        on_cluster(3, 3, move |cluster: Cluster| async move {
            let leader = cluster.leader(&ALL).await;
            let far = if at_leader { leader } else { others(leader)[0] };
            delay_links(&cluster, far);
            assert_blamed(&cluster, Some((far, Cause::Link))).await;
        });
    }
}

#[test]
fn a_starved_member_is_not_taken_for_a_slow_disk_or_link() {
    on_cluster(4, 3, async |cluster: Cluster| {
        let starved = others(cluster.leader(&ALL).await)[0];
        // As a control group does with a tenth of a processor.
        let throttle = async {
            for _ in 0..60 {
                cluster.world.pause(starved);
                cluster.clock.sleep(Duration::from_millis(90)).await;
                cluster.world.resume(starved);
                cluster.clock.sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::join!(throttle, assert_blamed(&cluster, Some((starved, Cause::Processor))));
    });
}

#[test]
fn a_greedy_host_is_one_client_over_all_connections_and_members_for_a_minute() {
    on_idle_cluster(5, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        cluster.library().put("modest\x1b/key", "v").await.committed().unwrap();
        for node in ALL {
            let port = cluster.port(node);
            for number in 10..30_u16 {
                let from = SocketAddr::from(([192, 0, 2, 7], 40_000 + number));
                let context = RequestContext { address: Some(from), ..RequestContext::new(Caller::Anyone) };
                assert!(port.write(context, put(&format!("jobs/new/{number}"), "123456789")).await.is_ok());
            }
        }

        let top = load(&cluster, 1).await.top();
        let greedy = &top.clients[0];
        assert_eq!((greedy.client.as_str(), greedy.counts.written_bytes), ("192.0.2.7", 60 * 20));
        let prefixes: Vec<_> = top.prefixes.iter().map(|row| row.prefix.as_str()).collect();
        assert_eq!(prefixes, ["jobs/", "jobs/new/", r#""modest\u001b/""#]);

        cluster.clock.sleep(Duration::from_secs(60)).await;
        assert!(load(&cluster, 1).await.top().prefixes.is_empty());
    });
}

#[test]
fn each_key_of_a_transaction_counts_under_its_own_prefix() {
    on_cluster(9, 1, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        let nested = Transaction::default().then(Operation::put("big/2", "12345"));
        let then = vec![
            Operation::put("lock/1", ""),
            Operation::get("big/1"),
            Operation::put("big/1", "12345"),
            Operation::Nested(nested),
        ];
        cluster.library().commit(Transaction { then, ..Transaction::default() }).await.committed().unwrap();

        let top = load(&cluster, 1).await.top();
        let rows =
            top.prefixes.iter().map(|row| (&*row.prefix, row.counts.requests, row.counts.written_bytes));
        assert_eq!(rows.collect::<Vec<_>>(), [("big/", 2, 20), ("lock/", 1, 6)]);
    });
}

#[test]
fn watches_and_refusals_count_for_their_user_who_cannot_read_the_report() {
    on_cluster(6, 1, async |cluster: Cluster| {
        let root = cluster.library();
        root.put("start", "").await.committed().unwrap();
        users::add(&root, "app", "a/", Access::Read).await;
        users::enable(&root).await;
        let user = Caller::User("app".to_owned());
        let denied = cluster.port(1).cluster_load(RequestContext::new(user.clone())).await.unwrap_err();
        assert_eq!(denied.auth(), Some(AuthError::PermissionDenied));

        let app = root.acting_for(user);
        assert!(app.read_all(KeyRange::of_key("b"), Wanted::Keys).await.is_err());
        let after = app.read_all(KeyRange::of_key("a/"), Wanted::Keys).await.unwrap().1;
        // Most of them are parked in a wait set.
        let mut watches: Vec<_> =
            (0..40).map(|n| app.follow(KeyRange::of_key(format!("a/{n}")), after, false)).collect();
        let counted = cluster.eventually("40 watches", async || {
            let row =
                load(&cluster, 1).await.top().clients.into_iter().find(|row| row.client == "user app")?;
            (row.watches == 40 && cluster.server(1).measure().watches == 40).then_some(row)
        });
        tokio::select! {
            biased;
            _ = join_all(watches.iter_mut().map(Changes::next)) => panic!("no key has changed"),
            row = counted => assert_eq!(row.counts.refused, 1),
        }
    });
}

#[test]
fn a_trace_tells_the_own_disk_from_the_wait_for_a_majority() {
    on_cluster(7, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        for node in ALL {
            cluster.set_sync_time(node, if node == leader { SLOW_SYNC / 8 } else { SLOW_SYNC });
        }
        let write = session.request(1, put("k", "v"));
        cluster.at(others(leader)[0]).write(write).trace(7).timeout(CALL).await.unwrap();

        let node = KvExtensionsClient::new(cluster.client.remote(address(leader)));
        let splits = node.trace_splits(TraceRequest { trace: 7 }).timeout(CALL).await.unwrap().splits;
        let [split] = splits[..] else { panic!("{splits:?}") };
        assert!((10_000..25_000).contains(&split.append_us), "{split:?}");
        assert!(split.majority_us > 50_000 && split.apply_us < 5_000, "{split:?}");
        let traced = cluster.at(leader).trace(TraceRequest { trace: 7 }).timeout(CALL).await.unwrap();
        assert_eq!(traced.spans[0].call, split.call);
    });
}
