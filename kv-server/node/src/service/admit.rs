//! Admission of a request: limits, rights, its turn, its count and the audit log. It does not know how a request is performed.

pub(crate) mod access;
pub(super) mod admission;
pub(super) mod admitted;
pub(super) mod audit;
mod busiest;
mod key_shares;
pub(super) mod labels;
pub(crate) mod members_only;
pub(super) mod operation;
pub(crate) mod origin;
pub(super) mod recent;
pub(super) mod requests;
mod slow_log;
pub(crate) mod turns;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::Notify;

use super::ServiceConfig;
use crate::audit::AuditLog;

/// Limits, queues and counts of all requests.
pub(crate) struct AdmissionState {
    runtime: Runtime,
    /// See [`ServiceConfig::node_id`].
    node_id: u64,
    /// See [`ServiceConfig::requests_max`].
    requests_max: usize,
    /// Not set if the UDP port serves all clients.
    members_only: OnceLock<members_only::MembersOnly>,
    /// Set if the HTTP port demands a certificate or a token.
    guarded_port: OnceLock<()>,
    in_flight: AtomicUsize,
    pub(super) queues: Arc<admission::Admission>,
    pub(super) turns: turns::Turns,
    /// Notified after users or roles have changed, and every few minutes.
    pub(super) auth_changed: Arc<Notify>,
    counts: admitted::Counts,
    requests: requests::Requests,
    slow_log: slow_log::SlowLog,
    /// Not set if there is none.
    audit_log: OnceLock<Arc<dyn AuditLog>>,
}

impl AdmissionState {
    pub(super) fn new(runtime: &Runtime, config: &ServiceConfig) -> Self {
        Self {
            runtime: runtime.clone(),
            node_id: config.node_id,
            requests_max: config.requests_max,
            members_only: OnceLock::new(),
            guarded_port: OnceLock::new(),
            in_flight: AtomicUsize::new(0),
            turns: turns::Turns::new(runtime.clone(), config.answers_size_max),
            queues: Arc::new(admission::Admission::new(runtime.clone(), config.writes_size_max)),
            auth_changed: Arc::default(),
            counts: admitted::Counts::default(),
            requests: requests::Requests::default(),
            slow_log: slow_log::SlowLog::default(),
            audit_log: OnceLock::new(),
        }
    }

    /// Adds events to this log from now on. Returns false, and does nothing, if there is a log already.
    pub(crate) fn audit(&self, log: Arc<dyn AuditLog>) -> bool {
        self.audit_log.set(log).is_ok()
    }

    /// Sets the duration from which a request is logged as slow. Only the first call has an effect.
    pub(crate) fn set_slow_threshold(&self, threshold: Duration) {
        let _ = self.slow_log.threshold.set(threshold);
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
