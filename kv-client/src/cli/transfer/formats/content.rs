//! Keys and values on their way from or to a file.

use std::collections::BTreeSet;

use anyhow::{anyhow, bail, ensure};
use bytes::Bytes;
use indicatif::HumanBytes;
use kv_client::terminal;

use super::budget::Budget;

/// Key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pair {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// Lease of the key, in the cluster that it comes from.
    pub(crate) lease: Option<u64>,
    /// Line of the file, from 1. It is 0 if the pair is not from a text file.
    pub(crate) line: usize,
}

impl Pair {
    pub(crate) fn new(line: usize, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: value.into(), lease: None, line }
    }

    /// Returns the beginning of a message about this pair.
    pub(crate) fn place(&self) -> String {
        if self.line == 0 { String::new() } else { format!("line {}: ", self.line) }
    }

    /// Returns the key, for formats that hold only text.
    pub(crate) fn key_text(&self) -> anyhow::Result<&str> {
        str::from_utf8(&self.key).map_err(|_| anyhow!("the key {} is not text", quoted(&self.key)))
    }

    /// Returns the value, for formats that hold only text.
    pub(crate) fn value_text(&self) -> anyhow::Result<&str> {
        str::from_utf8(&self.value).map_err(|_| anyhow!("the value of {} is not text", quoted(&self.key)))
    }
}

/// Content of a file that was read.
#[derive(Debug)]
pub(crate) struct Content {
    pub(crate) pairs: Vec<Pair>,
    /// Sentences about the parts of the file that are not imported.
    pub(crate) notes: Vec<String>,
    /// Bytes of all keys and values. Long paths and YAML aliases make them larger than their file.
    size: u64,
    size_max: u64,
    pub(crate) budget: Budget,
    /// True if each item of a list becomes a key.
    pub(super) splits_lists: bool,
    /// Lists whose items are keys, each as the beginning of those keys: `hosts/` or `hosts[`.
    pub(super) lists: BTreeSet<Bytes>,
}

impl Content {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            pairs: Vec::new(),
            notes: Vec::new(),
            size: 0,
            size_max: SIZE_MAX,
            budget,
            splits_lists: false,
            lists: BTreeSet::new(),
        }
    }

    /// Returns the content for a file of `size` bytes. A small file cannot make it fill the memory.
    pub(super) fn for_file(size: usize, budget: Budget) -> Self {
        let size_max = (size as u64).saturating_mul(GROWTH_MAX).clamp(SIZE_ALWAYS_ALLOWED, SIZE_MAX);
        Self { size_max, ..Self::new(budget) }
    }

    pub(crate) fn add(&mut self, pair: Pair) -> anyhow::Result<()> {
        let size = pair.key.len() + pair.value.len();
        self.size += size as u64;
        ensure!(
            self.size <= self.size_max,
            "the keys and values are larger than {}",
            HumanBytes(self.size_max)
        );
        self.budget.charge(PAIR_MEMORY + size)?;
        self.pairs.push(pair);
        Ok(())
    }

    /// Records that the keys that begin with `prefix` are the items of a list.
    pub(super) fn add_list(&mut self, prefix: &[u8]) -> anyhow::Result<()> {
        if !self.lists.contains(prefix) {
            self.budget.charge(PAIR_MEMORY + prefix.len())?;
            self.lists.insert(Bytes::copy_from_slice(prefix));
        }
        Ok(())
    }

    /// Sorts the pairs by key, and keeps only the last line of each key.
    pub(super) fn keep_last_values(&mut self) {
        self.pairs.sort_unstable_by(|a, b| a.key.cmp(&b.key).then(b.line.cmp(&a.line)));
        self.pairs.dedup_by(|a, b| a.key == b.key);
    }

    /// Sorts the pairs by key, and removes exact repetitions.
    ///
    /// # Errors
    /// Fails if a key has two different values.
    pub(crate) fn sort(&mut self) -> anyhow::Result<()> {
        self.pairs.sort_unstable_by(|a, b| a.key.cmp(&b.key).then(a.line.cmp(&b.line)));
        self.pairs.dedup_by(|a, b| a.key == b.key && a.value == b.value && a.lease == b.lease);
        if let Some([first, second]) = self.pairs.windows(2).find(|two| two[0].key == two[1].key) {
            let key = quoted(&first.key);
            bail!("{}the key {key} has another value in line {}; remove one", second.place(), first.line);
        }
        Ok(())
    }
}

/// Returns a key or a name for a message: in backticks, on one line, and not too long. A value may be a secret, so no
/// message has one.
pub(crate) fn quoted(bytes: impl AsRef<[u8]>) -> String {
    let text = terminal::field(bytes.as_ref());
    match text.char_indices().nth(QUOTED_CHARACTERS_MAX) {
        Some((end, _)) => format!("`{}..`", &text[..end]),
        None => format!("`{text}`"),
    }
}

/// Maximum size in bytes of a file, and of its keys and values. `import` checks all of them in memory before it
/// writes the first one.
pub(crate) const SIZE_MAX: u64 = 2 << 30;
/// The keys and values may be this many times as large as their file, or have [`SIZE_ALWAYS_ALLOWED`] bytes.
const GROWTH_MAX: u64 = 25;
const SIZE_ALWAYS_ALLOWED: u64 = 128 << 20;
/// Memory of a pair besides its bytes: its place in a list that doubles, the change that is made from it, and the
/// rounding of two allocations.
const PAIR_MEMORY: usize = 3 * size_of::<Pair>() + 64;
const QUOTED_CHARACTERS_MAX: usize = 120;
