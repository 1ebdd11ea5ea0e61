//! Tests of the members as clients see them: through the library in a simulation, and through etcd's API of processes.

use kv_client::api::{ChangeError, MemberChange};
use rpc_core::rpc::CallError;

use crate::support::cluster::{ALL, Cluster, on_cluster};

#[test]
fn a_leader_that_is_cut_off_confirms_no_change_and_the_library_goes_elsewhere() {
    on_cluster(3, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let lead = |id| MemberChange::Lead { id: Some(id) };
        cluster.library().member_change(lead(1)).await.unwrap();
        cluster.isolate(1);
        let successor = cluster.leader(&[2, 3]).await;

        for target in ALL {
            let answer = cluster.admin_at(1).member_change(lead(target)).await;
            assert!(
                matches!(answer, Err(CallError::Method(ChangeError::Refused(_)))),
                "{target}: {answer:?}"
            );
        }
        assert!(cluster.port(1).catch_up().await.is_err());

        // Each new client begins with node 1.
        assert!(cluster.library().member_change(lead(1)).await.is_err());
        assert_eq!(cluster.library().member_change(lead(successor)).await.unwrap().id, successor);
        assert_eq!(cluster.library().member_change(MemberChange::Remove { id: 1 }).await.unwrap().id, 1);
    });
}
