//! The time to live (TTL) of single keys, on three nodes in a simulated world.

use std::time::Duration;

use futures_util::future::join;
use kv_client::api::{
    Access, At, Attach, ChangeId, Condition, Consistency, Expect, KeyRange, LeasesRequest, Operation, Test,
    Transaction, TtlEvent, Txn, WriteOp,
};
use kv_client::{Client, Expiry, Outcome, Reason, Ttl};

use crate::support::cluster::{ALL, Cluster, on_cluster};
use crate::support::users;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

async fn lease_count(client: &Client) -> usize {
    let all = LeasesRequest { from: 0, limit: 100, keys: false, consistency: Consistency::Linearizable };
    client.leases(all).await.unwrap().leases.len()
}

/// Returns the full TTL of a key, or `None` if it is permanent.
async fn ttl_of(client: &Client, key: &'static str) -> Option<Duration> {
    match client.ttl(key).await.unwrap() {
        Ttl::Expiring { left, ttl, .. } if left <= ttl && !left.is_zero() => Some(ttl),
        Ttl::Permanent => None,
        other => panic!("{key}: {other:?}"),
    }
}

async fn create(client: &Client, key: &'static str, expiry: Expiry) -> u64 {
    client.cas_with(key, Expect::Absent, "1", expiry).await.committed().unwrap().revision
}

/// Creates the keys `a` and `b`, which are then deleted and expire. Returns what the client learns of both removals.
async fn delete_and_expire(client: &Client) -> Vec<Option<bool>> {
    create(client, "a", Expiry::After(HOUR)).await;
    let revision = create(client, "b", Expiry::After(SECOND)).await;
    client.delete("a").await.committed().unwrap();

    let mut changes = client.follow(KeyRange::default(), At { cluster: None, revision }, false);
    let mut causes = Vec::new();
    while causes.len() < 2 {
        for change in changes.next().await.unwrap() {
            causes.push(client.has_expired(&change).await.unwrap());
        }
    }
    causes
}

#[test]
fn a_put_keeps_the_ttl_if_a_condition_is_about_its_key() {
    on_cluster(1, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        let revision = create(&client, "k", Expiry::After(HOUR)).await;
        create(&client, "other", Expiry::After(HOUR)).await;
        let holds = |value: &'static str| Condition::equal("k", Test::Value(value.into()));

        client.cas("k", Expect::Revision(revision), "2").await.committed().unwrap();
        let cas = WriteOp::Cas { key: "k".into(), expect: Expect::Value("2".into()), value: "3".into() };
        client.begin().await.unwrap().send(cas).await.committed().unwrap();
        let txn =
            Txn::default().when("k", Expect::Value("3".into())).put("k", "x").put("k", "4").put("other", "");
        client.write(WriteOp::Txn(txn)).await.committed().unwrap();
        let nested = Operation::Nested(Transaction::default().then(Operation::put("k", "5")));
        client.commit(Transaction::default().when(holds("4")).then(nested)).await.committed().unwrap();
        assert_eq!((ttl_of(&client, "k").await, ttl_of(&client, "other").await), (Some(HOUR), None));

        let detach = Operation::put_with("k", "6", Attach::None);
        client.commit(Transaction::default().when(holds("5")).then(detach)).await.committed().unwrap();
        assert_eq!(ttl_of(&client, "k").await, None);
    });
}

#[test]
fn a_cas_sets_keeps_or_removes_the_ttl() {
    on_cluster(1, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        let revision = create(&client, "k", Expiry::After(HOUR)).await;
        for (key, expect) in [("k", Expect::Absent), ("missing", Expect::Revision(0))] {
            let lost = client.cas_with(key, expect, "2", Expiry::After(SECOND)).await;
            assert!(matches!(lost, Outcome::NotCommitted(Reason::ConditionFailed { number: None, .. })));
        }
        assert_eq!(lease_count(&client).await, 1, "a failed cas grants nothing");

        client.cas_with("k", Expect::Revision(revision), "2", Expiry::Keep).await.committed().unwrap();
        assert_eq!(ttl_of(&client, "k").await, Some(HOUR));
        client.cas_with("k", Expect::Value("2".into()), "3", Expiry::Never).await.committed().unwrap();
        assert_eq!(ttl_of(&client, "k").await, None);
        assert_eq!(lease_count(&client).await, 0);
    });
}

