//! Helpers of the tests in `txn`.

pub(crate) mod model;

use bytes::Bytes;
use kv_client::api::{Item, KeyRange};
use kv_server::server::LocalServer;
use kv_server_machine::txn::{Delete, Op, Put, Range, Txn};
use kv_server_node::types::RequestContext;
use kv_server_node::types::answers::AnswerMemory;
use kv_server_node::types::txn::{Branch, Done, Listing, TxnError, wire_size};

use crate::support::cluster::{Cluster, key};
use crate::support::txn::model::Whole;

/// Client of the port of one node.
pub(crate) struct Port {
    pub(crate) node: LocalServer,
    pub(crate) context: RequestContext,
}

impl Port {
    /// Creates a client with little memory for answers, so that large sorts take several passes.
    pub(crate) fn of(cluster: &Cluster, node: u64) -> Self {
        let reader = AnswerMemory::new(cluster.clock.clone(), 1 << 20).reader();
        Self {
            node: cluster.port(node),
            context: RequestContext { reader: Some(reader), ..RequestContext::internal() },
        }
    }

    pub(crate) async fn perform(&self, txn: Txn) -> Result<Whole, TxnError> {
        let performed = self.node.txn(self.context.clone(), txn).await?;
        Ok(self.whole(Done::Txn(performed.branch)).await)
    }

    pub(crate) async fn one(&self, op: Op) -> Result<Whole, TxnError> {
        let Whole::Txn { mut results, .. } = self.perform(Txn::of(op)).await? else { unreachable!() };
        Ok(results.remove(0))
    }

    pub(crate) async fn whole(&self, done: Done) -> Whole {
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
    pub(crate) async fn keys(&self, listing: Listing) -> Vec<Item> {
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
    pub(crate) async fn fill(&self, count: usize, value: &str) {
        let puts: Vec<_> = (0..count).map(|number| put(&format!("k{number:06}"), value)).collect();
        for puts in puts.chunks(5_000) {
            self.perform(Txn { success: puts.to_vec(), ..Txn::default() }).await.unwrap();
        }
    }
}

pub(crate) fn put(name: &str, value: &str) -> Op {
    Op::Put(Put { key: key(name), value: Some(key(value)), lease: Some(0), previous: false })
}

pub(crate) fn delete(prefix: &str, previous: bool) -> Op {
    Op::Delete(Delete { keys: KeyRange::of_prefix(key(prefix)), previous })
}

pub(crate) fn range(prefix: &str) -> Range {
    Range::of(KeyRange::of_prefix(key(prefix)))
}
