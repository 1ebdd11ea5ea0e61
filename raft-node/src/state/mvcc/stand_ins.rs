//! Giving up old versions whose rows have no repair, by making [stand-ins](super::lost_history) for them.
//!
//! A running node has all that a stand-in needs in its index. A start has no index yet, and derives it:
//!
//! | needed | source |
//! | --- | --- |
//! | the fields of the version | the damaged row, if they still fit together; else the next intact version of the key |
//! | the hash of the row | the hash in the state head, less that of all other rows |
//! | that it is old | a later version of the key, or its removal, in an index that is built on trial |

use std::io;

use bytes::Bytes;

use super::EngineConfig;
use super::core::Core;
use super::lost_history::{LostHistory, StandIn};
use super::replica::opening::Opening;
use super::rows::row::{CLASS_VERSION, Row, unverified_origin, unverified_value};
use super::rows::tree::Tree;
use super::rows::version_row::{VERSION_HEADER_SIZE, VersionRow, version_key, version_of_row};
use super::stored_rows::{DamagedRow, Items, StoredRows};
use super::versions::Versions;
use super::versions::chain::Kept;
use crate::disk::Disk;
use crate::machine::Version;
use crate::state::damage::Suspect;

impl StoredRows {
    /// Returns whether a running node does without a damaged row.
    pub(crate) fn is_given_up(&self, row: &DamagedRow) -> bool {
        can_have_stand_in(row)
            && self.core().is_some_and(|core| core.replica().lost.of_row(&row.key).is_some())
    }

    /// Gives up a damaged row of a running node, if only the history has it. Returns whether it is given up.
    pub(crate) fn give_up_if_old(&self, row: &DamagedRow) -> io::Result<bool> {
        let (Some(core), Some((revision, name))) = (self.core(), version_of_row(&row.key)) else {
            return Ok(false);
        };
        if !can_have_stand_in(row) {
            return Ok(false);
        }

        self.while_unchanged(|tree| {
            let item = tree.get(&version_key(CLASS_VERSION, revision, name))?.unwrap_or_default();
            let Some(stand_in) = from_index(core, name, revision, unverified_origin(&item).n) else {
                return Ok(false);
            };

            if stand_in.kept.version.is_removal() && core.replica().versions.has_bulk_removal_at(revision) {
                // The row may name other keys, which a start would take for existing ones. So no start can do without it.
                core.damage.ask_for_compaction();
            } else {
                self.write(&Items::from([stand_in.encode(name)]))?;
            }
            core.replica_mut().lost.insert(name, stand_in);
            log_loss(&row.describe(), stand_in.end);
            Ok(true)
        })
    }

    /// Lets readers see a version again that was given up, if all its rows are intact now.
    pub(crate) fn regain_if_intact(&self, key: &[u8]) -> io::Result<()> {
        let (Some(core), Some((revision, name))) = (self.core(), version_of_row(key)) else { return Ok(()) };
        let Some(StandIn { kept, .. }) = core.replica().lost.get(name, revision).copied() else {
            return Ok(());
        };
        for key in Self::rows_of_version(name, revision) {
            if self.examine(&key)?.is_some() {
                return Ok(());
            }
        }

        self.while_unchanged(|tree| {
            // The index keeps what a start has derived, which may be wrong.
            let key = version_key(CLASS_VERSION, revision, name);
            let Some(item) = tree.get(&key)? else { return Ok(()) };
            let (row, value) = tree.decode(&key, item)?;
            if kept != (Kept { version: VersionRow::decode(&key, &value)?.0.version, hash: row.hash(&key) }) {
                return Ok(());
            }

            let removed = core.replica_mut().lost.remove(name, revision);
            removed.map_or(Ok(()), |key| tree.write(&[(key, None)], self.head()?.level()))
        })
    }

    /// Gives up damaged rows before a start. Returns false, and changes nothing, unless only the history has each of them.
    ///
    /// The size and the time of a version decide when it leaves the history. So unless this node `is_alone` in its cluster, a
    /// row must still have its fields.
    pub(crate) fn give_up_history(
        &self,
        disk: &Disk,
        suspects: &[Suspect],
        is_alone: bool,
    ) -> io::Result<bool> {
        let tree = self.tree();
        let head = self.head()?;
        let mut lost = LostHistory::load(&tree)?;
        let mut guesses = Vec::new();
        for suspect in suspects {
            let Suspect::Row(key) = suspect else { continue };
            let Some(row) = self.examine(key)? else { continue };
            if !can_have_stand_in(&row) {
                return Ok(false);
            }
            if lost.of_row(key).is_some() {
                continue;
            }
            match Guess::of(&tree, &row, head.time_ms)? {
                Some(guess) if is_alone || guess.evidence != Evidence::Nothing => {
                    lost.insert(&guess.name, guess.stand_in);
                    guesses.push(guess);
                }
                _ => return Ok(false),
            }
        }
        if guesses.is_empty() {
            return Ok(true);
        }

        // The limit for values is 0, because only the versions are needed.
        let config = EngineConfig { snapshot_undo_bytes_max: 0, verify: true, ..EngineConfig::default() };
        let (trial, _) = Opening::begin(disk, &config, usize::MAX)?.with_stand_ins(lost.clone()).read()?;
        for guess in &mut guesses {
            let Some(end) = guess.proven_end(&trial.versions, &lost) else { return Ok(false) };
            guess.stand_in.end = end;
        }
        drop(trial);

        // The rest goes to the version that leaves the history last. From then on, the state hash is right again.
        let rest = head.rows_hash.wrapping_sub(self.hash_with(&Items::new(), &lost)?);
        let mut unhashed: Vec<_> =
            guesses.iter_mut().filter(|it| it.evidence != Evidence::Checksum).collect();
        let is_single = unhashed.len() == 1;
        if let Some(last) = unhashed.iter_mut().max_by_key(|guess| guess.stand_in.end) {
            last.stand_in.kept.hash = last.stand_in.kept.hash.wrapping_add(rest);
            last.stand_in.has_exact_hash = is_single;
        }

        self.write(&guesses.iter().map(|guess| guess.stand_in.encode(&guess.name)).collect())?;
        for guess in &guesses {
            log_loss(&guess.description, guess.stand_in.end);
        }
        Ok(true)
    }
}

