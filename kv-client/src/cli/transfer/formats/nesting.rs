//! Keys as nested maps, for JSON and YAML. It is the reverse of `tree::flatten`.

use std::collections::BTreeSet;

use super::content::Pair;

/// Member of a map.
pub(super) enum Entry<'a> {
    Value { name: &'a str, pair: &'a Pair },
    Map { name: &'a str, level: Level<'a> },
}

/// Keys of one map.
#[derive(Clone, Copy)]
pub(super) struct Level<'a> {
    pairs: &'a [Pair],
    /// Size of the path that all keys begin with.
    path_size: usize,
    /// Number of maps around this one.
    pub(super) depth: usize,
}

impl<'a> Level<'a> {
    /// Returns the outermost map. The keys must be in ascending order.
    pub(super) fn top(pairs: &'a [Pair]) -> Self {
        Self { pairs, path_size: 0, depth: 0 }
    }

    /// Returns the members of the map. Fails if a key is not text.
    pub(super) fn entries(self) -> anyhow::Result<Vec<Entry<'a>>> {
        let mut entries = Vec::new();
        let mut value_names = BTreeSet::new();
        let mut rest = self.pairs;
        while let Some(pair) = rest.first() {
            let tail = &pair.key_text()?[self.path_size..];
            match tail.split_once('/') {
                // A name cannot have both a value and a map, so `a/b` keeps its slash if there is a key `a`. That
                // key comes first in the order.
                Some((name, _)) if self.depth < DEPTH_MAX && !value_names.contains(name) => {
                    let path = &pair.key[..self.path_size + name.len() + 1];
                    let (pairs, later) = rest.split_at(rest.partition_point(|it| it.key.starts_with(path)));
                    let level = Self { pairs, path_size: path.len(), depth: self.depth + 1 };
                    entries.push(Entry::Map { name, level });
                    rest = later;
                }
                _ => {
                    value_names.insert(tail);
                    entries.push(Entry::Value { name: tail, pair });
                    rest = &rest[1..];
                }
            }
        }
        Ok(entries)
    }
}

/// Depth from which names keep their slashes. Parsers limit the depth that they read.
const DEPTH_MAX: usize = 16;
