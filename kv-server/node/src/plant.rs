//! Bugs that can be planted in the requests of a node ([`rpc_core::plant`]). Each changes one line.

#![expect(missing_docs, reason = "each bug has its description")]

use rpc_core::plant::Bug;

pub const IN_FLIGHT_UNCOUNTED: Bug = Bug::new("in-flight-uncounted", "a quota ignores the writes in flight");
pub const QUOTA_BY_OLD_STATE: Bug =
    Bug::new("quota-by-old-state", "a node that is behind checks a quota against its own state");
pub const TXN_READ_UNCONFIRMED: Bug = Bug::new(
    "txn-read-unconfirmed",
    "a transaction that compares and reads is answered without asking the leader",
);
pub const TXN_MISSES_OWN_WRITES: Bug =
    Bug::new("txn-misses-own-writes", "a range in a transaction does not see the writes before it");
pub const PREVIOUS_AFTER_WRITE: Bug =
    Bug::new("previous-after-write", "the previous key of a put is read from the newest state of the node");
pub const UNKNOWN_CALLED_REFUSED: Bug =
    Bug::new("unknown-called-refused", "the port refuses a write that may be in a log");
pub const ATTEMPT_RENAMED: Bug = Bug::new("attempt-renamed", "the port repeats a write under a new sequence");
pub const RENEWAL_NOT_PROPOSED: Bug =
    Bug::new("renewal-not-proposed", "a follower answers renewals from its own state");
pub const EVENTS_BY_KEY: Bug = Bug::new("events-by-key", "the events of an answer are sorted by key");
pub const WATCH_WAKES_LATE: Bug =
    Bug::new("watch-wakes-late", "a watch that had nothing to report goes on at the last change of a round");
pub const REVISION_DIVIDED: Bug =
    Bug::new("revision-divided", "a watch looks no further than the first change of a round");
pub const START_EXCLUDED: Bug = Bug::new("start-excluded", "a watch begins after its start revision");
pub const PROGRESS_AT_ONCE: Bug =
    Bug::new("progress-at-once", "progress is reported while watches still have changes to report");
