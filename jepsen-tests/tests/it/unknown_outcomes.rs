//! A run ends by resolving its unknown outcomes, all within one time limit.

use std::time::Duration;

use futures_util::future::join_all;
use jepsen_tests::cluster::sim::{self, SimCluster};
use jepsen_tests::cluster::{self, Cluster};
use jepsen_tests::plan::Fault;
use jepsen_tests::workload::{KeyWrite, Recorder};
use kv_client::{Client, Endpoint};

#[test]
fn they_are_resolved_in_less_time_than_a_fifth_as_many_puts() {
    const COUNT: usize = 100;
    let (world, _) = sim::world(1);
    let cluster = SimCluster::start(&world, 3, false);
    let recorder = Recorder::new(world.observer(), "");
    let resolved = world.run(async move {
        let (runtime, peer) = cluster.client(1).unwrap();
        let endpoints = cluster.nodes().into_iter().map(|node| Endpoint::from(cluster.address(node)));
        let client = Client::builder(runtime, peer.clone()).endpoints(endpoints).build();
        client.put("key", "first").await.committed().unwrap();

        let leader = cluster::leader(&cluster, &peer).await;
        cluster.apply(&Fault::IsolateLeader, leader).await.unwrap();
        let hasty = client.with_timeout(Duration::from_millis(100));
        let write = |_| recorder.write(&hasty, recorder.process(), "key", KeyWrite::Delete);
        join_all((0..COUNT).map(write)).await;
        cluster.heal().await.unwrap();
        client.put("key", "healed").await.committed().unwrap();

        let clock = cluster.clock();
        let began = clock.now();
        for _ in 0..COUNT / 5 {
            client.put("key", "timed").await.committed().unwrap();
        }
        let patience = clock.now() - began;
        recorder.resolve(&client, clock.now() + patience).await
    });
    world.end();
    assert_eq!(resolved, (COUNT, 0));
}