#[test]
fn a_new_ttl_affects_no_other_key_and_leaves_no_lease_behind() {
    on_cluster(2, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let client = cluster.library();
        let shared = client.grant(HOUR).await.unwrap();
        create(&client, "a", Expiry::Lease(shared.id())).await;
        create(&client, "b", Expiry::Lease(shared.id())).await;

        for ttl in [HOUR * 2, HOUR * 3] {
            assert!(client.expire("a", ttl).await.unwrap().is_some());
            assert_eq!(ttl_of(&client, "a").await, Some(ttl));
            assert_eq!(lease_count(&client).await, 2);
        }
        assert!(client.persist("a").await.unwrap().is_some());
        assert_eq!(client.persist("a").await.unwrap(), None);
        assert_eq!(lease_count(&client).await, 1);
        assert_eq!(ttl_of(&client, "b").await, Some(HOUR));
        assert_eq!(cluster.get(leader, "a").await.unwrap(), "1");

        assert_eq!(client.expire("missing", HOUR).await.unwrap(), None);
        assert_eq!(client.ttl("missing").await.unwrap(), Ttl::Missing);
    });
}

#[test]
fn a_new_ttl_undoes_no_concurrent_write() {
    on_cluster(3, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let client = cluster.library();
        client.increment("n", 1).await.unwrap();
        let count = async {
            for _ in 0..30 {
                client.increment("n", 1).await.unwrap();
            }
        };
        let expire = async {
            for _ in 0..5 {
                client.expire("n", HOUR).await.unwrap().unwrap();
            }
        };
        join(count, expire).await;
        assert_eq!(cluster.get(leader, "n").await.unwrap(), "31");
        assert_eq!(lease_count(&client).await, 1);
    });
}

#[test]
fn an_expiry_differs_from_a_delete_and_from_a_revocation() {
    on_cluster(4, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        assert_eq!(delete_and_expire(&client).await, [Some(false), Some(true)]);

        let lease = client.grant(HOUR).await.unwrap();
        create(&client, "c", Expiry::Lease(lease.id())).await;
        let revoke = Transaction::default().then(Operation::Revoke { lease: lease.id() });
        let revision = client.commit(revoke).await.committed().unwrap().revision;
        let changes = ["c", "other"].map(|key| ChangeId { key: key.into(), revision });
        assert_eq!(client.ttl_events(None, &changes).await.unwrap(), [TtlEvent::Neither, TtlEvent::Unknown]);
    });
}

#[test]
fn only_a_user_who_may_read_a_key_learns_of_its_ttl() {
    on_cluster(6, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        create(&root, "k", Expiry::After(HOUR)).await;
        users::add(&root, "writer", "k", Access::Write).await;
        users::add(&root, "both", "k", Access::ReadWrite).await;
        users::enable(&root).await;
        let writer = root.acting_for(users::user("writer"));
        let both = root.acting_for(users::user("both"));

        assert!(writer.ttl("k").await.unwrap_err().is_denial());
        assert!(writer.expire("k", HOUR).await.unwrap_err().is_denial());
        both.expire("k", HOUR * 2).await.unwrap().unwrap();
        assert_eq!(ttl_of(&both, "k").await, Some(HOUR * 2));

        let revision = writer.put("k", "2").await.committed().unwrap().revision;
        let put = [ChangeId { key: "k".into(), revision }];
        assert_eq!(writer.ttl_events(None, &put).await.unwrap(), [TtlEvent::Unknown]);
        assert_eq!(both.ttl_events(None, &put).await.unwrap(), [TtlEvent::Persisted]);
    });
}
