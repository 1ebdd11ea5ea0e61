//! Simulated directory. After a crash, a file has its synced contents plus any subset of the later writes,
//! torn at sector boundaries. The names are those after a prefix of the operations since the last sync of the
//! directory.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use rpc_core::random::SeededRandom;

use super::unsynced::Unsynced;

/// Names and contents of the files, and the changes that a crash can revert.
#[derive(Default)]
pub(super) struct FilesState {
    pub(super) names: BTreeMap<String, u64>,
    /// Names at the last sync of the directory.
    durable_names: BTreeMap<String, u64>,
    pub(super) name_changes: Unsynced<NameChange>,
    /// Contents by the number of the file.
    pub(super) contents: BTreeMap<u64, Content>,
    next: u64,
}

/// Operation on names: one that is removed, and one that is given to a file. A renaming does both at once.
pub(super) struct NameChange(Option<String>, Option<(String, u64)>);

/// Content of one file.
#[derive(Default)]
pub(super) struct Content {
    pub(super) bytes: Vec<u8>,
    pub(super) durable_bytes: Vec<u8>,
    pub(super) changes: Unsynced<ContentChange>,
}

pub(super) enum ContentChange {
    Resize(u64),
    Write(u64, Bytes),
}

impl FilesState {
    /// Returns the same files with the same contents, all of them durable.
    pub(super) fn copy(&self) -> Self {
        let copy = |file: &u64| {
            let bytes = self.contents.get(file).map_or_else(Vec::new, |content| content.bytes.clone());
            (*file, Content { bytes: bytes.clone(), durable_bytes: bytes, ..Content::default() })
        };
        let (names, contents) = (self.names.clone(), self.names.values().map(copy).collect());
        Self { durable_names: names.clone(), names, contents, next: self.next, ..Self::default() }
    }

    /// Creates a file, or truncates an existing one.
    pub(super) fn create(&mut self, name: &str) -> io::Result<()> {
        if self.names.contains_key(name) {
            self.content(name)?.change(ContentChange::Resize(0));
        } else {
            self.next += 1;
            self.contents.insert(self.next, Content::default());
            self.change_names(NameChange(None, Some((name.to_owned(), self.next))));
        }
        Ok(())
    }

    /// Writes to a file.
    pub(super) fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.content(name)?.change(ContentChange::Write(offset, Bytes::copy_from_slice(bytes)));
        Ok(())
    }

    /// Renames a file.
    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.content(from)?;
        self.change_names(NameChange(Some(from.to_owned()), Some((to.to_owned(), self.names[from]))));
        Ok(())
    }

    /// Removes a file, if it exists.
    pub(super) fn remove(&mut self, name: &str) {
        if self.names.contains_key(name) {
            self.change_names(NameChange(Some(name.to_owned()), None));
        }
    }

    /// Returns the content of a file.
    pub(super) fn content(&mut self, name: &str) -> io::Result<&mut Content> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("no file {name}"));
        let file = self.names.get(name).ok_or_else(missing)?;
        self.contents.get_mut(file).ok_or_else(missing)
    }

    fn change_names(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.name_changes.operations.push(change);
    }

    /// Makes the first `count` operations on names durable.
    pub(super) fn directory_synced(&mut self, count: u64) {
        self.name_changes.take(count).iter().for_each(|change| change.apply(&mut self.durable_names));
        self.forget_unnamed();
    }

    fn forget_unnamed(&mut self) {
        let (names, durable) = (&self.names, &self.durable_names);
        let used = |file: &u64| names.values().chain(durable.values()).any(|used| used == file);
        self.contents.retain(|file, _| used(file));
    }

    /// Reverts some of the operations that are not durable.
    pub(super) fn crash(&mut self, random: &mut SeededRandom) {
        let changes = self.name_changes.take(u64::MAX);
        let keep = random.between(0, changes.len() as u64) as usize;
        changes[..keep].iter().for_each(|change| change.apply(&mut self.durable_names));
        self.names = self.durable_names.clone();
        for content in self.contents.values_mut() {
            content.crash(random);
        }
        self.forget_unnamed();
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        self.0.iter().for_each(|name| drop(names.remove_entry(name)));
        names.extend(self.1.clone());
    }
}

impl Content {
    pub(super) fn change(&mut self, change: ContentChange) {
        change.apply(&mut self.bytes, |_| true);
        self.changes.operations.push(change);
    }

    /// Makes the first `count` changes durable.
    pub(super) fn synced(&mut self, count: u64) {
        self.changes.take(count).iter().for_each(|change| change.apply(&mut self.durable_bytes, |_| true));
    }

    /// Simulates a crash: any of the unsynced writes may have reached the disk, each of their sectors
    /// independently.
    fn crash(&mut self, random: &mut SeededRandom) {
        self.fail_sync(random);
        self.bytes = self.durable_bytes.clone();
    }

    /// Simulates a failed sync: the disk gets as much as in a crash. Reads still return all changes, but no later
    /// sync writes the lost ones.
    pub(super) fn fail_sync(&mut self, random: &mut SeededRandom) {
        for change in self.changes.take(u64::MAX) {
            match random.below(3) {
                0 => {}
                1 => change.apply(&mut self.durable_bytes, |_| true),
                _ => change.apply(&mut self.durable_bytes, |_| random.chance(500_000)),
            }
        }
    }
}

impl ContentChange {
    /// Applies the change to `bytes`. Of a write, only the sectors for which `reaches` returns true are
    /// applied.
    fn apply(&self, bytes: &mut Vec<u8>, mut reaches: impl FnMut(usize) -> bool) {
        match self {
            Self::Resize(size) => bytes.resize(*size as usize, 0),
            Self::Write(offset, written) => {
                let mut start = 0;
                while start < written.len() {
                    let position = *offset as usize + start;
                    let length = (SECTOR_SIZE - position % SECTOR_SIZE).min(written.len() - start);
                    if reaches(position / SECTOR_SIZE) {
                        if bytes.len() < position + length {
                            bytes.resize(position + length, 0);
                        }
                        bytes[position..position + length].copy_from_slice(&written[start..start + length]);
                    }
                    start += length;
                }
            }
        }
    }
}

/// Size of a sector in bytes. Writes are torn at multiples of it.
const SECTOR_SIZE: usize = 512;
