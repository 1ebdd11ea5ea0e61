//! Ranges and transactions with etcd's semantics, as the port sends them to three nodes in a simulated world.

use kv_client::CommitOutcome;
use kv_client::api::Transaction;
use kv_server_machine::txn::{Op, Order, Range, SortBy, Txn};
use kv_server_node::types::txn::{Done, TxnError};
use raft_node::machine::HistoryLimits;
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use crate::support::cluster::{ALL, Cluster, key, on_cluster, others};
use crate::support::txn::model::{Generator, Model, Whole};
use crate::support::txn::{Port, delete, range};

#[test]
fn random_transactions_have_the_answers_of_a_model_at_every_node() {
    on_cluster(4501, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let granted =
            cluster.library().commit(Transaction { grant_ms: Some(3_600_000), ..<_>::default() }).await;
        let CommitOutcome::Committed(granted) = granted else { panic!("{granted:?}") };
        let lease = granted.lease.unwrap();
        let ports = ALL.map(|node| Port::of(&cluster, node));
        let mut model = Model::new(granted.revision, lease);
        let mut generator =
            Generator { random: SeededRandom::new(1), revisions: 0..=0, lease, put: Vec::new() };
        for number in 0..sweep::pick(40, 150) {
            generator.revisions = granted.revision..=model.revision() + 1;
            generator.put.clear();
            let mut txn = generator.txn(0);
            if number % 10 == 0 {
                // The record has no room for the results of the operations after these.
                txn = Txn {
                    success: [vec![Op::Txn(Txn::default()); 250], vec![Op::Txn(txn)]].concat(),
                    ..<_>::default()
                };
            }
            let answer = ports[number % 3].perform(txn.clone()).await;
            let expected = model.perform(&txn);
            // The values are too long to be printed.
            assert!(answer == expected, "transaction {number} has another answer than in the model");
        }
        assert!(model.revision() > granted.revision + sweep::pick(10, 50));
    });
}

#[test]
fn a_long_answer_keeps_its_revision_after_the_history_has_dropped_it() {
    on_cluster(4503, 3, async |cluster: Cluster| {
        let port = Port::of(&cluster, others(cluster.leader(&ALL).await)[0]);
        let value = "v".repeat(600);
        port.fill(2_000, &value).await;
        let newest_first = Order { by: SortBy::Key, descending: true, among: u64::MAX };
        let sorted = Op::Range(Range { order: Some(newest_first), limit: 1_800, ..range("k") });
        let txn = Txn { success: vec![sorted, delete("k", true)], ..Txn::default() };
        let performed = port.node.txn(port.context.clone(), txn).await.unwrap();
        port.fill(100, "new").await;
        for node in ALL {
            cluster.server(node).node().limit_history(HistoryLimits { size_max: 0, age_ms_max: 60_000 });
        }
        let before = Op::Range(Range { revision: Some(performed.revision - 1), ..range("a") });
        let refusal =
            cluster.eventually("a short history", async || port.one(before.clone()).await.err()).await;
        assert_eq!(refusal, TxnError::Compacted);
        let Whole::Txn { results, .. } = port.whole(Done::Txn(performed.branch)).await else {
            unreachable!()
        };
        let [
            Whole::Range { keys, count: 2_000, more: true, .. },
            Whole::Delete { count: 2_000, previous, .. },
        ] = &results[..]
        else {
            panic!("wrong counts");
        };
        assert_eq!(previous.len(), 2_000);
        assert!(previous.iter().all(|item| item.value == Some(key(&value))));
        assert!(keys.iter().eq(previous.iter().rev().take(1_800)));
    });
}
