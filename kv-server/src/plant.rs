//! Bugs that can be planted in the ways of the HTTP port ([`rpc_core::plant`]). Each changes one line.

use rpc_core::plant::Bug;

/// Bugs of this crate.
pub const BUGS: [Bug; 13] = [
    TXN_READ_UNCONFIRMED,
    TXN_MISSES_OWN_WRITES,
    PREVIOUS_AFTER_WRITE,
    KEPT_LEASE_DROPPED,
    UNKNOWN_CALLED_REFUSED,
    ATTEMPT_RENAMED,
    RENEWAL_NOT_PROPOSED,
    LEASE_LEAVES_KEY,
    EVENTS_BY_KEY,
    WATCH_WAKES_LATE,
    REVISION_DIVIDED,
    START_EXCLUDED,
    PROGRESS_AT_ONCE,
];

pub(crate) const TXN_READ_UNCONFIRMED: Bug = Bug::new(
    "txn-read-unconfirmed",
    "a transaction that compares and reads is answered without asking the leader",
);
pub(crate) const TXN_MISSES_OWN_WRITES: Bug =
    Bug::new("txn-misses-own-writes", "a range in a transaction does not see the writes before it");
pub(crate) const PREVIOUS_AFTER_WRITE: Bug =
    Bug::new("previous-after-write", "the previous key of a put is read from the newest state of the node");
pub(crate) const KEPT_LEASE_DROPPED: Bug =
    Bug::new("kept-lease-dropped", "a put that should keep the lease of its key takes the key off it");
pub(crate) const UNKNOWN_CALLED_REFUSED: Bug =
    Bug::new("unknown-called-refused", "the port refuses a write that may be in a log");
pub(crate) const ATTEMPT_RENAMED: Bug =
    Bug::new("attempt-renamed", "the port repeats a write under a new sequence");
pub(crate) const RENEWAL_NOT_PROPOSED: Bug =
    Bug::new("renewal-not-proposed", "a follower answers renewals from its own state");
pub(crate) const LEASE_LEAVES_KEY: Bug = Bug::new("lease-leaves-key", "the first key of a lease outlives it");
pub(crate) const EVENTS_BY_KEY: Bug = Bug::new("events-by-key", "the events of an answer are sorted by key");
pub(crate) const WATCH_WAKES_LATE: Bug =
    Bug::new("watch-wakes-late", "a watch that had nothing to report goes on at the last change of a round");
pub(crate) const REVISION_DIVIDED: Bug =
    Bug::new("revision-divided", "a watch looks no further than the first change of a round");
pub(crate) const START_EXCLUDED: Bug = Bug::new("start-excluded", "a watch begins after its start revision");
pub(crate) const PROGRESS_AT_ONCE: Bug =
    Bug::new("progress-at-once", "progress is reported while watches still have changes to report");
