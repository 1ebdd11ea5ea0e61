//! Names every removed key in the audit log. A request may name only a range or a lease, and an expiry has no request at all,
//! so the names come from the history. Each node reports all removals, which covers for a node that is down.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kv_client_protocol::api::Standby;
use kv_server_machine::{KvMachine, lease, standby};
use raft_node::Node;
use raft_node::machine::VersionsRead;
use raft_node::mvcc::{Pin, PinError};
use rpc_core::runtime::Runtime;

use crate::audit::{AuditLog, Record, Removal, RemovedKey};
use crate::service::Service;
use crate::service::keys::read;

/// Time between two looks at the history.
const INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of changes in one look at the state. Entries wait meanwhile.
const PAGE_COUNT_MAX: usize = 256;
/// Number of records that are written together, so that they share a sync of the file.
const BATCH_COUNT: usize = 64;
/// Time for which the report continues after the node has stopped.
const FINISH_TIME: Duration = Duration::from_secs(2);

impl Service {
    /// Reports the keys that are removed from now on, until the node has stopped.
    pub(super) fn report_removals(&self, node: &Node<KvMachine>, log: Arc<dyn AuditLog>) {
        let runtime = &self.workers;
        let reporter = Reporter { runtime: runtime.clone(), node: node.clone(), reported: node.pin(), log };
        let finished = Arc::clone(&self.removals_reported);
        runtime.spawn("removed keys", async move {
            reporter.run().await;
            let _ = finished.set(());
        });
    }

    /// Waits until a node that has stopped has reported its last removals, or a gap in their place.
    pub async fn finish_removals(&self) {
        if self.admission.is_audited() {
            // A blocked log must not keep the process alive.
            let _ = self.runtime.timeout(FINISH_TIME + INTERVAL, self.removals_reported.wait()).await;
        }
    }
}

struct Reporter {
    runtime: Runtime,
    node: Node<KvMachine>,
    /// Last revision whose removals are all in the log.
    reported: Pin,
    log: Arc<dyn AuditLog>,
}

/// Position among the changes. One revision may have millions.
#[derive(Clone, Copy)]
struct Cursor {
    revision: u64,
    skipped: usize,
}

struct Page {
    removals: Vec<Removal>,
    /// `None` after the last change.
    next: Option<Cursor>,
}

impl Reporter {
    async fn run(mut self) {
        let node = self.node.clone();
        let runtime = self.runtime.clone();
        let report = async {
            while runtime.timeout(INTERVAL, node.stopped()).await.is_err() {
                self.catch_up().await;
            }
            self.catch_up().await;
        };
        let out_of_time = async {
            node.stopped().await;
            runtime.sleep(FINISH_TIME).await;
        };
        tokio::select! {
            biased;
            () = out_of_time => self.report_gap(node.pin().revision()).await,
            () = report => {}
        }
    }

    async fn report_gap(&self, until: u64) {
        self.log
            .write_record(Record::Gap {
                time_ms: self.runtime.wall_ms(),
                after: self.reported.revision(),
                until,
            })
            .await;
    }

    async fn catch_up(&mut self) {
        let newest = self.node.pin();
        // The audit log of a standby's source has its changes.
        let is_standby = self.node.look(|rows, _| standby::role(rows)) == Some(Standby::Follows);
        if !is_standby && self.report_until(newest.revision()).await.is_err() {
            // The node has installed a snapshot, or the log is too slow.
            self.report_gap(newest.revision()).await;
        }
        self.reported = newest;
    }

    async fn report_until(&mut self, last: u64) -> Result<(), PinError> {
        if self.reported.revision() == 0 {
            // The history of a new cluster, or of a new member, does not begin at 0.
            self.reported.advance(self.node.look(|rows, _| rows.span().oldest));
        }

        let first = self.reported.revision() + 1;
        let mut next = (first <= last).then_some(Cursor { revision: first, skipped: 0 });
        let mut batch = Vec::new();
        while let Some(from) = next {
            if batch.is_empty() {
                self.reported.advance(from.revision - 1);
            }
            let page = self.node.load_pinned(&self.reported, |rows| read_page(rows, from, last)).await?;
            batch.extend(
                page.removals.into_iter().map(|removal| self.log.write_record(Record::Removed(removal))),
            );
            next = page.next;
            if batch.len() >= BATCH_COUNT || next.is_none() {
                join_all(batch.drain(..)).await;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

fn read_page(rows: &dyn VersionsRead, mut cursor: Cursor, last: u64) -> io::Result<Page> {
    let mut changes = Vec::new();
    rows.each_changed_key_from(cursor.revision, cursor.skipped, &mut |row, revision| {
        if revision > last || changes.len() == PAGE_COUNT_MAX {
            return ControlFlow::Break(());
        }
        changes.push((Bytes::copy_from_slice(row), revision));
        ControlFlow::Continue(())
    });
    let is_full = changes.len() == PAGE_COUNT_MAX;

    let mut removals: Vec<Removal> = Vec::new();
    for (row, revision) in changes {
        if revision != cursor.revision {
            cursor = Cursor { revision, skipped: 0 };
        }
        cursor.skipped += 1;

        let Some(version) = rows.next_version(&row, revision - 1).filter(|version| version.is_removal())
        else {
            continue;
        };
        let lease = rows.version(&row, revision - 1).map(|before| before.tag).filter(|lease| *lease != 0);
        let key = RemovedKey { key: row.slice(1..), lease };
        match removals.last_mut() {
            Some(removal) if removal.revision == revision => removal.keys.push(key),
            _ => {
                let written = rows.version_written(&row, &version)?;
                removals.push(Removal {
                    revision,
                    time_ms: written.time_ms,
                    user: read::writer(&written),
                    has_expired: written.writer == lease::EXPIRY_WRITER,
                    keys: vec![key],
                });
            }
        }
    }
    Ok(Page { removals, next: is_full.then_some(cursor) })
}
