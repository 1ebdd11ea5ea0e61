//! Repair of damaged rows and log entries from the copies of other members, for a running node and for one that cannot start.
//!
//! A member is trusted with nothing: its state may be older or newer, and its disk damaged too. This node's own checksums and
//! hashes decide whether a copy is the lost item.

pub(crate) mod donors;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::alias::EntryOf;
use parking_lot::Mutex;
use rpc_core::runtime::{Instant, Runtime};

use self::donors::{Donors, ItemName};
use crate::config::NodeConfig;
use crate::mvcc::{DamagedRow, Items, StoredRows};
use crate::state::damage::{DamageReports, Suspect};
use crate::state::thread_pool::ThreadPool;
use crate::storage::identity::NodeName;
use crate::storage::log::record;
use crate::storage::log::stored::{DamagedEntry, StoredLog};
use crate::types::{StoredMembership, TypeConfig};

/// Pause between two rounds that leave damage.
pub(crate) const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// Time for which an old version waits for members that do not answer. Giving it up ends the watches that need it.
const HISTORY_PATIENCE: Duration = Duration::from_secs(10);
/// Maximum size in bytes of the unproven items of one round.
const UNPROVEN_SIZE_MAX: usize = 16 << 20;

/// Stored data of one node, with a thread that may wait for its disk.
pub(crate) struct Repairer {
    rows: StoredRows,
    log: StoredLog,
    pub(crate) reports: Arc<DamageReports>,
    thread: ThreadPool,
    runtime: Runtime,
    /// Start of the first round since the last one that has left no damage.
    asking_since: Mutex<Option<Instant>>,
}

/// Damage that a round has left.
#[derive(Default)]
pub(crate) struct Unrepaired {
    /// Names of the rows and entries, for an operator.
    pub(crate) names: Vec<String>,
    /// Valid items for such rows, which only the hash of all rows can prove.
    pub(crate) unproven: Items,
    unproven_size: usize,
    /// Other members have one of the rows too, and none has it intact.
    is_widespread: bool,
}

impl Unrepaired {
    /// Returns a sentence about the damage, if there is any.
    pub(crate) fn describe(&self) -> Option<String> {
        let (first, others) = self.names.split_first()?;
        let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
        Some(format!("{first}{more} has a wrong checksum, and no member has sent an intact copy"))
    }
}

impl Repairer {
    pub(crate) fn new(
        runtime: &Runtime,
        rows: StoredRows,
        log: StoredLog,
        reports: Arc<DamageReports>,
    ) -> Self {
        let thread = ThreadPool::new(runtime.clone(), "scrub", 1);
        Self { rows, log, reports, thread, runtime: runtime.clone(), asking_since: Mutex::new(None) }
    }

