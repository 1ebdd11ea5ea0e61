//! Renewals of leases, floods and clients that do not read, on nodes with their ports in a simulated world.

use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kv_client::api::{
    Access, Attach, AuthChange, AuthError, Caller, CommitReply, Operation, Transaction, WriteOp,
};
use kv_port::{Node, RequestContext};
use kv_server::port::PortNode;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::sim::Capacity;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::cluster::{ALL, Cluster, on_cluster, others, put};
use crate::users::{add, change, enable};

/// Delay of the links between the nodes.
const DELAY: Duration = Duration::from_millis(10);

fn delay_links(cluster: &Cluster, delay: Duration) {
    let delay_us = delay.as_micros() as u32;
    let policy = LinkPolicy { delay_min_us: delay_us, delay_max_us: delay_us, ..LinkPolicy::default() };
    cluster.world.set_default_link(policy);
}

/// Returns a client of a port on its own connection.
fn connection(number: u16) -> RequestContext {
    RequestContext {
        address: Some((Ipv4Addr::LOCALHOST, number).into()),
        ..RequestContext::new(Caller::Anyone)
    }
}

/// Grants a lease with one key.
async fn grant(port: &PortNode, key: &'static str, ttl_ms: u64) -> u64 {
    let put = Operation::put_with(key, "", Attach::New);
    let grant = Transaction { grant_ms: Some(ttl_ms), ..Transaction::default().then(put) };
    match port.commit(RequestContext::port(), grant.into()).await.unwrap() {
        CommitReply::Committed(performed) => performed.lease.unwrap(),
        other => panic!("{other:?}"),
    }
}

async fn timed<T>(cluster: &Cluster, work: impl Future<Output = T>) -> (Duration, T) {
    let begun = cluster.clock.now();
    let result = work.await;
    (cluster.clock.now() - begun, result)
}

/// HTTP port of a node, with the least memory.
struct Port(UnboundedSender<(DuplexStream, SocketAddr)>);

impl Port {
    fn open(cluster: &Cluster, node: u64) -> Self {
        let mut config = kv_http::Config::new((Ipv4Addr::LOCALHOST, 2_379).into());
        config.memory = 0;
        let (sender, connections) = unbounded_channel();
        let node = Arc::new(cluster.port(node));
        kv_http::testing::serve_streams(
            cluster.clock.clone(),
            config,
            node,
            connections,
            Box::pin(pending()),
        )
        .unwrap();
        Self(sender)
    }

    /// Opens a connection from the port `number`, and sends `bytes`.
    async fn send(&self, number: u16, bytes: &[u8]) -> DuplexStream {
        let (mut near, far) = duplex(64 << 10);
        self.0.send((far, (Ipv4Addr::LOCALHOST, number).into())).unwrap();
        near.write_all(bytes).await.unwrap();
        near
    }

    /// Returns the whole answer to a request, with its head.
    async fn ask(&self, line: &str, body: &str) -> String {
        let request = format!("{line} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut answer = String::new();
        self.send(1, request.as_bytes()).await.read_to_string(&mut answer).await.unwrap();
        answer
    }

    async fn memory(&self) -> usize {
        let metrics = self.ask("GET /metrics", "").await;
        metrics.lines().find_map(|line| line.strip_prefix("kv_http_memory_bytes ")).unwrap().parse().unwrap()
    }
}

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
fn a_flood_of_large_puts_leaves_room_for_quiet_clients_at_any_node() {
    const RATE: u64 = 40_000_000;
    const SIZE: usize = 64 << 10;
    const COUNT: usize = 160;
    on_cluster(73, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let flooded = cluster.port(others(leader)[0]);
        let other = cluster.port(others(leader)[1]);
        let lease = grant(&flooded, "a", 10_000).await;
        other.write(connection(2), put("quiet", "")).await.unwrap();
        let term = cluster.status(leader).await.unwrap().term;
        let capacity =
            Capacity { rate_bytes_per_s: RATE, queue_max: Duration::from_millis(10), ..Capacity::default() };
        delay_links(&cluster, Duration::from_micros(200));
        for follower in others(leader) {
            cluster.world.set_capacity(leader, follower, capacity);
        }
        let large = |key: usize| WriteOp::Put { key: key.to_string().into(), value: vec![0; SIZE].into() };
        let flood = timed(&cluster, join_all((0..COUNT).map(|key| flooded.write(connection(1), large(key)))));
        let quiet = async {
            cluster.clock.sleep(Duration::from_millis(20)).await;
            tokio::join!(
                timed(&cluster, async { flooded.write(connection(2), put("quiet", "")).await.is_ok() }),
                timed(&cluster, async { other.write(connection(2), put("quiet", "")).await.is_ok() }),
                timed(&cluster, async { flooded.renew(connection(1), vec![lease]).await.is_ok() }),
                timed(&cluster, async { flooded.write(connection(3), large(COUNT)).await.is_ok() }),
            )
        };
        let ((flood_time, written), (near, far, renewal, large)) = tokio::join!(flood, quiet);

        let time_for = |bytes: usize| Duration::from_secs_f64(bytes as f64 / RATE as f64);
        assert!(written.iter().all(Result::is_ok));
        assert!(flood_time < time_for(COUNT * SIZE) * 3 / 2, "{flood_time:?}");
        for (time, is_served) in [near, far, renewal] {
            assert!(is_served && time < time_for(3 << 20), "{near:?} {far:?} {renewal:?}");
        }
        assert!(large.1 && large.0 < flood_time / 2, "{large:?} of {flood_time:?}");
        assert_eq!(cluster.status(leader).await.unwrap().term, term);
    });
}

#[test]
fn clients_that_take_no_answers_stay_within_the_budget_and_give_way() {
    on_cluster(74, 1, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        let value = Bytes::from(vec![b'.'; 1 << 20]);
        cluster.library().put("large", value.clone()).await.committed().unwrap();
        cluster.library().put("small", "1").await.committed().unwrap();
        let port = Port::open(&cluster, 1);
        let requests = [&b"GET /kv/large HTTP/1.0\r\n\r\n"[..], b"GET /kv/?prefix=l HTTP/1.0\r\n\r\n"];
        let mut stalled = Vec::new();
        for (number, request) in (100..200).zip(requests.iter().cycle()) {
            stalled.push(port.send(number, request).await);
        }
        cluster.clock.sleep(Duration::from_millis(500)).await;
        let memory = port.memory().await;
        assert!((15 << 20..24 << 20).contains(&memory), "{memory}: 16 MiB are for large answers");

        let (time, answer) = timed(&cluster, port.ask("GET /kv/small", "")).await;
        assert!(answer.ends_with("\r\n1") && time < DELAY, "{time:?} {answer}");
        let (time, answer) = timed(&cluster, port.ask("GET /kv/large", "")).await;
        assert!(answer.as_bytes().ends_with(&value) && time < Duration::from_secs(2), "{time:?}");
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
