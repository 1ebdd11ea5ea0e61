//! Bugs that can be planted in this crate ([`rpc_core::plant`]). Each one is a single line at the place where
//! it would occur.

use rpc_core::plant::Bug;

/// Bugs of this crate, except for those of the real disk.
pub const BUGS: [Bug; 24] = [
    ACK_BEFORE_SYNC,
    VOTE_NOT_SAVED,
    VOTE_FOR_SHORTER_LOG,
    TRUNCATE_SHORT,
    APPLIED_TWICE,
    APPLIED_AGAIN_AFTER_CRASH,
    CLOCK_IN_APPLY,
    SNAPSHOT_WITHOUT_SESSIONS,
    SNAPSHOT_WITHOUT_TOMBSTONES,
    SNAPSHOT_WITHOUT_MEMBERSHIP,
    INSTALL_NOT_SYNCED,
    RESOLVE_WITHOUT_TOMBSTONE,
    REFUSED_AFTER_LOST,
    LATE_MEANS_REFUSED,
    READ_WITHOUT_QUORUM,
    READ_BY_LEASE,
    READ_BEFORE_APPLIED,
    READ_TORN,
    STALE_READ_AGELESS,
    WATCH_OVER_SNAPSHOT,
    LEASE_BY_WALL_CLOCK,
    LEASE_FROM_ELECTION,
    PAST_WITH_NEXT,
    GUARD_WITHOUT_KEY,
];

/// Bugs of the real disk that the simulation finds.
pub const JOURNAL_BUGS: &[Bug] = crate::disk::plant::SIMULATED;

/// Bugs in the life of a node, which only an operator's acts reveal.
pub const LIFECYCLE_BUGS: &[Bug] = &[
    CALLERS_IGNORED,
    RESTORE_UNASKED,
    FORK_IGNORED,
    SUCCESSOR_FORGOTTEN,
    ADDRESS_BY_GUESS,
    DEFAULT_PUBLISHED,
    READ_BEFORE_DATA,
    SESSION_ID_REPEATS,
    NOTES_LOST_AT_RESTART,
];

/// Bugs in what a node claims about itself, which only long faults reveal.
pub const HEALTH_BUGS: &[Bug] =
    &[STALL_UNNOTICED, IDLE_DISK_UNPROBED, STALLED_LEADER_STAYS, LED_WITHOUT_QUORUM, VOTERS_UNCHECKED];

/// Bugs in the handling of damaged data.
pub const DAMAGE_BUGS: &[Bug] =
    &[COLD_DATA_UNREAD, DAMAGE_FORGOTTEN, SNAPSHOT_HIDES_DAMAGE, START_UNREPAIRED, DELETION_UNNOTICED];

pub(crate) const COLD_DATA_UNREAD: Bug =
    Bug::new("cold-data-unread", "damage is found only by a client's read");
pub(crate) const DAMAGE_FORGOTTEN: Bug =
    Bug::new("damage-forgotten", "a node that has stopped as damaged is healthy after a restart");
pub(crate) const SNAPSHOT_HIDES_DAMAGE: Bug =
    Bug::new("snapshot-hides-damage", "a snapshot fails at a damaged value, and reports it to nothing");
pub(crate) const START_UNREPAIRED: Bug =
    Bug::new("start-unrepaired", "a node with a damaged value does not start, although others have a copy");
pub(crate) const DELETION_UNNOTICED: Bug =
    Bug::new("deletion-unnoticed", "a node is healthy although its files were deleted");

/// Bugs in the confirmation of reads.
pub const WITNESS_BUGS: &[Bug] =
    &[WITNESS_OF_ANY_TERM, TWO_ARE_A_QUORUM, READ_BEFORE_OWN_COMMIT, REMOVED_LEADER_READS];

pub(crate) const REMOVED_LEADER_READS: Bug =
    Bug::new("removed-leader-reads", "a leader that has removed itself reads alone if one member is left");
pub(crate) const WITNESS_OF_ANY_TERM: Bug =
    Bug::new("witness-of-any-term", "a member confirms a read although it has voted for a later leader");
pub(crate) const TWO_ARE_A_QUORUM: Bug =
    Bug::new("two-are-a-quorum", "any one member confirms a read, even a learner or one of five voters");
pub(crate) const READ_BEFORE_OWN_COMMIT: Bug =
    Bug::new("read-before-own-commit", "a new leader serves reads before it knows all that is committed");

pub(crate) const STALL_UNNOTICED: Bug =
    Bug::new("stall-unnoticed", "a node is healthy although its sync does not return");
pub(crate) const IDLE_DISK_UNPROBED: Bug =
    Bug::new("idle-disk-unprobed", "a stalled disk is noticed only if there are writes");
pub(crate) const STALLED_LEADER_STAYS: Bug =
    Bug::new("stalled-leader-stays", "a leader with a stalled disk does not hand over");
pub(crate) const LED_WITHOUT_QUORUM: Bug =
    Bug::new("led-without-quorum", "a follower is ready although its leader has no quorum");
pub(crate) const VOTERS_UNCHECKED: Bug =
    Bug::new("voters-unchecked", "a cluster is healthy although its followers cannot reach each other");

