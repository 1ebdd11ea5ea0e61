//! Answers about this node's load and times, for `top`, `slow` and `trace`.

use kv_client_protocol::api::{MemberLoad, MemberTimes, RoundTrip, Timing, TraceSplit, TraceSplits};
use kv_client_requests::load::{busiest_clients, busiest_prefixes};
use kv_server_machine::KvMachine;
use raft_node::Node;
use raft_node::minute::Summary;
use raft_node::timings::Stage;
use rpc_core::runtime::Runtime;

use super::admin::microseconds;
use crate::replica::readiness;
use crate::service::admit::recent::LastMinute;
use crate::service::watches::WatchesState;
use crate::service::{Running, aside};
use crate::types::Error;

/// Maximum number of clients, and of prefixes, in an answer. A report shows fewer, so its sums rarely lack a member's part.
const ROWS_MAX: usize = 100;

/// Returns the report about the last minute. A worker ranks the clients and prefixes.
pub(in crate::service) async fn report(
    workers: &Runtime,
    watches: &WatchesState,
    node: &Node<KvMachine>,
    minute: LastMinute,
) -> Result<MemberLoad, Error> {
    let times = times(node, &minute);
    let count_watches = watches.counter();

    let report = async move {
        let clients = busiest_clients(minute.clients().chain(count_watches()), ROWS_MAX);
        let prefixes = busiest_prefixes(minute.prefixes(), ROWS_MAX);
        Ok(MemberLoad { clients, prefixes, total: minute.total(), times })
    };
    aside(workers, report).await
}

impl Running {
    /// Returns the parts of the proposals in a trace.
    pub(crate) fn splits_of(&self, trace: u128) -> TraceSplits {
        let traced = self.node.timings().of_trace(trace);
        let splits = traced.into_iter().map(|traced| TraceSplit {
            call: traced.call,
            append_us: microseconds(traced.split.append),
            majority_us: microseconds(traced.split.majority),
            apply_us: microseconds(traced.split.apply),
        });
        TraceSplits { splits: splits.collect() }
    }
}

fn times(node: &Node<KvMachine>, minute: &LastMinute) -> MemberTimes {
    let status = readiness::reported_status(node);
    let own = status.members.iter().find(|member| member.id == status.id);
    let leader = status.leader.as_ref().is_some_and(|leader| leader.id == status.id);
    // Followers rarely call each other, so their estimates are old.
    let trips = leader.then(|| node.member_round_trips()).into_iter().flatten();
    let stage = |stage| timing(node.timings().summary(stage));
    MemberTimes {
        id: status.id,
        address: own.map(|member| member.address.clone()).unwrap_or_default(),
        leader,
        read: timing(minute.reads),
        write: timing(minute.writes),
        admission: timing(minute.admissions),
        forward: stage(Stage::Forward),
        sync: stage(Stage::Sync),
        apply: stage(Stage::Apply),
        processor: stage(Stage::Lateness),
        stalled_us: node.condition().stalled_for.map_or(0, microseconds),
        round_trips: trips.map(|(to, time)| RoundTrip { to, time_us: microseconds(time) }).collect(),
    }
}

fn timing(summary: Summary) -> Timing {
    Timing {
        count: summary.count,
        mean_us: microseconds(summary.mean),
        max_us: microseconds(summary.max),
        latest_us: microseconds(summary.latest),
    }
}
