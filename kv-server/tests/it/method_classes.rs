//! Connections that are kept for members and operators.

use kv_client::api::{KvBackupClient, KvClient, KvNodeClient};
use kv_server::server::ServerConfig;
use kv_server::server::method_class::MethodClass;
use rpc_core::rpc::Never;
use rpc_core::rpc::describe::Description;
use rpc_core::security::Security;

use crate::peer_port::sample::sample;
use crate::support::cluster::{Cluster, address, on_cluster, simulate};

#[test]
fn each_method_that_a_node_serves_has_a_class() {
    on_cluster(1, 1, async |cluster: Cluster| {
        let node = cluster.client.remote(address(cluster.leader(&[1]).await));
        let served = node.call::<_, Description, Never>("rpc.describe", &()).await.unwrap();
        let mut names: Vec<&str> = served.methods.iter().map(|method| method.name.as_str()).collect();
        names.retain(|name| MethodClass::of(name).is_none());
        assert!(names.is_empty(), "add {names:?} to `MethodClass::of`");
    });
}

#[test]
fn above_the_limit_of_connections_operators_are_served_and_clients_are_not() {
    let one_connection = |config: &mut ServerConfig| config.transport.connections_max = 1;
    simulate(2, 1, one_connection, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        cluster.library().put("k", "v").await.committed().unwrap();
        let (_, latecomer) = cluster.connect(9_001, Security::insecure());
        let node = latecomer.remote(address(1));

        KvNodeClient::new(node.clone()).version().once().await.unwrap();
        for answer in [
            format!("{:?}", KvClient::new(node.clone()).commit_with(sample()).once().await),
            format!("{:?}", KvClient::new(node.clone()).lease_keys(sample()).once().await),
            format!("{:?}", KvBackupClient::new(node.clone()).past_keys(sample()).once().await),
        ] {
            assert!(answer.contains("as many connections as allowed"), "{answer}");
        }
    });
}
