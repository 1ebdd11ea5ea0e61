//! Helpers of the tests in `readiness`.

use kv_client::api::{Caller, Consistency, KeyRange, KvError, LeasesRequest, ReadRequest, Wanted};
use kv_server_node::types::{Error, RequestContext};
use rpc_core::rpc::CallError;

use crate::support::cluster::{CALL, Cluster, get};

/// Asserts that a node refuses each kind of read, in a way that makes clients try again.
pub(crate) async fn assert_no_reads(cluster: &Cluster, node: u64) {
    let is_retried = |error: &KvError| matches!(error, KvError::NotMember { .. } | KvError::Draining);
    let consistency = Consistency::Stale;
    let answer = cluster.at(node).get(get("k", consistency)).timeout(CALL).await;
    assert!(matches!(&answer, Err(CallError::Method(error)) if is_retried(error)), "{answer:?}");

    let port = cluster.port(node);
    let anyone = || RequestContext::new(Caller::Anyone);
    let range =
        ReadRequest { keys: KeyRange::of_prefix(""), at: None, limit: 1, what: Wanted::Keys, consistency };
    let leases = LeasesRequest { from: 0, limit: 1, keys: false, consistency };
    for (request, error) in [
        ("range", port.read(anyone(), range).await.err()),
        ("leases", port.leases(anyone(), leases).await.err()),
        ("watch", port.subscribe(anyone(), None).await.err()),
        ("hash", port.hash(anyone(), None).await.err()),
        ("members", port.roster().await.err()),
        ("maintenance", port.check_operator(anyone()).await.err()),
    ] {
        assert!(matches!(&error, Some(Error::Store(error)) if is_retried(error)), "{request}: {error:?}");
    }
    assert!(port.requires_users(), "it cannot know that authentication is off");
}