pub(crate) const SESSION_ID_REPEATS: Bug =
    Bug::new("session-id-repeats", "after images are put back, a new session gets the id of a lost one");
pub(crate) const NOTES_LOST_AT_RESTART: Bug = Bug::new(
    "notes-lost-at-restart",
    "a restart forgets the changes of leases and users that the backups lack",
);
pub(crate) const CALLERS_IGNORED: Bug = Bug::new(
    "callers-ignored",
    "a node founds and keeps a cluster although another one calls it as a member",
);
pub(crate) const RESTORE_UNASKED: Bug =
    Bug::new("restore-unasked", "each restored member serves without asking the others");
pub(crate) const SUCCESSOR_FORGOTTEN: Bug =
    Bug::new("successor-forgotten", "a superseded member serves again while the new cluster restarts");
pub(crate) const FORK_IGNORED: Bug =
    Bug::new("fork-ignored", "a copy from before the cluster grew goes on as its only voter");
pub(crate) const ADDRESS_BY_GUESS: Bug =
    Bug::new("address-by-guess", "the leader stores any name under which a member answers");
pub(crate) const DEFAULT_PUBLISHED: Bug =
    Bug::new("default-published", "a start without peer URLs replaces the stored ones");
pub(crate) const READ_BEFORE_DATA: Bug =
    Bug::new("read-before-data", "a joining member answers stale reads from its empty state");

pub(crate) const ACK_BEFORE_SYNC: Bug =
    Bug::new("ack-before-fsync", "entries are acknowledged before they are durable");
pub(crate) const VOTE_NOT_SAVED: Bug =
    Bug::new("vote-not-saved", "a vote is given without being written down");
pub(crate) const VOTE_FOR_SHORTER_LOG: Bug =
    Bug::new("vote-for-shorter-log", "a vote is given whatever the candidate's log lacks");
pub(crate) const TRUNCATE_SHORT: Bug =
    Bug::new("truncate-short", "truncating a log leaves one entry too many");
pub(crate) const APPLIED_TWICE: Bug =
    Bug::new("applied-twice", "a repeated command is applied again: the session table is not asked");
pub(crate) const APPLIED_AGAIN_AFTER_CRASH: Bug =
    Bug::new("applied-again-after-crash", "the rows of a save and its state head are written one by one");
pub(crate) const CLOCK_IN_APPLY: Bug =
    Bug::new("clock-in-apply", "applying reads the clock of the node instead of the time in the log");
pub(crate) const SNAPSHOT_WITHOUT_SESSIONS: Bug =
    Bug::new("snapshot-without-sessions", "who installs a snapshot does not load its session table");
pub(crate) const SNAPSHOT_WITHOUT_TOMBSTONES: Bug =
    Bug::new("snapshot-without-tombstones", "who installs a snapshot forgets what was rolled back");
pub(crate) const SNAPSHOT_WITHOUT_MEMBERSHIP: Bug =
    Bug::new("snapshot-without-membership", "who installs a snapshot does not take its membership over");
pub(crate) const INSTALL_NOT_SYNCED: Bug =
    Bug::new("install-not-synced", "an installed snapshot counts before it is durable");
pub(crate) const RESOLVE_WITHOUT_TOMBSTONE: Bug =
    Bug::new("resolve-without-tombstone", "resolve says *rolled back*, and nobody remembers it");
pub(crate) const REFUSED_AFTER_LOST: Bug =
    Bug::new("refused-after-lost", "a refusal counts although an earlier attempt may be in a log");
pub(crate) const LATE_MEANS_REFUSED: Bug =
    Bug::new("late-means-refused", "the leader answers *not committed* when a proposal takes too long");
pub(crate) const READ_WITHOUT_QUORUM: Bug =
    Bug::new("read-without-quorum", "a leader serves reads without asking whether it still leads");
pub(crate) const READ_BY_LEASE: Bug =
    Bug::new("read-by-lease", "a leader trusts its clock to know that it still leads");
pub(crate) const READ_BEFORE_APPLIED: Bug =
    Bug::new("read-before-applied", "a read does not wait until what it must see is applied");
pub(crate) const READ_TORN: Bug =
    Bug::new("read-torn", "the revision of a read is taken in an earlier round than its value");
pub(crate) const STALE_READ_AGELESS: Bug =
    Bug::new("stale-read-ageless", "a stale read says that it is fresh");
pub(crate) const WATCH_OVER_SNAPSHOT: Bug = Bug::new(
    "watch-over-snapshot",
    "who installs a snapshot still takes its history of changes for complete",
);
pub(crate) const LEASE_BY_WALL_CLOCK: Bug =
    Bug::new("lease-by-wall-clock", "a tick ends leases by the clock of the leader that proposed it");
pub(crate) const LEASE_FROM_ELECTION: Bug =
    Bug::new("lease-from-election", "every lease has its full time again after an election");
pub(crate) const PAST_WITH_NEXT: Bug =
    Bug::new("past-with-next", "a read at a revision sees the write after it");
/// Bug of the key-value store.
pub const GUARD_WITHOUT_KEY: Bug =
    Bug::new("guard-without-key", "a condition on the creation of a key holds when the key is gone");
