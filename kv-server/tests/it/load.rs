//! Renewals of leases, floods and clients that do not read, on nodes with their ports in a simulated world.

use std::time::Duration;

use kv_client::api::{Access, AuthChange, AuthError, Caller};
use kv_server_node::types::RequestContext;
use rpc_core::driver::fault::LinkPolicy;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::support::cluster::{ALL, Cluster, on_cluster, others};
use crate::support::load::{DELAY, Port, delay_links, grant, timed};
use crate::support::users::{add, change, enable};

#[test]
fn a_renewal_takes_one_commit_and_obeys_rights_that_its_node_does_not_know_yet() {
    on_cluster(71, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let follower = others(leader)[0];
        let port = cluster.port(follower);
        let lease = grant(&port, "a", 60_000).await;
        let root = cluster.library();
        add(&root, "bob", "a", Access::ReadWrite).await;
        enable(&root).await;
        delay_links(&cluster, DELAY);
        cluster.clock.sleep(Duration::from_secs(1)).await;
        let bob = || RequestContext::new(Caller::User("bob".to_owned()));

        let (time, renewed) = timed(&cluster, port.renew(bob(), vec![lease, lease + 1])).await;
        assert_eq!(renewed, Ok(vec![Some(60_000), None]));
        assert!(time < 4 * DELAY + Duration::from_millis(3), "{time:?}: to the leader, a follower, and back");

        cluster.world.set_link(leader, follower, LinkPolicy { cut: true, ..LinkPolicy::default() });
        change(&root, AuthChange::DeleteRole("bob".to_owned())).await;
        let renewed = cluster.clock.spawn("renewal", port.renew(bob(), vec![lease]));
        cluster.clock.sleep(DELAY).await;
        cluster.world.heal_links();
        assert_eq!(renewed.await.unwrap().unwrap_err().auth(), Some(AuthError::PermissionDenied));
    });
}

#[test]
fn a_stream_renews_thousands_of_leases_per_second_in_order_and_outlasts_its_leader() {
    const COUNT: usize = 6_000;
    on_cluster(72, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let follower = others(leader)[0];
        let node = cluster.port(follower);
        let leases = [(grant(&node, "a", 10_000).await, 10), (grant(&node, "b", 20_000).await, 20), (7, 0)];
        let port = Port::open(&cluster, follower);
        delay_links(&cluster, DELAY);
        let sent = || leases.iter().cycle().take(COUNT);
        let body: String = sent().map(|(id, _)| format!("{{\"ID\":\"{id}\"}}")).collect();
        let head = format!("POST /v3/lease/keepalive HTTP/1.0\r\ncontent-length: {}\r\n\r\n", body.len());
        let (mut answers, mut requests) = tokio::io::split(port.send(1, head.as_bytes()).await);

        let mut text = String::new();
        let send = async {
            let (first, second) = body.as_bytes().split_at(body.len() / 2);
            requests.write_all(first).await.unwrap();
            cluster.crash(leader);
            requests.write_all(second).await.unwrap();
        };
        let (time, _) =
            timed(&cluster, async { tokio::join!(send, answers.read_to_string(&mut text)) }).await;
        assert!(time < Duration::from_secs(2), "{time:?}");
        let answered = text.lines().filter(|line| line.starts_with('{')).map(|line| {
            let answer: serde_json::Value = serde_json::from_str(line).unwrap();
            let number = |name: &str| answer["result"][name].as_str().map_or(0, |text| text.parse().unwrap());
            (number("ID"), number("TTL"))
        });
        assert!(answered.eq(sent().copied()), "{:?}", text.lines().last());
    });
}

#[test]
fn a_removed_member_ends_its_connections_and_takes_none_of_grpc_until_it_is_back() {
    const HTTP_2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    on_cluster(75, 1, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        let port = Port::open(&cluster, 1);
        let gets_settings = async |stream: &mut DuplexStream| {
            let mut head = [0; 4];
            stream.read_exact(&mut head).await.is_ok() && head[3] == 4
        };
        let mut open = port.send(2, HTTP_2).await;
        assert!(gets_settings(&mut open).await);

        cluster.server(1).tell_removed(true);
        cluster.clock.timeout(DELAY, open.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
        assert!(!gets_settings(&mut port.send(2, HTTP_2).await).await);
        for (line, status) in
            [("GET /kv/a?stale", 503), ("POST /v3/cluster/member/list", 503), ("GET /livez", 200)]
        {
            let answer = port.ask(line, "").await;
            assert!(answer.starts_with(&format!("HTTP/1.0 {status}")), "{line}: {answer}");
        }

        cluster.server(1).tell_removed(false);
        assert!(gets_settings(&mut port.send(2, HTTP_2).await).await);
    });
}

#[test]
fn an_alarm_lasts_as_long_as_writes_are_refused_for_lack_of_space() {
    on_cluster(76, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let port = Port::open(&cluster, others(leader)[0]);
        let has_alarm = async || port.ask("POST /v3/maintenance/alarm", "{}").await.contains("NOSPACE");
        cluster.set_free(others(leader)[0], 1 << 20);
        assert!(!has_alarm().await, "the leader still takes writes");
        for free in [1 << 20, 1 << 40] {
            for node in ALL {
                cluster.set_free(node, free);
            }
            let is_full = free == 1 << 20;
            cluster
                .eventually("the alarm follows", async || (has_alarm().await == is_full).then_some(()))
                .await;
            assert_eq!(port.ask("PUT /kv/a", "1").await.contains("disk_full"), is_full);
        }
    });
}
