//! Freshness of the snapshots that etcd's API gives.

use std::path::PathBuf;
use std::time::Duration;

use kv_client::Client;
use kv_client::api::{WriteOp, WriteReply};
use kv_server::server::{LocalServer, Process, Server};
use kv_server_node::types::RequestContext;
use rpc_core::sim::Capacity;
use tempfile::TempDir;

use crate::support::cluster::{key, on_cluster, others};

/// Process that has only a directory for snapshots.
struct WithDirectory(TempDir);

impl Process for WithDirectory {
    fn metrics(&self, _: &Server) -> String {
        String::new()
    }

    fn data_size(&self) -> Option<u64> {
        None
    }

    fn data_dir(&self) -> PathBuf {
        self.0.path().to_owned()
    }

    fn client(&self) -> Client {
        unreachable!("a snapshot needs no client")
    }
}

#[test]
fn a_member_that_catches_up_gives_no_outdated_snapshot() {
    on_cluster(1, 3, async |cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let lagging = others(leader)[0];
        cluster.isolate(lagging);
        let large = WriteOp::Put { key: key("large"), value: vec![7; 60_000].into() };
        let WriteReply::Committed { revision, .. } = session.write(leader, 1, large).await else {
            panic!("the majority commits");
        };
        cluster.clock.sleep(Duration::from_secs(2)).await;

        // The entry takes three seconds, and heartbeats pass meanwhile.
        let slow = Capacity {
            rate_bytes_per_s: 20_000,
            queue_max: Duration::from_millis(100),
            ..Capacity::default()
        };
        cluster.world.set_capacity(leader, lagging, slow);
        cluster.world.heal_links();
        let process = WithDirectory(tempfile::tempdir().unwrap());
        let port = LocalServer::new(cluster.clock.clone(), Some(Box::new(process)));
        port.start(&cluster.server(lagging));
        let snapshot = port.snapshot(RequestContext::internal()).await.unwrap();
        assert_eq!(snapshot.revision, revision);
    });
}
