//! Saved rows as the scrubber and the repair see them. All methods may wait for the disk.
//!
//! A copy is written only if this node's own data proves that it is the lost item:
//!
//! | damaged | proof |
//! | --- | --- |
//! | a piece | the hash of the whole value, which is in its row |
//! | a row | its checksum, or all its other bytes; the hash in the index; or, before a start, the hash of all rows |

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::core::Core;
use super::lost_history::LostHistory;
use super::rows::notes::Notes;
use super::rows::row::{
    CLASS_HEAD, CLASS_NOTE, CLASS_SESSION, CLASS_VERSION, CLASS_VERSION_VALUE, CLASSES_END, Key, Row,
    damaged, decode_head, guess_original, is_same_row, piece_bytes, successor,
};
use super::rows::tree::Tree;
use super::rows::version_row::{parts_of_key, version_key};
use crate::disk::Disk;
use crate::state::damage::{Scanned, Suspect};
use crate::state::head::StateHead;
use crate::state::session::Sessions;

/// Maximum number of rows in one step, and the size of their values in bytes at which it ends.
const STEP_ROWS: usize = 128;
const STEP_SIZE: usize = 1 << 20;

/// Items of rows or pieces, by their keys in the tree.
pub(crate) type Items = BTreeMap<Bytes, Bytes>;

/// Rows on one disk. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StoredRows(Owner);

#[derive(Clone)]
enum Owner {
    Engine(Arc<Core>),
    /// The state is not open, so nothing else changes it.
    Nobody(Arc<Tree>),
}

/// Row that cannot be read.
#[derive(Clone)]
pub(crate) struct DamagedRow {
    pub(crate) key: Bytes,
    pub(super) item: Bytes,
    /// Hash of the intact row, if the index has it.
    hash: Option<u128>,
    /// Its damaged items: either its own, or some of its pieces.
    pub(crate) parts: Items,
}

impl DamagedRow {
    /// Returns whether the damage is in its pieces.
    pub(crate) fn has_intact_item(&self) -> bool {
        !self.parts.contains_key(&self.key)
    }

    /// Returns whether `copy` is an intact item for the key of a part. It may belong to another state.
    pub(crate) fn is_valid(&self, part: &[u8], copy: &Bytes) -> bool {
        if self.has_intact_item() {
            piece_bytes(part, copy).is_some()
        } else {
            Row::decode(part, copy.clone()).is_ok()
        }
    }

    /// Returns whether a member's valid copy of a part may be passed to [`StoredRows::restore`].
    pub(crate) fn accepts_copy(&self, copy: &Bytes) -> bool {
        self.accepts_guess(copy) || self.hash.is_none() && is_same_row(&self.item, copy)
    }

    /// The same for a guess, which was made to fit the checksum.
    pub(crate) fn accepts_guess(&self, guess: &Bytes) -> bool {
        let row = || Row::decode(&self.key, guess.clone());
        self.has_intact_item() || row().is_ok_and(|row| Some(row.hash(&self.key)) == self.hash)
    }

    /// Returns the valid item that differs from a part in a single bit, if there is one.
    pub(crate) fn guess(&self, part: &[u8]) -> Option<Bytes> {
        guess_original(part, self.parts.get(part)?).filter(|guess| self.is_valid(part, guess))
    }

    /// Returns its name for an operator.
    pub(crate) fn describe(&self) -> String {
        let shown = |key: &[u8]| key[..key.len().min(64)].escape_ascii().to_string();
        match (self.key[0], parts_of_key(&self.key)) {
            (CLASS_VERSION | CLASS_VERSION_VALUE, Some((revision, key))) => {
                format!("row {} at revision {revision}", shown(key))
            }
            _ => format!("row {}", shown(&self.key)),
        }
    }
}

impl StoredRows {
    pub(super) fn of(core: &Arc<Core>) -> Self {
        Self(Owner::Engine(Arc::clone(core)))
    }

