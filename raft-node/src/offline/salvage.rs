//! Recovery from the last copy of a cluster's data, if that is damaged.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rpc_core::runtime::Runtime;

use super::{Basis, Founded, Founder, apply, copy_state, empty, establish};
use crate::disk::{self, Disk};
use crate::machine::StateMachine;
use crate::mvcc::{DamagedRow, Engine, EngineConfig, Items, LostVersion, StoredRows};
use crate::observe::status::LogPosition;
use crate::state::any_machine::AnyMachine;
use crate::state::damage::Suspect;
use crate::storage::log::stored::StoredLog;
use crate::storage::log::{LogStore, record};
use crate::storage::{StartError, survey};

/// Data that a salvage has given up.
#[derive(Clone, Debug, Default)]
pub struct Losses {
    /// Keys of the machine's rows whose newest version is lost, ascending. The new cluster does not have them.
    pub rows: Vec<Bytes>,
    /// All lost versions, including those that were no longer current.
    pub versions: Vec<LostVersion>,
}

/// As [`recover`](super::recover), without the damaged versions and without history. It changes `old`, which must be a copy.
///
/// # Errors
/// As `recover`, if the damage leaves open which rows it concerns.
pub async fn salvage(
    runtime: &Runtime,
    old: &Disk,
    disk: &Disk,
    machine: Arc<dyn StateMachine>,
    founder: &Founder,
) -> Result<(Founded, Losses), StartError> {
    let mut engine = empty(runtime, disk, Arc::clone(&machine))?;
    let salvaged = async {
        let Patched { mut versions, guessed_entries } = patch(old)?;
        let log = LogStore::open(old.clone(), runtime)?;
        let state =
            Engine::open(old.clone(), AnyMachine::new(machine), runtime.clone(), EngineConfig::default())?;
        copy_state(&state, &engine, disk).await?;
        for version in &mut versions {
            // Only a row that existed can have been removed.
            let before = version.revision.saturating_sub(1);
            version.may_be_removal &=
                engine.read_versions(|rows, _| rows.version(&version.key, before).is_some());
        }

        for index in guessed_entries {
            apply(&mut engine, &log, index).await.map_err(explain)?;
            let revision = engine.applied().revision;
            apply(&mut engine, &log, index + 1).await.map_err(explain)?;
            // The guess shows which rows the entry wrote, but no hash confirms their values.
            versions.extend(engine.versions_after(revision));
        }
        apply(&mut engine, &log, u64::MAX).await.map_err(explain)?;

        let current = versions.iter().filter(|it| engine.is_current(&it.key, it.revision));
        let mut rows: Vec<Bytes> = current.map(|it| it.key.clone()).collect();
        rows.sort_unstable();
        rows.dedup();
        engine.remove_lost(&rows)?;
        let founded = establish(runtime, disk, engine, founder, &[], Basis::Salvage).await?;
        Ok((founded, Losses { rows, versions }))
    };
    salvaged.await.map_err(StartError::from_io)
}

/// Returns the last log entry that [`salvage`] would apply. It changes `old`, which must be a copy.
///
/// # Errors
/// As [`salvage`].
pub fn salvageable_end(runtime: &Runtime, old: &Disk) -> Result<Option<LogPosition>, StartError> {
    patch(old).map_err(StartError::from_io)?;
    let log = LogStore::open(old.clone(), runtime).map_err(StartError::from_io)?;
    Ok(log.bounds().last.map(LogPosition::of))
}

fn explain(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::InvalidData {
        return error;
    }
    disk::damaged(format!("the outcome of a later write depends on a lost value ({error})"))
}

struct Patched {
    versions: Vec<LostVersion>,
    /// Indexes of the entries in which a flipped bit was corrected, ascending.
    guessed_entries: Vec<u64>,
}

/// Changes a disk so that its log and its state can be opened.
fn patch(old: &Disk) -> io::Result<Patched> {
    let rows = StoredRows::open(old)?;
    let log = StoredLog::on(old);
    let head = rows.head()?;
    rows.remove_damaged_notes()?;
    log.remove_records()?;
    if let Some(saved) = head.last_applied {
        log.purge(saved)?;
    }

    let mut damaged_rows = Vec::new();
    let mut guessed_entries = Vec::new();
    for suspect in survey::find_damage(&rows, &log, usize::MAX)? {
        match suspect {
            Suspect::Row(key) => damaged_rows.extend(rows.examine(&key)?),
            Suspect::Entry(index) => {
                let Some(entry) = log.examine(index)? else { continue };
                let guess = record::guess_original(&*old.store, index, &entry.item);
                log.restore(
                    &entry,
                    guess.ok_or_else(|| record::damaged(index, "the keys that it wrote are unknown"))?,
                )?;
                guessed_entries.push(index);
            }
        }
    }
    let versions = rows.give_up(&correct_bits(&rows, &damaged_rows)?)?;
    Ok(Patched { versions, guessed_entries })
}

/// Corrects single flipped bits where a hash confirms the result. Returns the rows that stay damaged.
fn correct_bits(rows: &StoredRows, damaged: &[DamagedRow]) -> io::Result<Vec<DamagedRow>> {
    let mut unproven = Items::new();
    for row in damaged {
        let guesses: Items =
            row.parts.keys().filter_map(|part| Some((part.clone(), row.guess(part)?))).collect();
        if row.has_intact_item() {
            rows.restore(row, &guesses)?;
        } else {
            unproven.extend(guesses);
        }
    }
    if !unproven.is_empty() {
        rows.restore_by_state_hash(&unproven)?;
    }
    damaged.iter().filter_map(|row| rows.examine(&row.key).transpose()).collect()
}
