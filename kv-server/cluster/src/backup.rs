//! Continuous backups: the leader uploads the changes every few seconds, and a full snapshot
//! on a schedule. The other nodes verify the uploads.
//!
//! Nothing here delays a write. The uploader is a reader like a watch: it takes the changes of keys from the
//! history, and those of leases and users from the node's notes. Both are bounded. If it falls behind them, there is a
//! *gap*, and it begins again with a full snapshot.
//!
//! Both become records that do not depend on the storage (`changes`). A restore, or an import from etcd,
//! applies them with a state machine of its own (`kv_server_machine::record::replay`).
//!
//! - Pieces belong together if the lineage (raft-node/STORAGE.md) of one has the other. Names and times only
//!   find them.
//! - The nodes talk about backups through the target. A verifier leaves notices there for the leader and for
//!   a later restore, and a reader leaves a hold for the retention. So each of them sees the state of
//!   the target that it actually reads.

use std::sync::Arc;
use std::time::Duration;

use kv_backup::{Archive, Keep, MemoryCharge};
use kv_client_protocol::api::BackupStatus;
use kv_server_machine::KvMachine;
use kv_server_node::memory::BackupLimits;
use kv_server_node::replica::readiness;
use raft_node::Node;
use raft_node::status::Role;
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;
use tokio::sync::{Mutex, Notify};

use self::inspector::Inspector;
use self::lookup::Lookups;
use self::progress::Progress;
use self::uploader::Uploader;
use self::verifier::Verifier;

pub(crate) mod changes;
mod earlier;
mod inspector;
mod lookup;
pub(crate) mod past;
mod progress;
mod schedule;
mod successor;
mod uploader;
mod verifier;

pub use self::schedule::Schedule;

/// Backups of one node.
pub struct Backups {
    runtime: Runtime,
    node: Node<KvMachine>,
    archive: Archive,
    schedule: Schedule,
    keep: Keep,
    progress: Progress,
    inspector: Inspector,
    peer: Peer,
    hurry: Notify,
    pub(crate) lookups: Lookups,
    successor_search: Mutex<Option<successor::Search>>,
    _notes_memory: MemoryCharge,
}

impl Backups {
    pub(crate) fn new(
        runtime: Runtime,
        node: Node<KvMachine>,
        peer: Peer,
        archive: Archive,
        schedule: Schedule,
        keep: Keep,
        limits: BackupLimits,
    ) -> Self {
        // Followers too, so that the next leader continues without a gap.
        node.keep_notes(limits.notes);
        // Notes stay after their upload, so they reach the limit. Their queue takes that much, and their contents as much again.
        let notes_memory = archive.charge(2 * limits.notes);

        let progress = Progress::new(runtime.clone());
        let inspector = Inspector { runtime: runtime.clone(), node: node.clone(), archive: archive.clone() };
        let lookups = Lookups::new(inspector.clone(), limits.window);
        Self {
            runtime,
            node,
            archive,
            schedule,
            keep,
            progress,
            inspector,
            peer,
            hurry: Notify::new(),
            lookups,
            successor_search: Mutex::default(),
            _notes_memory: notes_memory,
        }
    }

    /// Uploads while the node leads, verifies while it does not, and reads backups for clients, until the node stops. This compresses, encrypts and
    /// reads the disk, so a real node gives it a thread of its own.
    pub fn run(self: Arc<Self>) -> rpc_core::runtime::BoxFuture<()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = self.node.stopped() => {}
                () = self.work() => {}
            }
        })
    }

    /// Returns the state of the backups.
    pub fn status(&self) -> BackupStatus {
        let mut status = self.progress.status();
        status.target = self.archive.to_string();
        status.interval_ms = self.schedule.changes.as_millis() as u64;
        status
    }

    /// Returns the number of attempts that have failed.
    pub fn failure_count(&self) -> u64 {
        self.progress.failure_count()
    }

    /// Returns the number of bytes that were uploaded.
    pub fn uploaded_size(&self) -> u64 {
        self.archive.uploaded_size()
    }

    /// Uploads the changes in the node's log before it stops, for at most `time_max`. There may be no next leader.
    pub(crate) async fn flush(&self, time_max: Duration) {
        let index = self.node.status().last_log_index.unwrap_or_default();
        let uploaded = async {
            while self.progress.is_on_its_way(index) {
                self.hurry.notify_one();
                self.runtime.sleep(FLUSH_CHECK).await;
            }
        };
        if self.runtime.timeout(time_max, uploaded).await.is_err() {
            tracing::warn!("the node stops before the backups have its last changes");
        }
    }

    async fn work(&self) {
        while !readiness::has_serving_level(&self.node) {
            self.runtime.sleep(ROLE_CHECK).await;
        }

        tokio::select! {
            biased;
            () = self.upload_while_leading() => {}
            () = Verifier::run(&self.inspector, &self.progress, &self.peer, self.schedule.changes) => {}
            () = self.lookups.run() => {}
        }
    }

    async fn upload_while_leading(&self) {
        let Self { schedule, keep, progress, inspector, hurry, .. } = self;
        let uploader = Uploader { inspector, schedule: *schedule, keep: *keep, progress, hurry };
        loop {
            self.wait_until_leading(true).await;
            progress.set_uploading(true);
            tokio::select! {
                biased;
                () = self.wait_until_leading(false) => {}
                () = uploader.run() => {}
            }
            progress.set_uploading(false);
        }
    }

    async fn wait_until_leading(&self, wanted: bool) {
        // A leader that is cut off keeps its role, but does not know what the others commit.
        while (self.node.status().role == Role::Leader && self.node.hears_leader()) != wanted {
            self.runtime.sleep(ROLE_CHECK).await;
        }
    }
}

/// Time between two looks at the node's role, or at its format level.
const ROLE_CHECK: Duration = Duration::from_millis(250);
/// Time between two looks at the uploads of a node that stops.
const FLUSH_CHECK: Duration = Duration::from_millis(10);