    /// Runs `work` on the thread.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&StoredRows, &StoredLog) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let rows = self.rows.clone();
        let log = self.log.clone();
        self.thread.run(move || work(&rows, &log)).await
    }

    /// Returns an item for another member.
    pub(crate) async fn copy(&self, item: ItemName) -> io::Result<Option<Bytes>> {
        self.run(move |rows, log| match item {
            ItemName::State(key) => rows.item(&key),
            ItemName::Log { index, piece } => log.item(index, piece),
        })
        .await
    }

    /// Tries to repair each suspect once. The next sync of the store makes that durable.
    pub(crate) async fn round(&self, donors: &mut Donors) -> io::Result<Unrepaired> {
        let now = self.runtime.now();
        let is_overdue = now - *self.asking_since.lock().get_or_insert(now) >= HISTORY_PATIENCE;

        let mut left = Unrepaired::default();
        for suspect in self.reports.suspects() {
            let was_widespread = left.is_widespread;
            let unrepaired = match &suspect {
                Suspect::Row(key) => self.settle_row(key, donors, &mut left, is_overdue).await?,
                Suspect::Entry(index) => self.settle_entry(*index, donors).await?,
            };
            match unrepaired {
                Some(name) => left.names.push(name),
                None => {
                    // An old version that is given up keeps no member from sending its state.
                    left.is_widespread = was_widespread;
                    self.reports.dismiss(&suspect);
                }
            }
        }
        self.reports.set_widespread(left.is_widespread);
        if left.names.is_empty() {
            *self.asking_since.lock() = None;
        }
        Ok(left)
    }

    /// Repairs a row if it is damaged, or gives it up if only the history has it. Returns its name if neither is possible.
    async fn settle_row(
        &self,
        key: &Bytes,
        donors: &mut Donors,
        left: &mut Unrepaired,
        is_overdue: bool,
    ) -> io::Result<Option<String>> {
        let damaged = self.repair_row(key, donors, left).await?;
        let may_give_up = donors.silent.is_empty() || is_overdue;
        let key = key.clone();
        self.run(move |rows, _| match damaged {
            Some(row) if rows.is_given_up(&row) || may_give_up && rows.give_up_if_old(&row)? => Ok(None),
            Some(row) => Ok(Some(row.describe())),
            None => rows.regain_if_intact(&key).map(|()| None),
        })
        .await
    }

    /// Repairs a row if it is damaged. Returns it if it stays so.
    async fn repair_row(
        &self,
        key: &Bytes,
        donors: &mut Donors,
        left: &mut Unrepaired,
    ) -> io::Result<Option<DamagedRow>> {
        // Damaged pieces show only once their row is intact.
        loop {
            let key = key.clone();
            let Some(row) = self.run(move |rows, _| rows.examine(&key)).await? else { return Ok(None) };
            let name = row.describe();
            let mut copies = Items::new();
            let mut source = String::new();
            for part in row.parts.keys() {
                let Some((copy, from)) = find_part(&row, part, donors, left).await else {
                    return Ok(Some(row.clone()));
                };
                copies.insert(part.clone(), copy);
                source = from;
            }
            let examined = row.clone();
            if !self.run(move |rows, _| rows.restore(&examined, &copies)).await? {
                return Ok(Some(row));
            }
            self.reports.note_repair(&name, &source);
        }
    }

    /// Repairs a log entry if it is damaged. Returns its name if it stays so.
    async fn settle_entry(&self, index: u64, donors: &mut Donors) -> io::Result<Option<String>> {
        let Some(damaged) = self.run(move |_, log| log.examine(index)).await? else { return Ok(None) };
        let name = format!("log entry {index}");
        let mut found = damaged.cached.clone().map(|entry| (entry, "memory".to_owned()));
        for address in donors.addresses() {
            if found.is_none() {
                found = fetch_entry(&damaged, donors, &address).await.map(|entry| (entry, address));
            }
        }
        let Some((entry, source)) = found else {
            // A member that does not answer may need the earlier entries for its own repair.
            if donors.silent.is_empty() {
                self.reports.ask_for_purge(index);
            }
            return Ok(Some(name));
        };
        if self.run(move |_, log| log.restore(&damaged, entry)).await? {
            self.reports.note_repair(&name, &source);
        }
        Ok(None)
    }
}

/// Returns an item that `row` accepts for one of its parts, and where it is from.
async fn find_part(
    row: &DamagedRow,
    part: &Bytes,
    donors: &mut Donors,
    left: &mut Unrepaired,
) -> Option<(Bytes, String)> {
    let mut unproven = None;
    let mut has_damaged_copy = false;
    for address in donors.addresses() {
        let Some(copy) = donors.fetch(&address, ItemName::State(part.clone())).await else { continue };
        if !row.is_valid(part, &copy) {
            has_damaged_copy = true;
            continue;
        }
        if row.accepts_copy(&copy) {
            return Some((copy, address));
        }
        unproven = Some(copy);
    }

    let has_only_damaged_copies = has_damaged_copy && unproven.is_none();

    // The others may have dropped an old version already, and a single node has no others.
    if let Some(guess) = row.guess(part) {
        if row.accepts_guess(&guess) {
            return Some((guess, "its checksum and hash".to_owned()));
        }
        unproven = Some(guess);
    }
    left.is_widespread |= has_only_damaged_copies;
    if let Some(item) = unproven.filter(|_| left.unproven_size < UNPROVEN_SIZE_MAX) {
        left.unproven_size += item.len();
        left.unproven.insert(part.clone(), item);
    }
    None
}

/// Returns a member's entry if it is the damaged one. Its checksum covers the term, so it need not be committed.
async fn fetch_entry(
    damaged: &DamagedEntry,
    donors: &mut Donors,
    address: &str,
) -> Option<EntryOf<TypeConfig>> {
    let index = damaged.index;
    let item = donors.fetch(address, ItemName::Log { index, piece: None }).await?;
    let count = record::piece_count(index, &item).filter(|_| record::is_same_entry(&damaged.item, &item))?;
    let mut pieces = Vec::new();
    for piece in 0..count {
        pieces.push(donors.fetch(address, ItemName::Log { index, piece: Some(piece) }).await?);
    }
    let (entry, _) =
        record::decode_with(&|piece| Ok(pieces.get(piece as usize).cloned()), index, &item).ok()?;
    Some(entry)
}

/// Returns where the other members may be, for a node whose Raft does not run. Its saved membership may be old, or still empty.
pub(crate) fn addresses_at_start(
    config: &NodeConfig,
    saved: &StoredMembership,
    own: NodeName,
) -> Vec<String> {
    let listed = config.members.iter().filter(|(id, _)| *id != config.id).map(|(_, address)| address);
    let members = saved.nodes().filter(|(id, _)| **id != own.id).map(|(_, member)| &member.address);
    let mut addresses: Vec<String> = listed.chain(members).cloned().collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}