    /// Returns the rows of a state that is not open.
    pub(crate) fn open(disk: &Disk) -> io::Result<Self> {
        let rows = Self(Owner::Nobody(Arc::new(Tree::open(&disk.store)?)));
        rows.tree().allow_formats(rows.head()?.level());
        Ok(rows)
    }

    /// Returns the state of a running node.
    pub(super) fn core(&self) -> Option<&Core> {
        match &self.0 {
            Owner::Engine(core) => Some(core),
            Owner::Nobody(_) => None,
        }
    }

    /// Returns the keys in the tree that a version may have.
    pub(super) fn rows_of_version(name: &[u8], revision: u64) -> [Bytes; 2] {
        [CLASS_VERSION, CLASS_VERSION_VALUE]
            .map(|class| Bytes::copy_from_slice(&version_key(class, revision, name)))
    }

    /// Saves all applied changes.
    pub(crate) fn save(&self) -> io::Result<()> {
        self.while_unchanged(|_| Ok(()))
    }

    pub(super) fn tree(&self) -> Tree {
        match &self.0 {
            Owner::Engine(core) => core.replica().tree.saved(),
            Owner::Nobody(tree) => tree.saved(),
        }
    }

    /// Returns the saved head.
    pub(crate) fn head(&self) -> io::Result<StateHead> {
        self.tree().get(&[CLASS_HEAD])?.map_or_else(|| Ok(StateHead::default()), |item| decode_head(&item))
    }

    /// Returns the newest item with this key, without checking it.
    pub(crate) fn item(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        match &self.0 {
            Owner::Engine(core) => core.replica().tree.get(key),
            Owner::Nobody(tree) => tree.get(key),
        }
    }

