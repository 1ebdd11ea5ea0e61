//! Weeks of cluster time with constant live data. The idle time of each day is skipped.

use std::time::Duration;

use kv_client::api::{Operation, Transaction};
use raft_node::machine::HistoryLimits;

use crate::support::backups::set;
use crate::support::cluster::{CALL, Cluster, on_cluster};

#[test]
fn an_idle_cluster_forgets_a_deleted_value_in_time_and_with_few_entries() {
    on_cluster(1, 1, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        let server = cluster.server(1);
        server.node().limit_history(HistoryLimits { age_ms_max: 70_000, ..HistoryLimits::DEFAULT });
        let client = cluster.library();
        set(&client, "password", "swordfish").await;
        client.commit(Transaction::default().then(Operation::delete("password"))).await.committed().unwrap();
        client.close(CALL).await;
        server.node().backup(cluster.runtime(1).now() + CALL).await.unwrap();
        let has_snapshot =
            || cluster.disk_image(1).files.list().unwrap().iter().any(|it| it.ends_with(".snap"));
        assert!(has_snapshot());
        let before = server.measure();

        cluster.clock.sleep(Duration::from_secs(68)).await;
        assert!(server.measure().revision_oldest < before.revision);
        cluster.clock.sleep(Duration::from_secs(4)).await;
        let after = server.measure();
        assert_eq!(after.revision_oldest, before.revision);
        assert!(after.status.last_log_index.unwrap() <= before.status.last_log_index.unwrap() + 6);
        assert!(!has_snapshot());
    });
}
