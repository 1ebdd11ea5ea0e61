//! URLs of other nodes, in virtual time.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use kv_server_cluster::server::Server;
use raft_node::NodeConfig;
use raft_node::disk::sim::SimDisk;
use rpc_core::sim::World;

use super::node;
use crate::metrics::members::Members;

/// Starts node 1 or 2 of a cluster of two.
async fn start(world: &World, id: u64, disk: &SimDisk, url: Option<&str>) -> Server {
    let address = |id: u64| SocketAddr::from((Ipv4Addr::LOCALHOST, 7_300 + id as u16));
    let members = [1, 2].map(|id| (id, address(id).to_string()));
    let runtime = world.start(id);
    node::start(&runtime, disk, world.bind(id, address(id)), NodeConfig::new(id, members.into()), url).await
}

#[test]
fn members_are_asked_again_and_dead_ones_keep_their_url() {
    let world = World::new(1);
    let runtime = world.observer();
    world.clone().run(async move {
        let own = start(&world, 1, &node::empty_disk(), None).await;
        let other_disk = node::empty_disk();
        start(&world, 2, &other_disk, None).await;
        let own = node::ready(&own, &runtime).await;
        let status = own.status().await.unwrap();
        let members = Members::new(own, runtime.clone());

        for (advertised, expected) in [
            (None, None),
            (Some("http://old"), Some("http://old")),
            (Some("http://new"), Some("http://new")),
            (None, Some("http://new")),
        ] {
            world.crash(2);
            other_disk.crash();
            if advertised.is_some() {
                start(&world, 2, &other_disk, advertised).await;
            }
            runtime.sleep(Duration::from_secs(2)).await;

            members.overview().await;
            let urls = members.urls(&status, "http://own").await;
            assert_eq!(urls, [Some("http://own".to_owned()), expected.map(str::to_owned)], "{advertised:?}");
        }
    });
}