    /// Reads some rows from the key `from` on. Holds no lock meanwhile.
    pub(crate) fn scan(&self, from: &[u8]) -> io::Result<Scanned<Bytes>> {
        let tree = self.tree();
        let mut scanned = Scanned { suspects: Vec::new(), next: None };
        let mut size = 0;
        for (key, item) in tree.stored(from, &[CLASSES_END], STEP_ROWS)? {
            scanned.next = Some(successor(&key));
            if key[..] == [CLASS_HEAD] {
                decode_head(&item)?;
                continue;
            }
            match tree.decode_unreported(&key, item) {
                Ok((_, value)) => size += value.len(),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    scanned.suspects.push(Suspect::Row(key))
                }
                Err(error) => return Err(error),
            }
            if size >= STEP_SIZE {
                break;
            }
        }
        Ok(scanned)
    }

    /// Returns the key at which a scan continues instead of `next`, if it leaves out the versions after `revision`.
    pub(crate) fn skip_versions_after(revision: u64, next: Bytes) -> Bytes {
        match (next[0], parts_of_key(&next)) {
            (class @ (CLASS_VERSION | CLASS_VERSION_VALUE), Some((found, _))) if found > revision => {
                vec![class + 1].into()
            }
            _ => next,
        }
    }

    /// Returns the damage of a row, or `None` if it is intact or gone.
    pub(crate) fn examine(&self, key: &Bytes) -> io::Result<Option<DamagedRow>> {
        self.while_unchanged(|tree| {
            let Some(item) = tree.get(key)? else { return Ok(None) };
            let mut parts = Items::new();
            if let Ok(row) = Row::decode(key, item.clone()) {
                for piece in row.piece_keys() {
                    let found = tree.get(&piece)?.unwrap_or_default();
                    if piece_bytes(&piece, &found).is_none() {
                        parts.insert(Bytes::copy_from_slice(&piece), found);
                    }
                }
            } else {
                parts.insert(key.clone(), item.clone());
            }
            if parts.is_empty() {
                // Intact items that do not fit together are beyond repair.
                return tree.decode_unreported(key, item).map(|_| None);
            }
            Ok(Some(DamagedRow { key: key.clone(), item, hash: self.indexed_hash(key), parts }))
        })
    }

    fn indexed_hash(&self, key: &[u8]) -> Option<u128> {
        let Owner::Engine(core) = &self.0 else { return None };
        let (revision, name) = parts_of_key(key).filter(|_| key[0] == CLASS_VERSION)?;
        core.replica().versions.written_at(name, revision).map(|kept| kept.hash)
    }

    /// Replaces the damaged parts of a row by `copies` that it has accepted. Returns false if they do not make up its value, or
    /// if the row has changed since it was examined.
    pub(crate) fn restore(&self, damaged: &DamagedRow, copies: &Items) -> io::Result<bool> {
        let DamagedRow { key, item, parts, .. } = damaged;
        self.while_unchanged(|tree| {
            if !parts.keys().eq(copies.keys()) || tree.get(key)?.as_ref() != Some(item) {
                return Ok(false);
            }
            if damaged.has_intact_item() {
                let row = Row::decode(key, item.clone())?;
                let get = |piece: &[u8]| {
                    copies.get(piece).map_or_else(|| tree.get(piece), |it| Ok(Some(it.clone())))
                };
                if !row.value(key, get).is_ok_and(|value| Row::of(key, row.origin(), &value) == row) {
                    return Ok(false);
                }
            }
            self.write(copies)?;
            Ok(true)
        })
    }

    /// Replaces rows by `copies` if the state then has the hash in its head. Reads all rows.
    pub(crate) fn restore_by_state_hash(&self, copies: &Items) -> io::Result<bool> {
        assert!(matches!(self.0, Owner::Nobody(_)), "no entry changes the rows meanwhile");
        match self.hash_with(copies, &LostHistory::load(&self.tree())?) {
            Ok(hash) if hash == self.head()?.rows_hash => self.write(copies).map(|()| true),
            Err(error) if error.kind() != io::ErrorKind::InvalidData => Err(error),
            _ => Ok(false),
        }
    }

    /// Returns the hash of all rows, with `copies` and stand-ins in the place of some.
    pub(super) fn hash_with(&self, copies: &Items, lost: &LostHistory) -> io::Result<u128> {
        let tree = self.tree();
        let mut sessions = Sessions::default();
        let mut sum = 0u128;
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let items = tree.stored(&from, &[CLASSES_END], STEP_ROWS)?;
            next = items.last().map(|(key, _)| successor(key));
            for (key, item) in items {
                let item = copies.get(&key).cloned().unwrap_or(item);
                match &key[..] {
                    [CLASS_HEAD] => {}
                    [CLASS_SESSION, name @ ..] => {
                        let (_, value) = tree.decode_unreported(&key, item)?;
                        sessions.load_row(name, &value).map_err(|what| damaged(&key, what))?;
                    }
                    [CLASS_VERSION, ..]
                        if let Some(stand_in) = lost.of_row(&key)
                            && !copies.contains_key(&key) =>
                    {
                        sum = sum.wrapping_add(stand_in.kept.hash);
                    }
                    _ => sum = sum.wrapping_add(Row::decode(&key, item)?.hash(&key)),
                }
            }
        }
        Ok(sum.wrapping_add(sessions.hash()))
    }

    /// Removes the notes if they are damaged, and returns whether they were. Their reader then begins with a full backup.
    pub(crate) fn remove_damaged_notes(&self) -> io::Result<bool> {
        let tree = self.tree();
        match Notes::load(&tree) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tree.remove_class(CLASS_NOTE).map(|()| true)
            }
            loaded => loaded.map(|_| false),
        }
    }

    pub(super) fn write(&self, items: &Items) -> io::Result<()> {
        let items: Vec<_> =
            items.iter().map(|(key, item)| (Key::from(&key[..]), Some(item.clone()))).collect();
        self.tree().write(&items, self.head()?.level())
    }

    /// Runs `work` while no entry is applied, and the saved rows are those of the index.
    pub(super) fn while_unchanged<T>(&self, work: impl FnOnce(&Tree) -> io::Result<T>) -> io::Result<T> {
        let Owner::Engine(core) = &self.0 else { return work(&self.tree()) };
        let mut sessions = core.sessions.lock();
        core.save(&mut sessions)?;
        work(&self.tree())
    }
}
