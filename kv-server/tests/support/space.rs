//! Helpers of the tests in `space`.

use kv_client::api::SpaceRequest;
use kv_client::{Client, Outcome};
use kv_server::server::PrefixQuota;

use crate::support::cluster::{ALL, Cluster, key};

pub(crate) fn set_quota(cluster: &Cluster, prefix: &str, keys_max: Option<u64>, bytes_max: Option<u64>) {
    for node in ALL {
        cluster.server(node).set_prefix_quotas(vec![PrefixQuota {
            prefix: key(prefix),
            keys_max,
            bytes_max,
        }]);
    }
}

pub(crate) async fn expect_use(cluster: &Cluster, keys: u64, bytes: u64) {
    let agrees =
        |node| cluster.server(node).quota_uses().iter().any(|it| it.keys == keys && it.bytes == bytes);
    cluster
        .eventually("the use of the quota", || std::future::ready(ALL.into_iter().all(agrees).then_some(())))
        .await;
}

#[track_caller]
pub(crate) fn assert_refused(outcome: Outcome, reason: &str) {
    assert!(
        matches!(&outcome, Outcome::NotCommitted(why) if why.to_string().contains(reason)),
        "{outcome:?}"
    );
}

pub(crate) async fn count(client: &Client, prefix: &str) -> u64 {
    client.space(SpaceRequest { prefix: key(prefix), limit: 1, separator: None }).await.unwrap().total.keys
}
