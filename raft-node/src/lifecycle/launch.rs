//! Changes of the node's identity, and the start of Raft.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchSender;
use openraft::{Config, Raft, SnapshotPolicy};
use rpc_core::runtime::Task;

use super::{Lifecycle, RaftHandle, Running};
use crate::config::NodeConfig;
use crate::disk;
use crate::network::Roles;
use crate::network::raft_network::{APPEND_COUNT_MAX, Clients};
use crate::observe::status::Phase;
use crate::storage::identity::{Identity, IdentityError};
use crate::types::Member;

pub(super) const IDENTITY_DELETED: &str = "the file files/identity was deleted";

impl Lifecycle {
    /// Gives the identity its cluster with `change`, makes it durable, and starts Raft. This happens in a separate task,
    /// which continues if the caller is dropped. Does nothing once Raft is running.
    pub(super) fn launch_as(
        self: &Arc<Self>,
        change: impl FnOnce(&mut Identity) + Send + 'static,
    ) -> Task<()> {
        self.lock().is_launching = true;
        let lifecycle = Arc::clone(self);
        self.runtime.spawn("launch", async move {
            let _guard = lifecycle.identity_lock.lock().await;
            let is_stopping =
                matches!(*lifecycle.phase.borrow_watched(), Phase::Draining | Phase::Stopped(_));
            if lifecycle.running().is_some() || is_stopping {
                return;
            }
            let mut identity = lifecycle.identity();
            change(&mut identity);
            let launched = async {
                lifecycle.store_identity(&identity).await?;
                lifecycle.launch(&identity).await
            };
            match launched.await {
                Ok(()) => lifecycle.consider(),
                Err(error) => lifecycle.fail(error),
            }
        })
    }

    /// Changes the identity durably, apart from its name and its cluster. This happens in a separate task.
    pub(super) fn amend_identity(
        self: &Arc<Self>,
        change: impl FnOnce(&mut Identity) + Send + 'static,
    ) -> Task<()> {
        let lifecycle = Arc::clone(self);
        self.runtime.spawn("identity", async move {
            let _guard = lifecycle.identity_lock.lock().await;
            let unstored = lifecycle.lock().unstored.take();
            let mut identity = unstored.unwrap_or_else(|| lifecycle.identity());
            change(&mut identity);
            if let Err(error) = lifecycle.store_identity(&identity).await {
                if lifecycle.availability.is_withheld.load(Ordering::Relaxed) {
                    lifecycle.lock().unstored = Some(identity);
                }
                lifecycle.fail(error);
            }
        })
    }

    /// Reads the file with the identity, and writes it again if it is damaged. The error is `InvalidData` if it is gone.
    pub(crate) async fn scrub_identity(&self) -> io::Result<()> {
        let disk = self.disk.clone();
        match self.repairer.run(move |_, _| Ok(Identity::load(&disk))).await? {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(disk::damaged(IDENTITY_DELETED)),
            Err(IdentityError::Disk(error)) => Err(error),
            Err(IdentityError::Damaged(_)) => {
                let _guard = self.identity_lock.lock().await;
                self.identity().store(&self.disk).await?;
                self.engine.damage().note_repair("the file files/identity", "memory");
                Ok(())
            }
        }
    }

    pub(super) async fn store_identity(&self, identity: &Identity) -> io::Result<()> {
        let before = self.identity();
        let is_same_member = (before.cluster, before.name()) == (identity.cluster, identity.name());
        assert!(before.cluster.is_none() || is_same_member, "a folder belongs to one member of one cluster");
        if *identity != before {
            identity.store(&self.disk).await?;
            self.lock().identity = identity.clone();
        }
        Ok(())
    }

    /// Starts Raft.
    async fn launch(&self, identity: &Identity) -> io::Result<()> {
        let (Some(network), Some(cluster)) = (self.network.get(), identity.cluster) else { return Ok(()) };
        if let Some(ancestry) = &identity.ancestry {
            tracing::info!("cluster {cluster:032x} was {ancestry}");
        }
        network.speak_as(cluster, identity.name());
        let mut config = raft_config(&self.config).map_err(io::Error::other)?;
        // A background task enables elections when the guard ends.
        config.enable_elect = self.guard.left(self.runtime.now()).is_zero() && self.may_stand();
        let clients = Clients(Arc::clone(network));
        self.engine.snapshots.set_log_purged(self.log.bounds().purged.map_or(0, |purged| purged.index));
        let raft =
            Raft::new(identity.id, Arc::new(config), clients, self.log.clone(), self.engine.clone()).await;
        let raft: RaftHandle = raft.map_err(io::Error::other)?;
        let metrics = raft.metrics();
        network.watch(metrics.clone());
        let running = Running {
            raft: raft.clone(),
            metrics,
            roles: Roles::watch(&self.runtime, raft.server_metrics()),
            cluster,
            name: identity.name(),
            network: Arc::clone(network),
            ending: Arc::default(),
        };
        // No other task can set it, because the identity is locked.
        let _ = self.running.set(running);
        if !identity.founding.is_empty() && !raft.is_initialized().await.map_err(io::Error::other)? {
            let members: BTreeMap<u64, Member> = identity.founding.clone();
            raft.initialize(members).await.map_err(io::Error::other)?;
        }
        let is_whole = self.contacts.is_whole();
        self.set_phase(if is_whole { Phase::Running } else { Phase::OldCopy { missing: Vec::new() } });
        Ok(())
    }
}

/// Returns openraft's configuration. Its defaults are right for all settings that are not listed here.
pub(crate) fn raft_config(config: &NodeConfig) -> Result<Config, openraft::ConfigError> {
    let ms = |duration: Duration| duration.as_millis() as u64;
    let timers = &config.timers;
    Config {
        cluster_name: "raft".to_owned(),
        heartbeat_interval: ms(timers.heartbeat),
        election_timeout_min: ms(timers.election_min),
        election_timeout_max: ms(timers.election_max),
        // A node that was cut off must not depose the leader when it returns.
        enable_pre_vote: Some(true),
        // A restarted leader requests votes like any other node.
        enable_leader_restore: Some(false),
        // `Network::is_deaf` silences a leader that can send but not receive. openraft would also silence one
        // whose followers answer late.
        quorum_loss_probe_interval: None,
        max_payload_entries: APPEND_COUNT_MAX as u64,
        max_append_entries: Some(4_096),
        api_channel_size: Some(8_192),
        // A background task of this crate purges the log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.log.entries_max,
        install_snapshot_timeout: 10_000,
        // A member with an older copy of its data receives the missing log entries again. `old_copy`
        // restricts its vote in the meantime.
        allow_log_reversion: Some(true),
        backoff: Some("20ms 40ms 80ms ..500ms".to_owned()),
        ..Config::default()
    }
    .validate()
}
