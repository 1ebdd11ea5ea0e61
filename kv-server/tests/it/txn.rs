//! Ranges and transactions with etcd's semantics, as the port sends them to three nodes in a simulated world.

use std::time::Duration;

use kv_client::api::{Access, AuthError, Caller, KeyRange, Relation, Wanted};
use kv_server_machine::txn::{Compare, Op, Put, Range, Target, Txn};
use kv_server_node::types::WriteError;
use kv_server_node::types::txn::TxnError;

use crate::support::cluster::{ALL, Cluster, key, on_cluster, others};
use crate::support::txn::model::Whole;
use crate::support::txn::{Port, delete, put, range};
use crate::support::users::{add, enable};

fn value_is(prefix: &str, value: &str) -> Compare {
    let keys = KeyRange::of_prefix(key(prefix));
    Compare { keys, relation: Relation::Equal, target: Target::Value(key(value)), checked: None }
}

#[test]
fn a_comparison_of_more_keys_than_an_entry_may_visit_sees_the_writes_before_its_entry() {
    on_cluster(4502, 1, async |cluster: Cluster| {
        let port = Port::of(&cluster, cluster.leader(&[1]).await);
        port.fill(2_100, "same").await;
        let guarded = || async {
            let txn = Txn { compare: vec![value_is("k", "same"); 2], ..Txn::of(put("guarded", "")) };
            matches!(port.perform(txn).await.unwrap(), Whole::Txn { held: true, .. })
        };
        assert!(guarded().await);
        // Each write is proposed while the node compares the keys in an earlier state.
        for (write, expected) in [
            (put("k000001", "other"), false),
            (put("k002099", "other"), false),
            (delete("k000001", false), false),
            (put("k002099", "same"), true),
        ] {
            let (held, written) = tokio::join!(biased; guarded(), port.one(write.clone()));
            written.unwrap();
            assert_eq!(held, expected, "{write:?}");
        }
    });
}

#[test]
fn each_page_of_a_list_counts_the_rest_whichever_member_serves_it() {
    on_cluster(4508, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let ports = ALL.map(|node| Port::of(&cluster, node));
        ports[0].fill(1_500, "v").await;
        let mut revision = None;
        for number in 0..12 {
            let keys = KeyRange { from: key(&format!("k{:06}", number * 100)), ..range("k").keys };
            let count = async |range| match ports[number % 3].one(Op::Range(range)).await.unwrap() {
                Whole::Range { count, revision, .. } => (count as usize, revision),
                _ => unreachable!(),
            };
            let page = Range { limit: 100, ..Range::of(keys) };
            let (listed_count, seen) = count(Range { revision, ..page.clone() }).await;
            assert_eq!(listed_count, 1_500 - number * 100);
            revision.get_or_insert(seen);

            // Keys go before the next page and after it.
            assert_eq!(count(page).await.0, 1_500 - number * 101);
            for gone in [number * 100 + 50, 1_499 - number] {
                ports[0].one(delete(&format!("k{gone:06}"), false)).await.unwrap();
            }
        }
    });
}

#[test]
fn reads_write_nothing_and_serializable_ones_need_no_quorum() {
    on_cluster(4504, 3, async |cluster: Cluster| {
        let node = others(cluster.leader(&ALL).await)[0];
        let mut port = Port::of(&cluster, node);
        port.one(put("a", "1")).await.unwrap();
        let read = |serializable| Txn {
            compare: vec![value_is("a", "1")],
            ..Txn::of(Op::Range(Range { serializable, wanted: Wanted::Count, ..range("a") }))
        };
        let applied = async || cluster.status(node).await.unwrap().applied;
        let expected = port.perform(read(false)).await.unwrap();
        let before = applied().await;
        for _ in 0..20 {
            assert_eq!(port.perform(read(false)).await.unwrap(), expected);
        }
        assert_eq!(applied().await, before);
        cluster.isolate(node);
        cluster.clock.sleep(Duration::from_secs(3)).await;
        port.context.timeout = Duration::from_secs(1);
        assert_eq!(port.perform(read(true)).await.unwrap(), expected);
        assert!(matches!(port.perform(read(false)).await, Err(TxnError::Node(WriteError::Refused(_)))));
    });
}

#[test]
fn serializable_reads_include_the_writes_that_their_node_has_answered() {
    on_cluster(4509, 3, async |cluster: Cluster| {
        for node in others(cluster.leader(&ALL).await) {
            let port = Port::of(&cluster, node);
            let one_key = Range::of(KeyRange::of_key(key("a")));
            for (number, (range, is_at_revision)) in
                [(one_key.clone(), false), (range("a"), false), (one_key, true)].into_iter().enumerate()
            {
                let write = Txn::of(put("a", &number.to_string()));
                let written = port.node.txn(port.context.clone(), write).await.unwrap().revision;
                let range =
                    Range { serializable: true, revision: is_at_revision.then_some(written), ..range };
                let read = port.one(Op::Range(range)).await.unwrap();
                assert!(matches!(read, Whole::Range { revision, .. } if revision == written), "{read:?}");
            }
        }
    });
}

#[test]
fn a_transaction_that_names_a_forbidden_key_is_refused_as_a_whole() {
    on_cluster(4505, 1, async |cluster: Cluster| {
        let leader = cluster.leader(&[1]).await;
        add(&cluster.library(), "writer", "a", Access::Write).await;
        enable(&cluster.library()).await;
        let mut port = Port::of(&cluster, leader);
        port.context.login = Caller::User("writer".to_owned()).into();
        let with = |op| Txn { success: vec![put("a1", "x"), op], ..Txn::default() };
        let previous = Put { key: key("a2"), value: Some(key("x")), lease: Some(0), previous: true };
        for txn in [
            with(Op::Range(range("a"))),
            with(Op::Range(Range { revision: Some(1), ..range("b") })),
            with(Op::Put(previous)),
            with(delete("a3", true)),
            with(Op::Txn(Txn { compare: vec![value_is("a", "x")], ..Txn::default() })),
            Txn { failure: vec![put("b", "x")], ..Txn::of(put("a1", "x")) },
        ] {
            let Err(TxnError::Node(WriteError::Refused(error))) = port.perform(txn.clone()).await else {
                panic!("{txn:?} was not refused");
            };
            assert_eq!(error.auth(), Some(AuthError::PermissionDenied));
        }
        assert_eq!(cluster.get(leader, "a1").await, None);
        assert_eq!(port.perform(with(delete("a3", false))).await.err(), None);
    });
}

#[test]
fn deletes_work_on_full_disks() {
    on_cluster(4506, 3, async |cluster: Cluster| {
        let port = Port::of(&cluster, cluster.leader(&ALL).await);
        port.fill(10, "v").await;
        for node in ALL {
            cluster.set_free(node, 1 << 20);
        }
        cluster.eventually("a refusal", async || port.one(put("a", "v")).await.err()).await;
        let txn = Txn { compare: vec![value_is("k", "v")], ..Txn::of(Op::Txn(Txn::of(delete("k", true)))) };
        port.perform(txn).await.unwrap();
        assert!(matches!(port.one(Op::Range(range("k"))).await, Ok(Whole::Range { count: 0, .. })));
    });
}
