//! Reads of large values by many clients at the same time.

use kv_client::api::{Consistency, VALUE_SIZE_MAX, WriteOp};

use crate::support::cluster::{CALL, Cluster, get, key, put, simulate};

#[test]
fn large_answers_are_sent_in_turn_and_a_small_one_does_not_wait_for_them() {
    simulate(
        50,
        1,
        // The node then has room for one message of the largest size.
        |config| config.transport.answers_bytes_max = 0,
        async |cluster: Cluster| {
            cluster.leader(&[1]).await;
            let session = cluster.session(1).await;
            let value = vec![7; VALUE_SIZE_MAX].into();
            session.write(1, 1, WriteOp::Put { key: key("large"), value }).await;
            session.write(1, 2, put("small", "1")).await;
            let read = |name| {
                let (node, clock) = (cluster.at(1), cluster.clock.clone());
                let request = get(name, Consistency::Linearizable);
                cluster.clock.spawn("reader", async move {
                    node.get(request).timeout(CALL).once().await.unwrap();
                    clock.now()
                })
            };
            // There is room for four of them.
            let large: Vec<_> = (0..24).map(|_| read("large")).collect();
            let small = read("small").await.unwrap();
            let mut ends = Vec::new();
            for reader in large {
                ends.push(reader.await.unwrap());
            }
            assert!(ends[..4].iter().max() < ends[20..].iter().min(), "first come, first served: {ends:?}");
            assert!(small < ends[12], "{small:?}, {ends:?}");
        },
    );
}
