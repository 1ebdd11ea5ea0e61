//! Bugs that can be planted in the ways of the HTTP port, and in following ([`rpc_core::plant`]). Each changes one line.

pub(crate) use kv_server_machine::plant::{
    BOUND_BEFORE_SUM, FENCE_ONLY_AT_THE_DOOR, FENCE_RAISED_AGAIN, FOLLOWER_DROPS_LEASE,
    FOLLOWER_SERVES_MIXTURE, FORCE_SKIPS_NOTHING, KEPT_LEASE_DROPPED, LEASE_LEAVES_KEY, STANDBY_ENDS_LEASES,
    SWITCH_BEFORE_CAUGHT_UP, SWITCH_REPEATS_LEASE_IDS, SWITCH_SHORTENS_LEASES,
};
use rpc_core::plant::Bug;

/// Bugs in the ways of the HTTP port.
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

/// Bugs of following and switching. They need two clusters.
pub const SWITCH_BUGS: [Bug; 9] = [
    FOLLOWER_READ_UNCONFIRMED,
    FOLLOWER_SERVES_MIXTURE,
    FOLLOWER_DROPS_LEASE,
    STANDBY_ENDS_LEASES,
    FENCE_ONLY_AT_THE_DOOR,
    SWITCH_BEFORE_CAUGHT_UP,
    SWITCH_SHORTENS_LEASES,
    SWITCH_REPEATS_LEASE_IDS,
    FORCE_SKIPS_NOTHING,
];

/// Bugs of increments.
pub const COUNTER_BUGS: &[Bug] = &[BOUND_BEFORE_SUM];

/// Bugs of quotas.
pub const QUOTA_BUGS: [Bug; 2] = [IN_FLIGHT_UNCOUNTED, QUOTA_BY_OLD_STATE];

pub(crate) const IN_FLIGHT_UNCOUNTED: Bug =
    Bug::new("in-flight-uncounted", "a quota ignores the writes in flight");
pub(crate) const QUOTA_BY_OLD_STATE: Bug =
    Bug::new("quota-by-old-state", "a node that is behind checks a quota against its own state");

/// Returns the bugs of backups, standbys and data folders that only an operator's accidents reveal.
pub fn accident_bugs() -> Vec<Bug> {
    [&kv_backup::plant::BUGS[..], &[SOURCE_TRUSTED, FENCE_RAISED_AGAIN, OLD_SITE_UNFENCED], &FOLDER_BUGS]
        .concat()
}

const FOLDER_BUGS: [Bug; 5] =
    [FORCE_FIRES_LATER, CLEAN_UP_WIPES, OLD_ASIDE_RECOVERED, OLD_RESTORE_TAKEN, ETCD_UNFENCED];

pub(crate) const FORCE_FIRES_LATER: Bug =
    Bug::new("force-fires-later", "a forced start that has failed is completed by a start without the flag");
pub(crate) const CLEAN_UP_WIPES: Bug =
    Bug::new("clean-up-wipes", "nodes whose member/ was deleted bootstrap an empty cluster");
pub(crate) const OLD_ASIDE_RECOVERED: Bug =
    Bug::new("old-aside-recovered", "`recover` takes a set-aside folder that lies beside a newer one");
pub(crate) const OLD_RESTORE_TAKEN: Bug =
    Bug::new("old-restore-taken", "a node takes over a member/ that an earlier release has ignored");
pub(crate) const ETCD_UNFENCED: Bug =
    Bug::new("etcd-unfenced", "etcd starts in a folder that has newer writes of this store");

pub(crate) const SOURCE_TRUSTED: Bug =
    Bug::new("source-trusted", "a standby replaces its copy with that of a source that has another history");
pub(crate) const OLD_SITE_UNFENCED: Bug =
    Bug::new("old-site-unfenced", "after a forced switch, the old site takes writes when it returns");

pub(crate) const FOLLOWER_READ_UNCONFIRMED: Bug =
    Bug::new("follower-read-unconfirmed", "a standby answers a linearizable read without asking its source");

pub(crate) const TXN_READ_UNCONFIRMED: Bug = Bug::new(
    "txn-read-unconfirmed",
    "a transaction that compares and reads is answered without asking the leader",
);
pub(crate) const TXN_MISSES_OWN_WRITES: Bug =
    Bug::new("txn-misses-own-writes", "a range in a transaction does not see the writes before it");
pub(crate) const PREVIOUS_AFTER_WRITE: Bug =
    Bug::new("previous-after-write", "the previous key of a put is read from the newest state of the node");
pub(crate) const UNKNOWN_CALLED_REFUSED: Bug =
    Bug::new("unknown-called-refused", "the port refuses a write that may be in a log");
pub(crate) const ATTEMPT_RENAMED: Bug =
    Bug::new("attempt-renamed", "the port repeats a write under a new sequence");
pub(crate) const RENEWAL_NOT_PROPOSED: Bug =
    Bug::new("renewal-not-proposed", "a follower answers renewals from its own state");
pub(crate) const EVENTS_BY_KEY: Bug = Bug::new("events-by-key", "the events of an answer are sorted by key");
pub(crate) const WATCH_WAKES_LATE: Bug =
    Bug::new("watch-wakes-late", "a watch that had nothing to report goes on at the last change of a round");
pub(crate) const REVISION_DIVIDED: Bug =
    Bug::new("revision-divided", "a watch looks no further than the first change of a round");
pub(crate) const START_EXCLUDED: Bug = Bug::new("start-excluded", "a watch begins after its start revision");
pub(crate) const PROGRESS_AT_ONCE: Bug =
    Bug::new("progress-at-once", "progress is reported while watches still have changes to report");
