//! Findings about a snapshot, of which there may be one for each key.

use std::collections::BTreeMap;

/// Sentences, each with the items to which it applies.
#[derive(Debug, Default)]
pub(super) struct Findings(BTreeMap<&'static str, Items>);

#[derive(Debug, Default)]
struct Items {
    count: usize,
    /// Names of the first ones.
    names: Vec<String>,
}

impl Findings {
    /// Adds that `what` applies to the item with this name.
    pub(super) fn add(&mut self, what: &'static str, name: &[u8]) {
        let items = self.0.entry(what).or_default();
        items.count += 1;
        if items.names.len() < NAMES_MAX {
            let shown = &name[..name.len().min(NAME_SIZE_SHOWN)];
            let rest = if shown.len() < name.len() { ".." } else { "" };
            items.names.push(format!("{}{rest}", shown.escape_ascii()));
        }
    }

    /// Returns one line for each sentence.
    pub(super) fn lines(&self) -> Vec<String> {
        let line = |(what, Items { count, names }): (&&str, &Items)| match count - names.len() {
            0 => format!("{what}: {}", names.join(", ")),
            others => format!("{what}: {} and {others} others", names.join(", ")),
        };
        self.0.iter().map(line).collect()
    }
}

/// Number of names in a line.
const NAMES_MAX: usize = 5;
/// Number of bytes of a name in a line.
const NAME_SIZE_SHOWN: usize = 200;
