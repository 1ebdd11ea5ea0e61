//! The durable reason of a stop. Without it, the next start could serve what this process has refused, or bootstrap an
//! empty cluster in a folder that was deleted.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::async_runtime::watch::WatchSender;

use super::Lifecycle;
use crate::observe::status::{Phase, StopReason};
use crate::snapshot::on_thread;
use crate::storage::damage_mark::{self, DamageMark};
use crate::storage::damaged_data::DamagedData;

impl Lifecycle {
    /// Makes the reason durable for which the node has stopped. It can be called again after a failure.
    pub(crate) async fn record_stop(&self) -> io::Result<()> {
        let recorded = self.store_reason().await;
        self.findings.is_stop_unrecorded.store(recorded.is_err(), Ordering::Relaxed);
        recorded
    }

    async fn store_reason(&self) -> io::Result<()> {
        let phase = self.phase.borrow_watched().clone();
        // A node without a cluster has nothing that a restart could forget.
        if let Phase::Stopped(StopReason::Damaged(reason)) = phase
            && self.identity().cluster.is_some()
        {
            return self.mark_damaged(reason).await;
        }

        let _guard = self.identity_lock.lock().await;
        let unstored = self.lock().unstored.clone();
        match unstored {
            Some(identity) => self.store_identity(&identity).await,
            None => Ok(()),
        }
    }

    /// Keeps the next start from serving data that it has not verified.
    pub(crate) async fn mark_damaged(&self, what: String) -> io::Result<()> {
        let DamagedData { cluster, is_widespread, .. } = self.damaged_data();
        let mark = DamageMark { cluster, is_widespread };
        let files = Arc::clone(&self.disk.files);
        on_thread(&self.runtime, "damage", async move { damage_mark::set(&*files, &what, mark).await }).await
    }

    /// Describes this node's data from memory.
    pub(crate) fn damaged_data(&self) -> DamagedData {
        let is_widespread = self.engine.damage().is_widespread();
        DamagedData::new(self.identity().own_cluster(), &self.engine.membership(), is_widespread)
    }
}
