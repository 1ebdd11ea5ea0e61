//! Tests of members behind NAT that keeps stale entries, and behind network cards that drop batches of datagrams.

use std::sync::Arc;
use std::time::Duration;

use kv_client::Outcome;
use kv_client::api::{FaultsRequest, LinkFault};
use kv_server::server::{Server, ServerConfig};
use raft_node::NodeConfig;
use raft_node::resolver::Literal;
use rpc_core::driver::fault::{Direction, LinkPolicy};
use rpc_core::security::Security;

use crate::support::cluster::{ALL, CALL, Cluster, address, key, on_cluster, others, simulate};

/// Recreates a follower behind its address, and waits until it serves. Returns the leader and that follower.
async fn recreate_follower(cluster: &Cluster) -> (u64, u64) {
    let leader = cluster.leader(&ALL).await;
    let follower = others(leader)[0];
    let term = cluster.server(leader).node().status().vote.term;
    cluster.crash(follower);
    cluster.world.recreate_behind_nat(address(follower));
    // The append of this entry gets stuck on the old connection.
    cluster.session(leader).await;
    let last_log = cluster.server(leader).node().status().committed;
    cluster.start(follower).await;

    // The test's own client has a stale entry too.
    let has_caught_up =
        || is_ready(cluster, follower) && cluster.server(follower).node().status().applied >= last_log;
    let begun = cluster.clock.now();
    cluster.eventually("the follower", async || has_caught_up().then_some(())).await;
    assert!(cluster.clock.now() - begun < Duration::from_secs(3));
    assert_eq!(cluster.server(leader).node().status().vote.term, term);
    (leader, follower)
}

fn is_ready(cluster: &Cluster, node: u64) -> bool {
    cluster.server(node).node().status().is_ready()
}

#[test]
fn a_member_behind_a_stale_nat_entry_counts_for_the_quorum() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let (leader, follower) = recreate_follower(&cluster).await;
        cluster.crash(others(leader).into_iter().find(|node| *node != follower).unwrap());
        cluster.session(leader).await;
        assert!(cluster.world.middlebox_hits().stale > 0);
    });
}

#[test]
fn a_member_is_reached_although_its_address_leads_to_another_one() {
    on_cluster(5, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let [hidden, other] = others(leader)[..] else { unreachable!() };
        cluster.crash(hidden);
        cluster.world.recreate_behind_nat(address(hidden));
        cluster.world.mislead(address(leader), address(hidden), address(other));
        cluster.start(hidden).await;

        let begun = cluster.clock.now();
        cluster.eventually("the member", async || is_ready(&cluster, hidden).then_some(())).await;
        assert!(cluster.clock.now() - begun < Duration::from_secs(3));
    });
}

#[test]
fn a_link_fault_holds_on_the_return_path() {
    let with_faults = |config: &mut ServerConfig| config.enable_faults = true;
    simulate(2, 3, with_faults, async |cluster: Cluster| {
        let (leader, follower) = recreate_follower(&cluster).await;
        let policy = LinkPolicy { cut: true, ..LinkPolicy::default() };
        let cut = LinkFault { direction: Direction::Outgoing, remote: address(follower), policy };
        let request = FaultsRequest { set: vec![cut], ..FaultsRequest::default() };
        cluster.node_at(leader).faults(request).timeout(CALL).await.unwrap();
        cluster.eventually("the cut", async || (!is_ready(&cluster, follower)).then_some(())).await;

        let heal = FaultsRequest { heal: true, ..FaultsRequest::default() };
        cluster.node_at(leader).faults(heal).timeout(CALL).await.unwrap();
        cluster.eventually("the follower", async || is_ready(&cluster, follower).then_some(())).await;
    });
}

#[test]
fn a_clone_that_ran_beside_a_member_does_not_take_its_place() {
    const CLONE: u64 = 9;
    on_cluster(3, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let follower = others(leader)[0];
        let clock = &cluster.clock;
        clock.sleep(Duration::from_secs(1)).await;
        let members = ALL.map(|id| (id, address(id).to_string())).to_vec();
        let config = ServerConfig::new(NodeConfig::new(follower, members), Security::insecure());
        let runtime = cluster.world.start(CLONE);
        let socket = cluster.world.bind(CLONE, address(CLONE));
        let clone =
            Server::start(runtime, cluster.disk(follower), socket, config, Arc::new(Literal)).await.unwrap();
        clock.sleep(Duration::from_secs(2)).await;

        cluster.isolate(follower);
        clock.sleep(Duration::from_secs(3)).await;
        assert!(!clone.node().status().is_ready());
    });
}

#[test]
fn large_writes_cause_no_election_when_batches_vanish() {
    on_cluster(4, 3, async |cluster: Cluster| {
        cluster.world.drop_batches(ALL);
        let leader = cluster.leader(&ALL).await;
        let term = cluster.status(leader).await.unwrap().term;
        for size in [20_000, 100_000, 1_000_000] {
            let written = cluster.library().put(key("large"), vec![7; size]).await;
            assert!(matches!(written, Outcome::Committed { .. }), "{size} bytes: {written:?}");
        }
        assert_eq!(cluster.status(leader).await.unwrap().term, term);
        assert!(cluster.world.middlebox_hits().batches > 0);
    });
}
