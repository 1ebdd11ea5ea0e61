//! Deletes and leases with more keys than one answer of a watch has, on three nodes in a simulated world.

use bytes::Bytes;
use kv_client::api::{Attach, CHANGED_KEYS_MAX, Consistency, LeaseKeysRequest, LeasesRequest};

use crate::support::bulk::{COUNT, count, fill, grant, name};
use crate::support::cluster::{Cluster, on_cluster};

#[test]
fn a_large_lease_is_listed_in_pages_and_ends_at_one_revision() {
    on_cluster(72, 3, async |cluster: Cluster| {
        let client = cluster.library();
        let lease = grant(&client, 5_000).await;
        let before = fill(&client, COUNT, Attach::To(lease)).await;

        let request =
            LeasesRequest { from: lease, limit: 1, keys: true, consistency: Consistency::Linearizable };
        let listed = client.leases(request).await.unwrap().leases.remove(0);
        assert_eq!((listed.count, listed.keys.len()), (COUNT, CHANGED_KEYS_MAX));
        let first = client.lease_keys(LeaseKeysRequest::new(lease, Bytes::new())).await.unwrap();
        let after = first.keys.last().unwrap().clone();
        let second = client.lease_keys(LeaseKeysRequest::new(lease, after)).await.unwrap();
        assert_eq!((first.more, second.more), (true, false));
        assert!(first.keys.into_iter().chain(second.keys).eq((0..COUNT).map(name)));

        let has_ended = async || count(&cluster, 1, None).await.filter(|count| *count < COUNT);
        assert_eq!(cluster.eventually("the lease ends", has_ended).await, 0);
        assert_eq!(cluster.server(1).node().look(|_, applied| applied.revision), before + 1);
        assert!(!client.lease_keys(LeaseKeysRequest::new(lease, Bytes::new())).await.unwrap().exists);
    });
}
