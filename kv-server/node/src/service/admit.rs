//! Admission of a request: limits, rights, its turn, its count and the audit log. It does not know how a request is performed.

pub(crate) mod access;
pub(super) mod admission;
pub mod admitted;
pub(super) mod audit;
mod busiest;
mod key_shares;
pub(super) mod labels;
pub mod members_only;
pub mod operation;
pub mod origin;
pub(super) mod recent;
pub mod requests;
pub(super) mod slow_log;
pub(crate) mod turns;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use raft_node::NodeConfig;
use rpc_core::endpoint;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::Notify;

use super::ServiceConfig;
use crate::audit::AuditLog;

/// Limits, queues and counts of all requests.
pub struct AdmissionState {
    runtime: Runtime,
    /// Configured id of the node, for logs.
    node_id: u64,
    /// See [`ServiceConfig::requests_max`].
    requests_max: usize,
    members_only: members_only::MembersOnly,
    /// See [`ServiceConfig::is_http_guarded`].
    is_http_guarded: bool,
    in_flight: AtomicUsize,
    pub(super) queues: Arc<admission::Admission>,
    pub(super) turns: turns::Turns,
    /// Notified after users or roles have changed, and every few minutes.
    pub(super) auth_changed: Arc<Notify>,
    counts: admitted::Counts,
    requests: requests::Requests,
    slow_log: slow_log::SlowLog,
    audit_log: Option<Arc<dyn AuditLog>>,
}

impl AdmissionState {
    pub(super) fn new(
        runtime: &Runtime,
        config: &ServiceConfig,
        node: &NodeConfig,
        transport: &endpoint::Config,
    ) -> Self {
        // The endpoint has the same limit.
        let answers_size_max = transport.answers_bytes_max.max(transport.message_size_max as u64);
        Self {
            runtime: runtime.clone(),
            node_id: node.id,
            requests_max: config.requests_max,
            members_only: config.members_only,
            is_http_guarded: config.is_http_guarded,
            in_flight: AtomicUsize::new(0),
            turns: turns::Turns::new(runtime.clone(), answers_size_max),
            queues: Arc::new(admission::Admission::new(runtime.clone(), node.limits.proposal_bytes_max)),
            auth_changed: Arc::default(),
            counts: admitted::Counts::default(),
            requests: requests::Requests::default(),
            slow_log: slow_log::SlowLog::new(config.slow_request),
            audit_log: config.audit.clone(),
        }
    }

    /// Returns the counters of requests for the status.
    pub(super) fn counters(&self) -> Vec<(String, u64)> {
        let mut counters = self.counts.list();
        counters.extend(self.requests.load());
        counters
    }

    /// Returns the requests of the minute before `now`.
    pub(super) fn last_minute(&self, now: Instant) -> recent::LastMinute {
        self.requests.last_minute(now)
    }
}
