//! Ranges and transactions with etcd's semantics, as the port sends them to three nodes in a simulated world.

use std::time::Duration;

use bytes::Bytes;
use kv_client::CommitOutcome;
use kv_client::api::{Access, AuthError, Caller, Item, KeyRange, Relation, Transaction, Wanted};
use kv_port::answers::AnswerMemory;
use kv_port::txn::{
    Branch, Compare, Delete, Done, Listing, Op, Order, Put, Range, SortBy, Target, Txn, TxnError, wire_size,
};
use kv_port::{Node, RequestContext, WriteError};
use kv_server::port::PortNode;
use raft_node::machine::HistoryLimits;
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use self::model::{Generator, Model, Whole};
use crate::cluster::{ALL, Cluster, key, on_cluster, others};
use crate::users::{add, enable};

mod model;

/// Client of the port of one node.
struct Port {
    node: PortNode,
    context: RequestContext,
}

impl Port {
    /// Creates a client with little memory for answers, so that large sorts take several passes.
    fn of(cluster: &Cluster, node: u64) -> Self {
        let reader = AnswerMemory::new(cluster.clock.clone(), 1 << 20).reader();
        Self {
            node: cluster.port(node),
            context: RequestContext { reader: Some(reader), ..RequestContext::port() },
        }
    }

    async fn perform(&self, txn: Txn) -> Result<Whole, TxnError> {
        let performed = self.node.txn(self.context.clone(), txn).await?;
        Ok(self.whole(Done::Txn(performed.branch)).await)
    }

    async fn one(&self, op: Op) -> Result<Whole, TxnError> {
        let Whole::Txn { mut results, .. } = self.perform(Txn::of(op)).await? else { unreachable!() };
        Ok(results.remove(0))
    }

    async fn whole(&self, done: Done) -> Whole {
        match done {
            Done::Range(it) => Whole::Range {
                revision: it.revision,
                keys: self.keys(it.keys).await,
                count: it.count,
                more: it.more,
            },
            Done::Put { revision, previous } => Whole::Put { revision, previous: self.keys(previous).await },
            Done::Delete { revision, count, previous } => {
                Whole::Delete { revision, count, previous: self.keys(previous).await }
            }
            Done::Txn(Branch { held, results: done }) => {
                let mut results = Vec::new();
                for done in done {
                    results.push(Box::pin(self.whole(done)).await);
                }
                Whole::Txn { held, results }
            }
        }
    }

    /// Reads all pages of a list, and checks the size that was announced for them.
    async fn keys(&self, listing: Listing) -> Vec<Item> {
        let Listing { mut items, mut rest, reservation } = listing;
        drop(reservation);
        let (first_count, announced) = (items.len(), rest.as_ref().map_or(0, |rest| rest.size));
        while let Some(unread) = rest {
            let page = self.node.read_rest(self.context.clone(), unread).await.unwrap();
            items.extend(page.items);
            rest = page.rest;
        }
        let size = |it: &Item| {
            let numbers = [it.created, it.modified, it.version, it.lease.unwrap_or(0)];
            wire_size(it.key.len(), it.value.as_ref().map_or(0, Bytes::len), numbers) as u64
        };
        assert_eq!(items[first_count..].iter().map(size).sum::<u64>(), announced);
        items
    }

    /// Puts `count` keys with the prefix `k`.
    async fn fill(&self, count: usize, value: &str) {
        let puts: Vec<_> = (0..count).map(|number| put(&format!("k{number:06}"), value)).collect();
        for puts in puts.chunks(5_000) {
            self.perform(Txn { success: puts.to_vec(), ..Txn::default() }).await.unwrap();
        }
    }
}

fn put(name: &str, value: &str) -> Op {
    Op::Put(Put { key: key(name), value: Some(key(value)), lease: Some(0), previous: false })
}

fn delete(prefix: &str, previous: bool) -> Op {
    Op::Delete(Delete { keys: KeyRange::of_prefix(key(prefix)), previous })
}

fn range(prefix: &str) -> Range {
    Range::of(KeyRange::of_prefix(key(prefix)))
}

fn value_is(prefix: &str, value: &str) -> Compare {
    let keys = KeyRange::of_prefix(key(prefix));
    Compare { keys, relation: Relation::Equal, target: Target::Value(key(value)), checked: None }
}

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
            cluster.server(node).limit_history(HistoryLimits { size_max: 0, age_ms_max: 60_000 });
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
fn a_transaction_that_names_a_forbidden_key_is_refused_as_a_whole() {
    refuse_forbidden_keys(None);
}

#[test]
fn an_earlier_format_checks_all_rights_before_it_asks_for_a_translation() {
    refuse_forbidden_keys(Some(6));
}

fn refuse_forbidden_keys(level_max: Option<u8>) {
    on_cluster(4505, 1, async move |cluster: Cluster| {
        cluster.crash(1);
        cluster.wipe(1);
        cluster.start_holding(1, level_max).await;
        let leader = cluster.leader(&[1]).await;
        add(&cluster.library(), "writer", "a", Access::Write).await;
        enable(&cluster.library()).await;
        let mut port = Port::of(&cluster, leader);
        port.perform(Txn::of(Op::Range(range("a")))).await.expect("reads need no translation");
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
        let allowed = port.perform(with(delete("a3", false))).await;
        assert_eq!(allowed.err(), level_max.map(|_| TxnError::NeedsTranslation));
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
