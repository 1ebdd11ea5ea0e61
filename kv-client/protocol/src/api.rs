//! Protocol between client and server: the service traits, and their types. They are versioned by [`PROTOCOL`],
//! and independent of the types in the log.
//!
//! This module knows nothing of routing, retries or the implementation of the methods.
//!
//! **Meaning of errors.** A method either answers or fails with a [`KvError`]. All errors except
//! [`KvError::Unknown`] are *definite for this attempt*: the call that received the error has no effect and
//! never will. They say nothing about other attempts of the same write. An outcome belongs to (session,
//! sequence), and once one attempt may have reached a proposer, only a [`WriteReply`] settles it.

mod auth;
mod cluster;
mod denial;
mod error;
mod keys;
mod leases;
mod service;
mod session;
#[cfg(test)]
mod tests;

pub use self::cluster::admin::{
    ChangeError, Changed, Connection, Connections, ConnectionsRequest, FaultsReply, FaultsRequest, Health,
    LinkFault, Member, SnapshotBytes, SnapshotOffer, SnapshotPart, Status, TraceRequest, TraceSpan, Traced,
    Version,
};
pub use self::cluster::faults::{MemberFault, MemberFaults, MemberFaultsRequest};
pub use self::cluster::follow::{
    Finding, FollowOrder, FollowPhase, FollowStatus, Following, InspectRequest, Inspected, NextPage,
    SourceConfig, SourceKind, Standby, Switched,
};
pub use self::cluster::http::HttpAddress;
pub use self::cluster::keys::{KeyUse, OLD_CLIENTS_MAX, OldClient, UserFile};
pub use self::cluster::learners::Learners;
pub use self::cluster::load::{
    ClientLoad, LoadCounts, MemberLoad, MemberTimes, PrefixLoad, RoundTrip, Timing, TraceSplit, TraceSplits,
};
pub use self::cluster::past::{BackupStatus, PastKey, PastPage, PastReply, PastRequest, Point};
pub use self::cluster::roster::{RosterError, peer_address};
pub use self::cluster::size::{CLUSTER_SIZE_MAX, JoinReply, JoinRequest, ResizeRequest, Resized};
pub use self::cluster::unreachable::Unreachable;
pub use self::keys::audit::{AuditReply, AuditRequest, AuditedChange, HistoryReply};
pub use self::keys::changes_part::{PartReply, PartRequest};
pub use self::keys::folders::{FolderEntry, Folders};
pub use self::keys::history::{
    At, Change, ChangesReply, ChangesRequest, Item, ReadReply, ReadRequest, Version as KeyVersion,
    VersionsReply, VersionsRequest, Wanted,
};
pub use self::keys::increment::Increment;
pub use self::keys::increment::{IncrementAnswer, IncrementRequest, IncrementWithRequest, Increments};
pub use self::keys::options::{CommitWithRequest, TxnOptions};
pub use self::keys::read::{Age, Entry, GetReply, GetRequest, KeyRange, RangeReply, RangeRequest, Versioned};
pub use self::keys::space::{QuotaStatus, QuotasReply, SpaceChild, SpaceReply, SpaceRequest, SpaceUse};
pub use self::keys::transaction::{
    Attach, BOUND_LEASE, Branch, CommitAnswer, CommitReply, CommitRequest, Condition, Operation,
    OperationResult, Performed, Relation, Test, Transaction,
};
pub use self::keys::wait::{Awaited, WaitReply, WaitRequest};
pub use self::keys::watch::{KeyChange, WatchReply, WatchRequest};
pub use self::keys::write::{
    Expect, ResolveRequest, Resolved, Txn, Unknowable, WriteAnswer, WriteOp, WriteReply, WriteRequest,
    check_key, check_value,
};
pub use self::leases::candidates::{Candidacy, Candidates, Position, is_lock_key};
pub use self::leases::lease::{
    Lease, LeasesReply, LeasesRequest, RenewRequest, Renewed, check_ttl, no_lease,
};
pub use self::leases::lease_keys::{LeaseKeysReply, LeaseKeysRequest};
pub use self::leases::ttl_events::{ChangeId, TTL_EVENTS_MAX, TtlEvent, TtlEventsReply, TtlEventsRequest};
pub use auth::{
    ADDRESS, Access, AuthAnswer, AuthChange, AuthChangeRequest, AuthChanged, AuthError, AuthQuestion,
    AuthToken, CALLER, Caller, Credentials, LOGIN, Login, NAME_SIZE_MAX, PASSWORD_SIZE_MAX, Permission, ROOT,
};
pub use denial::Denial;
pub use error::{Hint, KvError, Limited};
pub use raft_types::{
    Consistency, FindError, Learner, ListedSession, MemberChange, Role, Roster, RosterChange, RosterMember,
    SessionTable, SessionsEnded, SnapshotProgress, TraceStep,
};
pub use service::{
    Kv, KvAuth, KvAuthClient, KvBackup, KvBackupClient, KvClient, KvCluster, KvClusterClient, KvNode,
    KvNodeClient, KvSize, KvSizeClient, KvStandby, KvStandbyClient, kv_auth_services, kv_backup_services,
    kv_cluster_services, kv_node_services, kv_services, kv_size_services, kv_standby_services,
};
pub use session::{CloseRequest, EndSessions, OpenRequest, Opened, SessionsRequest};

/// Version of this protocol. A server returns it in [`Version`]. Within one version, types are only extended.
pub const PROTOCOL: u32 = 1;
/// Maximum size of a key in bytes. The minimum is one byte.
pub const KEY_SIZE_MAX: usize = 4 * 1024;
/// Maximum size of a value in bytes.
pub const VALUE_SIZE_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of keys in the conditions and changes of a transaction.
pub const TXN_KEYS_MAX: usize = 128;
/// Maximum total size in bytes of the keys and values in a transaction, including expected values.
pub const TXN_SIZE_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of keys in one page of a range. A page also ends with the key that brings its size to
/// [`PAGE_SIZE_FULL`].
pub const PAGE_KEYS_MAX: u32 = 1_000;
/// Size in bytes of keys and values at which a page of a range ends.
pub const PAGE_SIZE_FULL: usize = 256 * 1024;
/// Maximum number of keys that one page counts if only their number is requested.
pub const PAGE_COUNT_MAX: u32 = 50_000;
/// Maximum number of changes of one revision that a watch reports, and of keys in a [`Lease`].
pub const CHANGED_KEYS_MAX: usize = 4_096;
/// Minimum time to live of a lease in milliseconds.
pub const TTL_MS_MIN: u64 = 1_000;
/// Maximum time to live of a lease in milliseconds: 400 days.
pub const TTL_MS_MAX: u64 = 400 * 24 * 60 * 60 * 1_000;
pub use raft_types::session::SEQUENCE_WINDOW;
/// Maximum number of sessions in a cluster. When it is reached, opening a session fails with
/// [`KvError::SessionsFull`].
pub const SESSIONS_MAX: usize = 100_000;
/// Maximum number of sessions in one answer.
pub const SESSIONS_LISTED_MAX: u32 = 1_000;
