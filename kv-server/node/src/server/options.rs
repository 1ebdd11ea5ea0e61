//! Settings of a node beyond its [`ServerConfig`](super::ServerConfig).

use std::sync::Arc;
use std::time::Duration;

use kv_backup::{Keep, Keys, Target};
use kv_server_machine::KvMachine;
use raft_node::machine::HistoryLimits;
use raft_node::startup::StartupSettings;
use raft_node::{Node, Profile};
use rpc_core::driver::usage::Usage;
use rpc_core::runtime::Runtime;
use tokio::sync::Notify;

use crate::audit::AuditLog;
use crate::backup::Schedule;
use crate::follow::Outside;
use crate::memory::Shares;
use crate::replica::quotas::PrefixQuota;
use crate::service::Service;
use crate::service::admit::members_only::MembersOnly;
use crate::service::users::tokens::TokenTtl;
use crate::size::SizeConfig;

/// Options that a node gets with its start, so that no request is served without them.
#[derive(Clone, Default)]
pub struct Options {
    /// Inputs of the decision about the node's life.
    pub startup: StartupSettings,
    /// Format level above which this node does not let the cluster go.
    pub level_max: Option<u8>,
    /// Set if the members come from a pattern.
    pub size: Option<SizeConfig>,
    /// Name and URLs that the member publishes.
    pub profile: Option<Profile>,
    /// Rule by which the UDP port refuses clients, except for the state of the node.
    pub members_only: MembersOnly,
    /// The HTTP port demands a certificate or a token.
    pub is_port_guarded: bool,
    /// URL at which clients reach the HTTP port.
    pub http_url: Option<String>,
    /// Life of the tokens that this node makes. Default: a day after the last use.
    pub token_ttl: Option<TokenTtl>,
    /// Time above which a read or write is logged. Default: 500 ms.
    pub slow_request: Option<Duration>,
    /// Time between two passes of the scrubber. Default: a day.
    pub scrub_interval: Option<Duration>,
    /// Notified if the start repairs damaged data. The other members must be able to reach the node from then on.
    pub repairing: Arc<Notify>,
    /// Number of repairs before this start that still count.
    pub repair_count: u64,
    /// Log of changes and denied requests.
    pub audit: Option<Arc<dyn AuditLog>>,
    /// Size in bytes of all keys and values above which the alarm NOSPACE is raised.
    pub quota: Option<u64>,
    /// Limits of the keys below prefixes.
    pub prefix_quotas: Vec<PrefixQuota>,
    /// Memory of the node in bytes, which its budget divides.
    pub memory: Option<u64>,
    /// Memory in bytes at which the system ends the process.
    pub system_memory: Option<u64>,
    /// Maximum size of the history in bytes. It also applies to the last minutes.
    pub history_size_max: Option<u64>,
    /// Maximum age of the history.
    pub history_age_ms_max: Option<u64>,
    /// Backups, which work once the caller runs [`Server::backups`](super::Server::backups).
    pub backups: Option<BackupOptions>,
    /// Runtime that serves requests, apart from consensus. Default: the node's own.
    pub workers: Option<Runtime>,
    /// Means to follow etcd, and clusters with another key.
    pub sources: Option<Arc<dyn Outside>>,
    /// Processor time and memory of the process, for the status and as the backstop of the memory budget.
    pub usage: Option<fn() -> Option<Usage>>,
}

/// Place and rhythm of the backups.
#[derive(Clone)]
pub struct BackupOptions {
    /// Store of the pieces.
    pub target: Arc<dyn Target>,
    /// Keys that encrypt them.
    pub keys: Keys,
    /// Times between uploads.
    pub schedule: Schedule,
    /// Retention.
    pub keep: Keep,
}

impl Options {
    /// Returns the settings with which the Raft node is opened.
    pub(super) fn startup_settings(&self) -> StartupSettings {
        let memory = self.memory.map(|memory| Shares::of(memory).of_state(self.system_memory));
        StartupSettings { memory: memory.unwrap_or(self.startup.memory), ..self.startup.clone() }
    }

    /// Configures the service, which has no socket yet.
    pub(super) fn apply_to_service(&self, service: &Service) {
        service.admission.set_members_only(self.members_only);
        if self.is_port_guarded {
            service.admission.tell_port_guarded();
        }
        if let Some(ttl) = self.token_ttl {
            service.users.token_ttl.get_or_init(|| ttl);
        }
        if let Some(threshold) = self.slow_request {
            service.admission.set_slow_threshold(threshold);
        }
        if let Some(log) = &self.audit {
            service.admission.audit(Arc::clone(log));
        }

        if let Some(size_max) = self.quota {
            service.cluster.quota.set(size_max);
        }
        if let Some(memory) = self.memory {
            service.memory.divide(Shares::of(memory));
        }
        if let Some(workers) = &self.workers {
            service.workers.set(workers.clone());
        }

        if let Some(url) = &self.http_url {
            service.cluster.tell_http_url(url.clone());
        }
        if let Some(usage) = self.usage {
            service.cluster.tell_usage(usage);
        }
    }

    /// Configures the Raft node, which the service does not use yet.
    pub(super) fn apply_to_node(&self, node: &Node<KvMachine>) {
        if let Some(shares) = self.memory.map(Shares::of) {
            node.limit_history_memory(shares.retention());
            node.limit_cache(shares.buffers.cache as usize);
        }
        if let Some(size_max) = self.history_size_max {
            let age_ms_max = self.history_age_ms_max.unwrap_or(HistoryLimits::DEFAULT.age_ms_max);
            node.limit_history(HistoryLimits { size_max, age_ms_max });
        } else if let Some(age_ms_max) = self.history_age_ms_max {
            node.limit_history_age(age_ms_max);
        }
        if let Some(interval) = self.scrub_interval {
            node.set_scrub_interval(interval);
        }
        if let Some(profile) = &self.profile {
            node.publish(profile.clone());
        }
    }
}
