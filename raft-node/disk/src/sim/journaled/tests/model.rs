//! Model of the store's expected contents, and a workload that resembles a node's writes.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use rpc_core::random::SeededRandom;

use crate::sim::store::{StoreState, TreeMap};
use crate::{LOG_PIECES_TREE, LOG_TREE, LogSource, Store, StoreChange, join, log_piece_key};

/// First byte of the keys that may share rows.
const PACKED: u8 = 1;
const STATE_TREES: [&str; 2] = ["state.0", "state.1"];
/// Size in bytes of the pieces of a log entry that has several.
const PIECE_SIZE: usize = 700;
/// Number of versions above which some are removed with each new one.
const VERSIONS_MAX: usize = 60;

/// Change that owns its data.
enum Change {
    Insert { key: Vec<u8>, head: Bytes, source: LogSource },
    Remove(Vec<u8>),
    RemoveRange(Vec<u8>, Option<Vec<u8>>),
}

type Write = Vec<(&'static str, Change)>;

pub(super) struct Model {
    random: SeededRandom,
    /// Items after all writes.
    current: StoreState,
    /// Items after the writes that must survive a crash.
    durable: StoreState,
    /// Writes after those.
    unsynced: VecDeque<Write>,
    /// Values of log entries that have no version yet.
    unapplied: VecDeque<LogSource>,
    last_index: u64,
    /// Number of state trees so far. Two names take turns.
    generation: usize,
    /// Indexes from which on versions share rows, and from which on their values stay in the journal.
    packs_from: u64,
    values_from: u64,
}

impl Model {
    pub(super) fn new(mut random: SeededRandom) -> Self {
        // A quarter of the folders passes through the earlier formats.
        let step = if random.below(4) == 0 { 30 } else { 0 };
        Self {
            random,
            current: StoreState::default(),
            durable: StoreState::default(),
            unsynced: VecDeque::new(),
            unapplied: VecDeque::new(),
            last_index: 0,
            generation: 0,
            packs_from: step,
            values_from: 2 * step,
        }
    }

    /// Makes a random write.
    pub(super) fn write(&mut self, store: &dyn Store) -> io::Result<()> {
        let write = match self.random.below(200) {
            0..80 => self.append(),
            80..155 => self.apply(),
            155..175 => self.purge(),
            175..195 => self.change_anything(),
            195..199 => vec![(self.state(), Change::RemoveRange(self.any_key(), Some(self.any_key())))],
            _ => {
                let old = self.state();
                self.generation += 1;
                vec![(old, Change::RemoveRange(Vec::new(), None))]
            }
        };
        if self.last_index >= self.values_from {
            store.keep_values(self.state(), PACKED);
        } else if self.last_index >= self.packs_from {
            store.pack(self.state(), PACKED);
        }
        let mut changes = Vec::new();
        let mut sources = Vec::new();
        for (tree, change) in &write {
            changes.push((*tree, change.without_tail()));
            sources.push(match change {
                Change::Insert { source, .. } => source.clone(),
                _ => LogSource::default(),
            });
        }
        store.write_from_log(&changes, &sources)?;
        apply(&mut self.current, &write);
        self.unsynced.push_back(write);
        Ok(())
    }

    fn state(&self) -> &'static str {
        STATE_TREES[self.generation % 2]
    }

    /// Appends a log entry, whole or in pieces.
    fn append(&mut self) -> Write {
        self.last_index += 1;
        let index = self.last_index;
        let size_max = [40, 300, 300, 1_500][self.random.below(4) as usize];
        let entry = self.bytes(10, size_max);
        // Most values share the memory of their entry.
        let value = entry.slice(5..entry.len() - 3);
        let tail = if self.random.below(4) == 0 { Bytes::copy_from_slice(&value) } else { value };
        let has_pieces = entry.len() > PIECE_SIZE;
        self.unapplied.push_back(LogSource { tail, index, piece: has_pieces.then_some(1) });
        if !has_pieces {
            return vec![(LOG_TREE, Change::insert(&index.to_be_bytes(), entry))];
        }
        let mut write = vec![(LOG_TREE, Change::insert(&index.to_be_bytes(), self.bytes(20, 20)))];
        for (number, piece) in (0..).zip(entry.chunks(PIECE_SIZE)) {
            write.push((
                LOG_PIECES_TREE,
                Change::insert(&log_piece_key(index, number), entry.slice_ref(piece)),
            ));
        }
        write
    }

    /// Writes versions for some entries, and removes older ones anywhere, which leaves sparse files.
    fn apply(&mut self) -> Write {
        let tree = self.state();
        let mut write = vec![(tree, Change::insert(&[0], self.bytes(30, 30)))];
        for _ in 0..self.random.between(1, 3) {
            let Some(source) = self.unapplied.pop_front() else { break };
            write.push((
                tree,
                Change::Insert { key: version_key(source.index), head: self.bytes(4, 12), source },
            ));
            if let Some(items) = self.current.trees.get(tree).filter(|items| items.len() > VERSIONS_MAX) {
                let old = items.keys().nth(self.random.below(items.len() as u64) as usize).unwrap();
                write.push((tree, Change::Remove(old.to_vec())));
            }
        }
        write
    }

    /// Removes the beginning of the log, or sometimes its end.
    fn purge(&mut self) -> Write {
        let index = self.last_index.saturating_sub(self.random.below(20)).to_be_bytes().to_vec();
        let (from, to) = if self.random.below(8) == 0 { (index, None) } else { (Vec::new(), Some(index)) };
        [LOG_TREE, LOG_PIECES_TREE].map(|tree| (tree, Change::RemoveRange(from.clone(), to.clone()))).into()
    }

    /// Sets or removes an item that may be in a pack, or between the items of one.
    fn change_anything(&mut self) -> Write {
        let key = self.any_key();
        let change = if self.random.below(3) == 0 {
            Change::Remove(key)
        } else {
            Change::insert(&key, self.bytes(0, 1_200))
        };
        vec![(self.state(), change)]
    }

    fn any_key(&mut self) -> Vec<u8> {
        version_key(self.last_index.saturating_sub(self.random.below(40)))
    }

    fn bytes(&mut self, size_min: u64, size_max: u64) -> Bytes {
        let mut bytes = vec![0; self.random.between(size_min, size_max) as usize];
        self.random.fill(&mut bytes);
        bytes.into()
    }

    /// Compares one item and a short range of a random tree.
    pub(super) fn read(&mut self, store: &dyn Store) -> io::Result<()> {
        let tree = if self.random.below(4) == 0 { LOG_TREE } else { self.state() };
        let Some(items) = self.current.trees.get(tree) else { return Ok(()) };
        let skipped = self.random.below(items.len() as u64 + 1) as usize;
        let key = items.keys().nth(skipped).cloned().unwrap_or_default();
        assert!(store.get(tree, &key)?.as_ref() == items.get(&key), "{tree} has another value at {key:?}");
        let expected = items.range(key.clone()..).take(4).map(|(key, value)| (key.clone(), value.clone()));
        assert!(store.range(tree, &key, None, 4)?.into_iter().eq(expected), "{tree} differs from {key:?} on");
        Ok(())
    }

    /// Returns the number of writes that a crash may lose.
    pub(super) fn unsynced_count(&self) -> usize {
        self.unsynced.len()
    }

    /// Notes that the first `count` of these are durable.
    pub(super) fn synced(&mut self, count: usize) {
        for write in self.unsynced.drain(..count) {
            apply(&mut self.durable, &write);
        }
    }

    /// Checks that a new process has `found` the items after a prefix of the writes, and continues from there.
    /// Returns the number of lost writes.
    pub(super) fn recover(&mut self, found: &TreeMap) -> usize {
        while !self.durable.trees.iter().filter(|(_, items)| !items.is_empty()).eq(found) {
            assert!(!self.unsynced.is_empty(), "the store is no prefix of the writes with all synced ones");
            self.synced(1);
        }
        self.current.trees.clone_from(found);
        self.unsynced.drain(..).count()
    }
}

impl Change {
    fn insert(key: &[u8], value: Bytes) -> Self {
        Self::Insert { key: key.to_vec(), head: value, source: LogSource::default() }
    }

    fn without_tail(&self) -> StoreChange<'_> {
        match self {
            Self::Insert { key, head, .. } => StoreChange::Insert(key, head),
            Self::Remove(key) => StoreChange::Remove(key),
            Self::RemoveRange(from, to) => StoreChange::RemoveRange(from, to.as_deref()),
        }
    }
}

fn apply(state: &mut StoreState, write: &Write) {
    for (tree, change) in write {
        match change {
            Change::Insert { key, head, source } => {
                state.write(&[(tree, StoreChange::Insert(key, &join(head, &source.tail)))]);
            }
            removal => state.write(&[(tree, removal.without_tail())]),
        }
    }
    state.undos.take(u64::MAX);
}

fn version_key(index: u64) -> Vec<u8> {
    [&[PACKED], &index.to_be_bytes()[..]].concat()
}
