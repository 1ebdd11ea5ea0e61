//! Commands that describe the program. They need no cluster.

pub(super) mod completions;
pub(super) mod man;
#[cfg(test)]
mod reference;
pub(super) mod version;
