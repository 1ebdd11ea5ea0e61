//! State and work of a node at one moment, for operators.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_server_machine::{KvMachine, compaction, keys, lease};
use raft_node::Node;
use raft_node::disk::Space;
use raft_node::measure::{Events, Histogram, MemberTraffic};
use raft_node::mvcc::HistoryUse;
use raft_node::status::Status;
use rpc_core::endpoint::Counters;
use rpc_core::peer::Peer;

use crate::replica::readiness;

/// State and work of a node at one moment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Measures {
    /// View of the node of itself and its cluster.
    pub status: Status,
    /// The node has a leader with a quorum, and keeps up with its log.
    pub is_ready: bool,
    /// Time for which the disk has not completed a sync in time, if it is stalled.
    pub stalled_for: Option<Duration>,
    /// Damage, repairs, and the last pass of the scrubber.
    pub condition: raft_node::status::Condition,
    /// Size in bytes of the keys and values that exist.
    pub content_size: u64,
    /// Limit of that size, if one is set.
    pub quota: Option<u64>,
    /// Events of Raft and its log since the start.
    pub events: Events,
    /// Number of writes that are not answered yet.
    pub proposals_pending: usize,
    /// Client requests since the start, by method.
    pub requests: BTreeMap<&'static str, Method>,
    /// Number of writes since the start that found no quorum in time, or no space.
    pub failed_writes: u64,
    /// Number of watches that wait on this node.
    pub watches: u64,
    /// Number of leases, counted up to [`LEASES_MAX`].
    pub leases: usize,
    /// Number of keys; `None` until those that were stored before format level 1 are converted.
    pub keys: Option<usize>,
    /// Number of stuck flows with the default prefix, counted up to 1,000.
    pub stuck_flows: usize,
    /// Revision of the last change.
    pub revision: u64,
    /// Oldest revision that can be read.
    pub revision_oldest: u64,
    /// Size of the history, and what limits it.
    pub history: HistoryUse,
    /// Format level of the applied state.
    pub format_level: u8,
    /// Packets since the start.
    pub packets: Counters,
    /// Traffic with each other member.
    pub members: BTreeMap<u64, MemberTraffic>,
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

/// Methods that write keys.
pub const WRITES: [&str; 2] = ["write", "commit"];
/// Codes of writes that failed, although the request was right.
pub const FAILURES: [&str; 6] = ["unknown", "no_quorum", "not_leader", "deadline", "disk", "disk_full"];

/// Number of leases at which counting ends, so that it does not take long.
pub const LEASES_MAX: usize = 10_000;
/// Number of leases that are counted at a time. No entry is applied in the meantime.
const LEASES_PAGE: usize = 1_000;
/// Range of the keys that mark stuck flows (kv-client/FLOW-RECORDS.md), and the number at which counting them ends.
const STUCK_FROM: &[u8] = b"flows/stuck/";
const STUCK_TO: &[u8] = b"flows/stuck0";
const STUCK_MAX: usize = 1_000;

impl Measures {
    pub(crate) fn of(
        node: &Node<KvMachine>,
        peer: &Peer,
        awaited_count: u64,
        requests: BTreeMap<&'static str, Method>,
        failed_writes: u64,
        quota: Option<u64>,
    ) -> Self {
        let methods = peer.method_metrics();
        let open = |name: &str| methods.get(name).map_or(0, |(method, _)| method.in_flight);
        let (revision_oldest, applied) = node.look(|rows, applied| {
            (compaction::oldest(rows).unwrap_or_else(|_| rows.span().oldest), *applied)
        });
        let status = readiness::reported_status(node);
        let mut members = node.member_traffic();
        // A new member has its series before the first sample.
        for member in status.members.iter().filter(|member| member.id != status.id) {
            members.entry(member.id).or_default();
        }
        // A row that cannot be read is repaired, or stops the node.
        let stuck = node
            .look(|rows, applied| keys::count(rows, STUCK_FROM, Some(STUCK_TO), applied.revision, STUCK_MAX));
        let has_plain_keys = node.look(|rows, _| keys::has_plain(rows, b"", None));
        Self {
            is_ready: readiness::is_ready(node, &status),
            condition: node.condition(),
            stalled_for: node.condition().stalled_for,
            content_size: node.content_size(),
            quota,
            status,
            members,
            // Keys are the only versioned rows.
            keys: matches!(has_plain_keys, Ok(false)).then(|| node.row_count()),
            stuck_flows: stuck.map_or(0, |(count, _)| count),
            events: node.events(),
            proposals_pending: node.proposals_pending(),
            requests,
            failed_writes,
            watches: open("kv.watch") + open("kv.changes") + awaited_count,
            leases: leases(node),
            revision: applied.revision,
            revision_oldest,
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
