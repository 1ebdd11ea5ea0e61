//! Resource usage of the nodes and of this command during the load.

use std::time::Duration;

use kv_client::api::Status;
use rpc_core::driver::usage::Usage;
use rpc_core::runtime::Instant;
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::common::nodes::{self, NodeAnswer};

/// Counters at one moment.
pub(super) struct UsageSample {
    nodes: Vec<NodeAnswer<Status>>,
    own: Option<Usage>,
    /// Time at which `own` was read.
    own_at: Instant,
}

/// Resource usage between two moments.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Used {
    pub(super) nodes: Vec<NodeUsed>,
    /// Processor time of this command.
    pub(super) own_processor_ms: Option<u64>,
    /// The same as a percentage of one core.
    #[serde(skip)]
    pub(super) own_percent: Option<f64>,
}

/// Resource usage of one node. Fields are null if the node does not report them, or was restarted.
#[derive(Clone, Debug, Serialize)]
pub(super) struct NodeUsed {
    pub(super) id: u64,
    pub(super) address: String,
    pub(super) role: String,
    pub(super) bytes_received: Option<u64>,
    pub(super) bytes_sent: Option<u64>,
    pub(super) processor_ms: Option<u64>,
    /// The same as a percentage of one core.
    #[serde(skip)]
    pub(super) percent: Option<f64>,
    /// Resident memory at the end.
    pub(super) memory_bytes: Option<u64>,
    /// Maximum resident memory since the start of the node.
    pub(super) memory_peak_bytes: Option<u64>,
}

/// Requests the counters of all nodes. Nodes that do not answer are missing.
pub(super) async fn now(context: &Context) -> UsageSample {
    let nodes = nodes::find(context, STATUS_TIMEOUT).await;
    UsageSample { nodes, own: Usage::of_this_process(), own_at: context.runtime.now() }
}

impl UsageSample {
    /// Returns the resource usage from this moment until `end`.
    pub(super) fn until(&self, end: &Self) -> Used {
        let begins = || self.nodes.iter().filter_map(|node| Some((node.answer.as_ref().ok()?, node.at)));
        let nodes = end.nodes.iter().filter_map(|node| {
            let status = node.answer.as_ref().ok()?;
            let begin = begins().find(|(begin, at)| is_same_process((*begin, *at), (status, node.at)));
            Some(NodeUsed::new(node.name.clone(), status, begin.map(|(begin, at)| (begin, node.at - at))))
        });
        let mut nodes: Vec<_> = nodes.collect();
        // Without these, a failure would make the cluster look cheaper.
        for node in &self.nodes {
            if let Ok(status) = &node.answer
                && !nodes.iter().any(|used| used.id == status.id)
            {
                nodes.push(NodeUsed::silent(node.name.clone(), status.id));
            }
        }
        let own = self.own.zip(end.own).map(|(begin, end)| end.processor - begin.processor);
        let own_processor_ms = own.map(|time| time.as_millis() as u64);
        let own_percent = own_processor_ms.and_then(|ms| percent(ms, end.own_at - self.own_at));
        Used { nodes, own_processor_ms, own_percent }
    }
}

impl Used {
    /// Returns the sum of one figure over all nodes, or `None` if any node does not report it.
    pub(super) fn sum(&self, figure: impl Fn(&NodeUsed) -> Option<u64>) -> Option<u64> {
        if self.nodes.is_empty() { None } else { self.nodes.iter().map(figure).sum() }
    }
}

impl NodeUsed {
    /// `begin` is the node's earlier status, and the time that has passed since.
    fn new(address: String, end: &Status, begin: Option<(&Status, Duration)>) -> Self {
        let used = |name| counter(end, name)?.checked_sub(counter(begin?.0, name)?);
        Self {
            id: end.id,
            address,
            role: end.role.to_string(),
            bytes_received: used("bytes_received"),
            bytes_sent: used("bytes_sent"),
            processor_ms: used("processor_ms"),
            percent: used("processor_ms").zip(begin).and_then(|(ms, (_, passed))| percent(ms, passed)),
            memory_bytes: counter(end, "memory_bytes"),
            memory_peak_bytes: counter(end, "memory_peak_bytes"),
        }
    }

    /// Returns the row of a node that answered before the load, but not after it.
    fn silent(address: String, id: u64) -> Self {
        Self {
            id,
            address,
            role: "no answer".to_owned(),
            bytes_received: None,
            bytes_sent: None,
            processor_ms: None,
            percent: None,
            memory_bytes: None,
            memory_peak_bytes: None,
        }
    }
}

/// Returns a processor time as a percentage of one core, unless it was measured too briefly to tell. `passed` is the time
/// between the two samples, which is longer than the load.
fn percent(processor_ms: u64, passed: Duration) -> Option<f64> {
    (passed >= PERCENT_TIME_MIN).then(|| processor_ms as f64 / 10.0 / passed.as_secs_f64())
}

fn counter(status: &Status, name: &str) -> Option<u64> {
    status.counters.iter().find(|(other, _)| other == name).map(|(_, count)| *count)
}

/// Returns whether two answers are from the same process. Its counters start at 0 after a restart.
fn is_same_process(begin: (&Status, Instant), end: (&Status, Instant)) -> bool {
    let is_same_node = (begin.0.id, begin.0.incarnation) == (end.0.id, end.0.incarnation);
    let passed = Duration::from_millis(end.0.uptime_ms) + UPTIME_ERROR;
    is_same_node && passed >= Duration::from_millis(begin.0.uptime_ms) + (end.1 - begin.1)
}

/// Minimum time for a percentage. The kernel counts processor time in steps of up to 10 ms.
const PERCENT_TIME_MIN: Duration = Duration::from_millis(100);
/// Timeout for the status of all nodes.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum error in the time of an answer, which is the maximum time that the answer may take.
const UPTIME_ERROR: Duration = STATUS_TIMEOUT;
