//! Repair of data with which a node cannot start. Meanwhile the node takes no part in consensus, but gives its intact items to
//! members that are in the same situation.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rpc_core::peer::Peer;
use rpc_core::rpc::Services;
use rpc_core::runtime::Runtime;

use crate::config::NodeConfig;
use crate::disk::{self, Disk};
use crate::mvcc::{Items, StoredRows};
use crate::repair::donors::{Dialer, Donors};
use crate::repair::{ROUND_PAUSE, Repairer, addresses_at_start};
use crate::resolver::KnownAddresses;
use crate::state::damage::{SUSPECTS_MAX, Suspect};
use crate::storage::damage_mark::DamageMark;
use crate::storage::identity::{Identity, NodeName};
use crate::storage::log::stored::StoredLog;
use crate::storage::{self, StartError, damage_mark, survey};
use crate::types::LogId;
use crate::{plant, service};

/// Time for which a start waits for members that do not answer.
const PATIENCE: Duration = Duration::from_secs(60);

/// Node whose damage may have a repair.
pub struct Rescue {
    runtime: Runtime,
    disk: Disk,
    cluster: u128,
    own: NodeName,
    addresses: Vec<String>,
    /// Last entry whose effects the saved state has.
    saved: Option<LogId>,
    repairer: Arc<Repairer>,
}

impl Rescue {
    /// Reads all data on a disk that [`Boot::open`](super::Boot::open) has refused as damaged. Returns `None` if no member can help.
    pub async fn examine(runtime: &Runtime, disk: &Disk, config: &NodeConfig) -> Option<Self> {
        let identity = Identity::load(disk).ok()?.filter(|_| !plant::START_UNREPAIRED.is_planted())?;
        storage::check_not_refused(disk).ok()?;
        let rows = StoredRows::open(disk).ok()?;
        let head = rows.head().ok()?;
        let log = StoredLog::on(disk);
        log.check_records().ok()?;

        let repairer = Arc::new(Repairer::new(runtime, rows, log, Arc::default()));
        let reports = &repairer.reports;
        reports.add(repairer.run(|rows, log| survey::find_damage(rows, log, SUSPECTS_MAX)).await.ok()?);
        if repairer.run(|rows, _| rows.remove_damaged_notes()).await.ok()? {
            reports.note_repair("the notes for the backups", "the next full backup");
        } else if !reports.has_reports() {
            return None;
        }
        Some(Self {
            runtime: runtime.clone(),
            disk: disk.clone(),
            cluster: identity.cluster?,
            own: identity.name(),
            addresses: addresses_at_start(config, &head.membership, identity.name()),
            saved: head.last_applied,
            repairer,
        })
    }

    /// Returns the methods for other nodes. All but the one for copies answer that this node is starting.
    pub fn services(&self) -> Services {
        service::services_of_rescue(self.cluster, Arc::downgrade(&self.repairer))
    }

    /// Repairs the damage durably, and returns the number of repairs. The next start verifies all data.
    ///
    /// # Errors
    /// Fails if damage is left, or the disk fails.
    pub async fn repair(self, peer: Peer, resolver: Arc<dyn KnownAddresses>) -> Result<u64, StartError> {
        self.mark().await?;
        let repaired = self.repair_all(Dialer { runtime: self.runtime.clone(), peer, resolver }).await;
        if self.repairer.reports.is_widespread() {
            self.mark().await?;
        }
        // Also after a failure: the others may not have these items any more at the next attempt.
        self.disk.store.sync().await.and(repaired).map_err(StartError::from_io)?;
        Ok(self.repairer.reports.repair_count())
    }

    async fn mark(&self) -> Result<(), StartError> {
        let is_widespread = self.repairer.reports.is_widespread();
        let mark = DamageMark { cluster: Some(self.cluster), is_widespread };
        damage_mark::set(&*self.disk.files, "a start has found damage", mark).await.map_err(StartError::Disk)
    }

    async fn repair_all(&self, dialer: Dialer) -> io::Result<()> {
        let deadline = self.runtime.now() + PATIENCE;
        let mut tried = Items::new();
        let mut is_logged = false;
        loop {
            let mut donors = Donors::new(dialer.clone(), self.cluster, self.own, self.addresses.clone());
            let count_before = self.repairer.reports.repair_count();
            let left = self.repairer.round(&mut donors).await?;
            let Some(what) = left.describe() else { return Ok(()) };

            // Each attempt reads all rows, so it needs something new.
            if left.unproven != tried || self.repairer.reports.repair_count() > count_before {
                tried = left.unproven;
                if !tried.is_empty() && self.restore_by_state_hash(tried.clone()).await? {
                    continue;
                }
            }
            if donors.silent.is_empty() || self.runtime.now() >= deadline {
                return self.give_up_old_data(what).await;
            }
            if !is_logged {
                tracing::error!(%what, members = ?donors.silent, "the data is damaged: waiting for other members");
                is_logged = true;
            }
            self.runtime.sleep(ROUND_PAUSE).await;
        }
    }

    async fn restore_by_state_hash(&self, copies: Items) -> io::Result<bool> {
        let restore = move |rows: &StoredRows, _: &StoredLog| {
            let mut names = Vec::new();
            for key in copies.keys() {
                names.extend(rows.examine(key)?.map(|row| row.describe()));
            }
            Ok(rows.restore_by_state_hash(&copies)?.then_some(names))
        };
        let Some(names) = self.repairer.run(restore).await? else { return Ok(false) };
        for name in names {
            self.repairer.reports.note_repair(&name, "a copy that fits the state hash");
        }
        Ok(true)
    }

    /// Does without the damaged data if all of it is old: versions that only the history has, and log entries that the state
    /// contains. Otherwise fails with `what`. This is the last resort, because a member may need the other entries for its own
    /// repair.
    async fn give_up_old_data(&self, what: String) -> io::Result<()> {
        let suspects = self.repairer.reports.suspects();
        let entries =
            suspects.iter().filter_map(|it| if let Suspect::Entry(index) = it { Some(*index) } else { None });
        let last_entry = entries.max();
        if last_entry > self.saved.map(|saved| saved.index) {
            return Err(disk::damaged(what));
        }

        let disk = self.disk.clone();
        let is_alone = self.addresses.is_empty();
        if !self.repairer.run(move |rows, _| rows.give_up_history(&disk, &suspects, is_alone)).await? {
            return Err(disk::damaged(what));
        }
        if let Some(saved) = self.saved.filter(|_| last_entry.is_some()) {
            self.repairer.run(move |_, log| log.purge(saved)).await?;
            self.repairer
                .reports
                .note_repair(&format!("the log up to entry {}", saved.index), "the saved state");
        }
        Ok(())
    }
}
