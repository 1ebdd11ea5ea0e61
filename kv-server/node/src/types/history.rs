//! Answers to the requests of etcd's clients about the history.

/// Settled outcome of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// It holds for all linearizable requests from now on.
    Done {
        /// Revision of the store at the compaction.
        present: u64,
    },
    /// An earlier compaction has this revision, or a later one.
    Passed,
    /// The revision does not exist yet.
    Future,
}

/// Hash of all keys at one revision. It is the same on all healthy members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeysHash {
    /// Checksum of the keys with their values, revisions, versions and leases.
    pub hash: u32,
    /// Revision at which they were read.
    pub revision: u64,
    /// Revision that the node had applied at the beginning.
    pub present: u64,
    /// Revision of the last compaction at that time, if there was one.
    pub compacted: Option<u64>,
}
