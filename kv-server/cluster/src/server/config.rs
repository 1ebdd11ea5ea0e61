//! The one configuration of a node. It has all settings at its start, so no request is served without them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kv_backup::{Keep, Keys, Target};
use kv_server_machine::KvMachine;
use kv_server_node::memory::{Buffers, MEMORY_DEFAULT, MESSAGE_SIZE_MAX, Shares};
use kv_server_node::service::ServiceConfig;
use kv_server_node::service::admit::members_only::MEMBER_LABEL;
use raft_node::command::{BODY_SIZE_MAX, HUGE_BODY_SIZE_MAX};
use raft_node::machine::HistoryLimits;
use raft_node::startup::StartupSettings;
use raft_node::{Node, NodeConfig, Profile};
use rpc_core::endpoint::Config;
use rpc_core::security::Security;
use tokio::sync::Notify;

use crate::backup::Schedule;
use crate::size::SizeConfig;
use crate::standby::Outside;

/// Maximum delay of an acknowledgement. A write is answered when a majority has synced it. With this delay,
/// the acknowledgement can be sent together with that answer instead of before it. As a cost, a lost request
/// is repeated that much later.
const ACK_DELAY_MAX: Duration = Duration::from_millis(25);

/// Maximum number of open calls per client. A program may have thousands of watches.
const CALLS_MAX: u32 = 8_192;

/// Configuration of a node of the store.
#[derive(Clone)]
pub struct ServerConfig {
    /// Configuration of the Raft node: its id, its members, timers and limits.
    pub node: NodeConfig,
    /// Limits, quotas and the audit log of requests.
    pub service: ServiceConfig,
    /// Protection of packets to and from clients and other nodes.
    pub security: Security,
    /// Limits and timers of the transport.
    pub transport: Config,
    /// Allows clients to set link faults on this node, for tests.
    pub enable_faults: bool,

    /// Inputs of the decision whether the node bootstraps, joins or resumes.
    pub startup: StartupSettings,
    /// Format level above which this node does not let the cluster go.
    pub level_max: Option<u8>,
    /// Set if the members come from a pattern.
    pub size: Option<SizeConfig>,
    /// Name and URLs that the member publishes.
    pub profile: Option<Profile>,

    /// Memory in bytes at which the system ends the process.
    pub system_memory: Option<u64>,
    /// Maximum size of the history in bytes, while this node leads. It also applies to the last minutes.
    pub history_size_max: Option<u64>,
    /// Maximum age of the history, while this node leads.
    pub history_age_ms_max: Option<u64>,

    /// Time between two passes of the scrubber. Default: a day.
    pub scrub_interval: Option<Duration>,
    /// Notified if the start repairs damaged data. The other members must be able to reach the node from then on.
    pub repairing: Arc<Notify>,
    /// Number of repairs before this start that still count.
    pub repair_count: u64,

    /// Backups, which work once the caller runs [`Server::backups`](super::Server::backups).
    pub backups: Option<BackupOptions>,
    /// Means to follow etcd, and clusters with another key.
    pub sources: Option<Arc<dyn Outside>>,
}

/// Target and schedule of the backups.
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

impl ServerConfig {
    /// Creates a configuration with default limits and timers.
    pub fn new(mut node: NodeConfig, security: Security) -> Self {
        // A lower limit is the caller's own.
        if node.limits.body_size_max == BODY_SIZE_MAX {
            node.limits.body_size_max = HUGE_BODY_SIZE_MAX;
        }
        let transport = Config { ack_delay_max: ACK_DELAY_MAX, calls_max: CALLS_MAX, ..Config::default() };
        // Also for the other sockets of the node, which are created from this field.
        let security = security.labelled(MEMBER_LABEL);
        let mut config = Self {
            node,
            service: ServiceConfig::default(),
            security,
            transport,
            enable_faults: false,
            startup: StartupSettings::default(),
            level_max: None,
            size: None,
            profile: None,
            system_memory: None,
            history_size_max: None,
            history_age_ms_max: None,
            scrub_interval: None,
            repairing: Arc::default(),
            repair_count: 0,
            backups: None,
            sources: None,
        };
        config.set_memory(MEMORY_DEFAULT);
        config
    }

    /// Sets the limits for a node that may use `memory` bytes. Default: those for 4 GiB.
    pub fn set_memory(&mut self, memory: u64) {
        let Buffers { writes, incoming, answers, snapshot_undo, .. } = Shares::of(memory).buffers;
        self.node.limits.proposal_bytes_max = writes as usize;
        self.node.engine.snapshot_undo_bytes_max = snapshot_undo as usize;
        self.transport.reassembly_bytes_max = incoming;
        self.transport.answers_bytes_max = answers;
        self.transport.message_size_max = MESSAGE_SIZE_MAX;
    }

    /// Returns the addresses of the other listed members.
    pub(crate) fn others(&self) -> Vec<String> {
        let others = self.node.members.iter().filter(|(id, _)| *id != self.node.id);
        others.map(|(_, address)| address.clone()).collect()
    }

    /// Returns the settings with which the Raft node is opened.
    pub(super) fn startup_settings(&self) -> StartupSettings {
        let memory = self.service.memory.map(|shares| shares.of_state(self.system_memory));
        StartupSettings { memory: memory.unwrap_or(self.startup.memory), ..self.startup.clone() }
    }

    /// Configures the Raft node, which the service does not use yet.
    pub(super) fn apply_to(&self, node: &Node<KvMachine>) {
        if let Some(shares) = self.service.memory {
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

impl fmt::Debug for ServerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerConfig")
            .field("node", &self.node)
            .field("transport", &self.transport)
            .finish_non_exhaustive()
    }
}
