//! Renewals of leases, floods and clients that do not read, on nodes with their ports in a simulated world.

use std::net::Ipv4Addr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kv_client::api::{Caller, WriteOp};
use kv_server_node::types::RequestContext;
use rpc_core::sim::Capacity;

use crate::support::cluster::{ALL, Cluster, on_cluster, others, put};
use crate::support::load::{DELAY, Port, delay_links, grant, timed};

/// Returns a client of a port on its own connection.
fn connection(number: u16) -> RequestContext {
    RequestContext {
        address: Some((Ipv4Addr::LOCALHOST, number).into()),
        ..RequestContext::new(Caller::Anyone)
    }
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
        assert!(answer.as_bytes().ends_with(&value) && time < Duration::from_secs(3), "{time:?}");
    });
}
