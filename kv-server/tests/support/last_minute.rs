//! Helpers of the tests in `last_minute`.

use std::time::Duration;

use kv_client::api::Caller;
use kv_client::load::ClusterLoad;
use kv_server_node::types::RequestContext;

use crate::support::cluster::Cluster;

pub(crate) const SLOW_SYNC: Duration = Duration::from_millis(80);

pub(crate) async fn load(cluster: &Cluster, node: u64) -> ClusterLoad {
    cluster.port(node).cluster_load(RequestContext::new(Caller::Root)).await.unwrap()
}
