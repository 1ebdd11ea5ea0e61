//! State and work of a node at one moment, for operators.

use std::collections::BTreeMap;

use raft_node::Node;
use raft_node::disk::Space;
use raft_node::host::HistoryUse;
use raft_node::measure::{Events, Histogram};
use raft_node::status::Status;
use rpc_core::endpoint::Counters;
use rpc_core::peer::Peer;

use crate::machine::{KvMachine, lease};

/// State and work of a node at one moment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Measures {
    /// View of the node of itself and its cluster.
    pub status: Status,
    /// Events of Raft and its log since the start.
    pub events: Events,
    /// Number of writes that are not answered yet.
    pub proposals_pending: usize,
    /// Client requests since the start, by method.
    pub requests: BTreeMap<&'static str, Method>,
    /// Number of watches that wait on this node.
    pub watches: u64,
    /// Number of leases, counted up to [`LEASES_MAX`].
    pub leases: usize,
    /// Revision of the last change.
    pub revision: u64,
    /// Oldest revision that can be read.
    pub revision_oldest: u64,
    /// Size of the history, and what limits it.
    #[doc(hidden)]
    pub history: HistoryUse,
    /// Format level of the applied state.
    pub format_level: u8,
    /// Packets since the start.
    pub packets: Counters,
    /// Space on the file system that holds the data, if the system tells it.
    pub space: Option<Space>,
}

/// Requests of one method since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Method {
    /// Number of requests by code.
    pub codes: BTreeMap<&'static str, u64>,
    /// Times of the requests that were not refused at once.
    pub times: Histogram,
}

/// Number of leases at which counting ends, so that it does not take long.
pub const LEASES_MAX: usize = 10_000;
/// Number of leases that are counted at a time. No entry is applied in the meantime.
const LEASES_PAGE: usize = 1_000;

impl Measures {
    pub(crate) fn of(node: &Node<KvMachine>, peer: &Peer, requests: BTreeMap<&'static str, Method>) -> Self {
        let methods = peer.method_metrics();
        let open = |name: &str| methods.get(name).map_or(0, |(method, _)| method.in_flight);
        let (span, applied) = node.look(|rows, applied| (rows.span(), *applied));
        Self {
            status: node.status(),
            events: node.events(),
            proposals_pending: node.proposals_pending(),
            requests,
            watches: open("kv.watch") + open("kv.changes"),
            leases: leases(node),
            revision: applied.revision,
            revision_oldest: span.oldest,
            history: node.history_use(),
            format_level: node.level(),
            packets: peer.counters(),
            space: node.space().ok(),
        }
    }
}

/// Counts the leases, page by page. A row that cannot be read ends the count; the node finds it as well.
fn leases(node: &Node<KvMachine>) -> usize {
    let (mut count, mut from) = (0, 0);
    while count < LEASES_MAX {
        let page = node.look(|rows, _| lease::list(rows, from, LEASES_PAGE)).unwrap_or_default();
        count += page.len();
        match page.last() {
            Some((last, _)) if page.len() == LEASES_PAGE => from = last + 1,
            _ => break,
        }
    }
    count
}
