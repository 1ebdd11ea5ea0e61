//! `top`, `slow` and the split in a trace. Each scenario plants one cause, and checks that it is named.

use std::net::SocketAddr;
use std::time::Duration;

use kv_client::api::Caller;
use kv_client::load::Cause;
use kv_server_node::types::RequestContext;
use rpc_core::driver::fault::LinkPolicy;

use crate::support::cluster::{ALL, Cluster, address, on_cluster, on_idle_cluster, others, put};
use crate::support::last_minute::{SLOW_SYNC, load};

/// Writes for a few seconds, and checks the member and cause that are named then.
async fn assert_blamed(cluster: &Cluster, expected: Option<(u64, Cause)>) {
    cluster.longest_outage(Duration::from_secs(5)).await;
    let report = load(cluster, 1).await.slow(&kv_client::api::Roster::default());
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
        let report = load(&cluster, leader).await.slow(&kv_client::api::Roster::default());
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