/// Of a large value, only pieces may be lost. Without its row, the entry that removes it could not subtract its hash.
fn can_have_stand_in(row: &DamagedRow) -> bool {
    row.key[0] == CLASS_VERSION || row.has_intact_item()
}

/// Returns the stand-in of a version, unless it is gone, or is the current one of its row.
fn from_index(core: &Core, name: &[u8], revision: u64, place: u32) -> Option<StandIn> {
    let replica = core.replica();
    let kept = replica.versions.written_at(name, revision)?;
    let end = if kept.version.is_removal() {
        revision
    } else {
        next_of(&replica.versions, name, revision)?.revision
    };
    let change = replica.versions.changes_from(revision, 0).next().filter(|it| it.revision == revision);
    let clock_ms = change.map_or(0, |change| change.clock_ms);
    (end <= replica.applied.revision).then_some(StandIn { kept, clock_ms, place, end, has_exact_hash: true })
}

fn next_of(versions: &Versions, name: &[u8], revision: u64) -> Option<Version> {
    versions.find(name)?.since(revision + 1).next()
}

fn log_loss(what: &str, end: u64) {
    tracing::error!(
        %what,
        "an old version is damaged, and no member has sent a copy: the history before revision {end} counts as compacted \
         on this node. Check its disk"
    );
}

/// Stand-in that a start derives. Its end and its hash are found later.
struct Guess {
    name: Bytes,
    description: String,
    stand_in: StandIn,
    evidence: Evidence,
}

/// Reason to believe the fields of a version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// Its row is intact, and the damage is in its large value.
    Checksum,
    /// They describe a row of exactly this size.
    Fit,
    /// They are lost, and were replaced by those of a put.
    Nothing,
}

impl Guess {
    /// Returns `None` if the row belongs to no version. `clock_ms_max` is the cluster clock of the state.
    fn of(tree: &Tree, row: &DamagedRow, clock_ms_max: u64) -> io::Result<Option<Self>> {
        let Some((revision, name)) = version_of_row(&row.key) else { return Ok(None) };
        let key = version_key(CLASS_VERSION, revision, name);
        let Some(item) = tree.get(&key)? else { return Ok(None) };
        let hash = Row::decode(&key, item.clone()).ok().map(|row| row.hash(&key));
        let value = unverified_value(&item);

        let fits = |VersionRow { version, clock_ms, bulk, .. }: &VersionRow| {
            let is_possible = (1..=revision).contains(&version.created) && *clock_ms <= clock_ms_max;
            bulk.is_none() && (is_possible || hash.is_some())
        };
        let (version, clock_ms, evidence) =
            match VersionRow::decode(&key, &value).ok().filter(|it| fits(&it.0)) {
                Some((found, _)) if hash.is_some() => (found.version, found.clock_ms, Evidence::Checksum),
                Some((found, _)) => (found.version, found.clock_ms, Evidence::Fit),
                None => {
                    let size = value.len().saturating_sub(VERSION_HEADER_SIZE) as u32;
                    // With the oldest time, it keeps no later revision in the history for too long.
                    (Version { revision, created: revision, number: 1, tag: 0, size }, 0, Evidence::Nothing)
                }
            };

        let stand_in = StandIn {
            // The index takes a version with the hash 0 for one without a row.
            kept: Kept { version, hash: hash.unwrap_or(1) },
            clock_ms,
            place: unverified_origin(&item).n,
            end: revision,
            has_exact_hash: hash.is_some(),
        };
        Ok(Some(Self { name: Bytes::copy_from_slice(name), description: row.describe(), stand_in, evidence }))
    }

    /// Returns the revision that has replaced the version, if the present state is the same whatever its row had.
    fn proven_end(&self, versions: &Versions, lost: &LostHistory) -> Option<u64> {
        let revision = self.stand_in.kept.version.revision;
        if self.evidence == Evidence::Nothing {
            // It could have been a bulk removal, without which other keys would exist again. It was a put if the key has
            // existed ever since, and only a row that is intact can tell that.
            let is_intact = |version: &Version| {
                lost.get(&self.name, version.revision).is_none()
                    && versions.written_at(&self.name, version.revision).is_some_and(|kept| kept.has_row())
            };
            versions
                .find(&self.name)?
                .since(revision + 1)
                .find(is_intact)
                .filter(|it| it.created <= revision)?;
        }
        next_of(versions, &self.name, revision).map(|next| next.revision)
    }
}
