//! Bugs that can be planted in standbys and in the start, and the lists of all bugs of the server ([`rpc_core::plant`]). Each
//! changes one line.

pub(crate) use kv_server_machine::plant::{
    BOUND_BEFORE_SUM, FENCE_ONLY_AT_THE_DOOR, FENCE_RAISED_AGAIN, FOLLOWER_DROPS_LEASE,
    FOLLOWER_SERVES_MIXTURE, FORCE_SKIPS_NOTHING, KEPT_LEASE_DROPPED, LEASE_LEAVES_KEY, STANDBY_ENDS_LEASES,
    SWITCH_BEFORE_CAUGHT_UP, SWITCH_REPEATS_LEASE_IDS, SWITCH_SHORTENS_LEASES,
};
use kv_server_node::plant::{
    ATTEMPT_RENAMED, EVENTS_BY_KEY, IN_FLIGHT_UNCOUNTED, PREVIOUS_AFTER_WRITE, PROGRESS_AT_ONCE,
    QUOTA_BY_OLD_STATE, RENEWAL_NOT_PROPOSED, REVISION_DIVIDED, START_EXCLUDED, TXN_MISSES_OWN_WRITES,
    TXN_READ_UNCONFIRMED, UNKNOWN_CALLED_REFUSED, WATCH_WAKES_LATE,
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

/// Returns the bugs of backups, standbys and data directories that only an operator's accidents reveal.
pub fn accident_bugs() -> Vec<Bug> {
    [&kv_backup::plant::BUGS[..], &[SOURCE_TRUSTED, FENCE_RAISED_AGAIN, OLD_SITE_UNFENCED], &DATA_DIR_BUGS]
        .concat()
}

const DATA_DIR_BUGS: [Bug; 5] =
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
