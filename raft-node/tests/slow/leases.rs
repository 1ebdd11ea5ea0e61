//! Tests of linearizable reads that a leader answers from its lease: without messages, and never with an old
//! value.

use std::time::Duration;

use raft_node::MemberChange;
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::sim::sweep;

use crate::support::cluster::PATIENCE;
use crate::support::leases::{cluster, lease_reads, race};

/// The last voter elects itself as soon as it knows that it is the only one, whatever it promised before.
#[test]
fn no_read_is_stale_on_a_leader_that_leaves_one_voter_alone() {
    let mut alone = 0;
    for step in (0..30).step_by(sweep::pick(5, 1)) {
        let (cluster, leader, session) = cluster(113, 2, lease_reads);
        let other = cluster.other_than(leader);
        let (node, deadline) = (cluster.nodes[&leader].clone(), cluster.deadline(leader, PATIENCE));
        cluster.observer.spawn("a change", async move {
            // The change ends without an answer if the link is cut earlier.
            let _ = node.change(MemberChange::Remove { id: leader }, deadline).await;
        });
        cluster.pass(Duration::from_micros(step * 1_000));
        cluster.world.set_link(other, leader, LinkPolicy { cut: true, ..LinkPolicy::default() });
        let race = race(&cluster, other, leader, &session);
        assert_eq!(race.stale, 0, "step {step}");
        alone += usize::from(race.is_written);
    }
    assert!(alone > 0);
}
