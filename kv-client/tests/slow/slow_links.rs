//! Values whose transfer takes longer than the client's timeout.

use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{KeyRange, Wanted};
use rpc_core::sim::{Capacity, World};

use crate::support::played::{CLIENT, TIMEOUT, cluster};

/// Time that the value needs on a link, without any overhead.
const TRANSFER: Duration = Duration::from_millis(8_389);

fn value() -> Bytes {
    vec![7; 2 << 20].into()
}

/// Limits the links of the client to 2 Mbit/s.
fn narrow(world: &World) {
    let queue_max = Duration::from_millis(200);
    let capacity = Capacity { rate_bytes_per_s: 250_000, queue_max, ..Capacity::default() };
    for node in 1..=3 {
        world.set_capacity(CLIENT, node, capacity);
        world.set_capacity(node, CLIENT, capacity);
    }
}

#[test]
fn a_large_value_is_put_read_and_watched_at_one_node() {
    let (world, table, client) = cluster(1);
    let runtime = world.observer();
    narrow(&world);
    world.run(async move {
        let keys = KeyRange::of_prefix("a/");
        let (_, at) = client.read_all(keys.clone(), Wanted::Keys).await.unwrap();
        client.put("a/1", value()).await.committed().unwrap();

        let begun = runtime.now();
        assert!(client.get("a/1").await.unwrap().value.unwrap().value == value());
        assert!((TRANSFER..TRANSFER * 3 / 2).contains(&(runtime.now() - begun)));

        // These wait for each other on the link.
        let mut changes = client.follow(keys.clone(), at, false).outage_timeout(TIMEOUT);
        let (listed, changed) = tokio::join!(client.read_all(keys, Wanted::Values), changes.next());
        assert!(listed.unwrap().0[0].value == Some(value()));
        assert!(changed.unwrap()[0].item.as_ref().unwrap().value == Some(value()));
        for method in ["get", "changes"] {
            assert_eq!((1..=3).map(|node| table.calls(node, method)).sum::<u64>(), 1, "{method}");
        }
    });
}

#[test]
fn a_transfer_that_stalls_fails_after_the_timeout() {
    let (world, _table, client) = cluster(2);
    let runtime = world.observer();
    let writer = client.clone();
    world.run(async move { writer.put("a/1", value()).await.committed().unwrap() });
    narrow(&world);

    let read = runtime.spawn("get", async move { client.get("a/1").await.map(drop) });
    world.run(runtime.sleep(2 * TIMEOUT));
    for node in 1..=3 {
        world.pause(node);
    }
    let paused = world.now();
    world.run(read).unwrap().unwrap_err();
    assert!((world.now() - paused).abs_diff(TIMEOUT) < Duration::from_millis(500));
}
