//! Tests of elections and leader changes.

use std::fs;
use std::time::Duration;

use raft_node::outcome::Consistency;
use rpc_core::sim::sweep;
use tracing::Level;

use crate::support::cluster::{Cluster, PATIENCE};
use crate::support::counter::add;

#[test]
fn nodes_that_shut_down_one_by_one_under_load_log_no_errors() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let errors = tracing_subscriber::fmt().with_max_level(Level::ERROR).with_writer(log.reopen().unwrap());
    tracing::subscriber::with_default(errors.finish(), || {
        let (cluster, _) = Cluster::three(10);
        for number in cluster.numbers() {
            cluster.slow_disk(number, Duration::from_millis(5));
            let session = cluster.open(number, number.into()).id;
            let (node, deadline) = (cluster.nodes[&number].clone(), cluster.deadline(number, PATIENCE));
            let (reader, clock) = (node.clone(), cluster.observer.clone());
            cluster.observer.spawn("writes", async move {
                for sequence in 1..u64::MAX {
                    node.write(session, sequence, sequence, add("x", 1), deadline).await;
                    clock.sleep(Duration::from_millis(1)).await;
                }
            });
            let clock = cluster.observer.clone();
            cluster.observer.spawn("reads", async move {
                loop {
                    let _ = reader.read(Consistency::Linearizable, deadline, |_| Ok(())).await;
                    clock.sleep(Duration::from_millis(1)).await;
                }
            });
        }
        for number in cluster.numbers() {
            cluster.pass(Duration::from_millis(sweep::pick(100, 500)));
            let node = cluster.nodes[&number].clone();
            cluster.run(async move { node.shutdown(Duration::from_secs(5)).await });
        }
    });
    assert_eq!(fs::read_to_string(log.path()).unwrap(), "");
}
