//! Operations on the disk of a stopped node: inspection, and the creation of a new cluster from a snapshot or
//! from the disk of a member of a lost cluster.
//!
//! A new cluster has one member, its founder. The others join it, with empty disks or after a restore of the
//! same state. It has a new id, so nodes
//! and tokens of the old cluster are refused, and it has none of the old sessions. Its revisions start at
//! least [`REVISION_STEP`] above the last one known to the founder, because the old cluster may have assigned
//! higher ones. Those in between cannot be read, and no changes after them are told.

mod salvage;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use openraft::EntryPayload;
use openraft::alias::{EntryOf, LeaderIdOf};
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogReader, RaftStateMachine};
use rpc_core::runtime::Runtime;

pub use self::salvage::{Losses, salvage, salvageable_end};
use crate::disk::{Disk, Files};
use crate::machine::StateMachine;
use crate::mvcc::{Engine, EngineConfig};
use crate::observe::status::{LogPosition, Vote};
pub use crate::snapshot::SnapshotStream;
use crate::snapshot::{self, SUFFIX_DONE, SnapshotFile, SnapshotInput, SnapshotReader};
use crate::state::any_machine::{AnyEngine, AnyMachine};
use crate::state::entry::{EntryContent, Order};
pub use crate::state::head::REVISION_STEP;
use crate::storage::ancestry::{Ancestry, Inherited, Predecessor, Source};
use crate::storage::history::{Evidence, History};
use crate::storage::identity::{Departure, Home, Identity, Restore, Transit};
use crate::storage::log::{self, LogStore};
use crate::storage::{StartError, Storage, check_not_emptied};
use crate::types::{LogId, Member, Proposal, TypeConfig};

/// Contents of a node's disk.
#[derive(Clone, Debug)]
pub struct Inspection {
    /// Id in the membership.
    pub id: u64,
    /// Id in the configuration with which the folder was created.
    pub configured: u64,
    /// Random number of this folder.
    pub incarnation: u128,
    /// Cluster of the node.
    pub cluster: Option<u128>,
    /// Last vote.
    pub vote: Vote,
    /// Last entry removed from the log.
    pub purged: Option<LogPosition>,
    /// Last entry of the log.
    pub last_log: Option<LogPosition>,
    /// Last entry known here to be committed. Later ones may be committed as well.
    pub committed: Option<LogPosition>,
    /// Contents of the state.
    pub state: StateSummary,
    /// Snapshot files, newest first.
    pub snapshots: Vec<(String, Result<SnapshotSummary, String>)>,
}

/// Summary of a state, all of whose rows were read.
#[derive(Clone, Debug)]
pub struct StateSummary {
    /// Last applied entry.
    pub applied: Option<LogPosition>,
    /// Revision of that entry.
    pub revision: u64,
    /// Hash of the whole state.
    pub state_hash: u128,
    /// Number of rows of the state machine, sessions and records.
    pub rows: u64,
    /// Number of open sessions.
    pub sessions: usize,
    /// Members: id, address, and whether it is a voter.
    pub members: Vec<(u64, String, bool)>,
}

/// Contents of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Size of the file in bytes.
    pub size: u64,
    /// Cluster that wrote the snapshot.
    pub cluster: Option<u128>,
    /// Last entry in the snapshot.
    pub applied: Option<LogPosition>,
    /// Revision of that entry.
    pub revision: u64,
    /// Time of the state, as in [`crate::mvcc::Applied`].
    pub time_ms: u64,
    /// Number of rows, including those of sessions.
    pub rows: u64,
}

/// First member of a new cluster.
#[derive(Clone, Debug)]
pub struct Founder {
    /// Id of the member, as in its later configuration.
    pub id: u64,
    /// Address at which the other members will reach it.
    pub address: String,
}

/// New cluster whose founder is ready to be started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Founded {
    /// Id of the cluster.
    pub cluster: u128,
    /// Last log index of the state. The log continues after it.
    pub index: u64,
    /// Revision after which the new revisions start.
    pub revision: u64,
    /// Number of rows of the state machine.
    pub rows: u64,
}

/// Reads and verifies all data of a node. As at a start, applies entries that are known to be committed, and
/// leaves the rest of the log unchanged.
///
/// # Errors
/// Fails if the disk fails, is empty, or contains damaged data.
pub async fn inspect<S: StateMachine>(
    runtime: &Runtime,
    disk: &Disk,
    machine: Arc<S>,
) -> Result<Inspection, StartError> {
    let Storage { identity, log, mut engine } = Storage::open_existing(runtime, disk, machine)?;
    let bounds = log.bounds();
    apply(&mut engine, &log, bounds.committed_end()).await.map_err(StartError::from_io)?;
    let state = summary(&engine).map_err(StartError::from_io)?;
    let mut snapshots = Vec::new();
    for name in snapshot::finished(disk.files.as_ref()).map_err(StartError::Disk)? {
        let name = name.with(SUFFIX_DONE);
        let verified = verify(Arc::clone(&disk.files), &name).await;
        snapshots.push((name, verified.map_err(|error| error.to_string())));
    }
    Ok(Inspection {
        id: identity.id,
        configured: identity.configured,
        incarnation: identity.incarnation,
        cluster: identity.cluster,
        vote: bounds.vote.map(Vote::of).unwrap_or_default(),
        purged: bounds.purged.map(LogPosition::of),
        last_log: bounds.last.map(LogPosition::of),
        committed: bounds.committed.map(LogPosition::of),
        state,
        snapshots,
    })
}

/// Returns the history of the state that [`recover`] would make. It applies the whole log, so `copy` must be thrown away.
///
/// # Errors
/// As [`inspect`].
pub async fn history(
    runtime: &Runtime,
    copy: &Disk,
    machine: Arc<dyn StateMachine>,
) -> Result<History, StartError> {
    let Storage { identity, log, mut engine } = Storage::open_existing(runtime, copy, machine)?;
    log.committed().store(u64::MAX, Ordering::Relaxed);
    apply(&mut engine, &log, u64::MAX).await.map_err(StartError::from_io)?;
    let head = engine.head();
    let has_forked = matches!(identity.transit, Some(Transit::Departed(_)));
    Ok(History {
        cluster: identity.cluster,
        has_writes: identity
            .ancestry
            .as_ref()
            .is_none_or(|began| began.is_left(head.revision(), head.rows_hash)),
        ancestry: identity.ancestry,
        log_end: head.last_applied.filter(|_| !has_forked),
        revision: head.revision(),
        has_unapplied: false,
        evidence: Evidence::Contents(engine.contents().map_err(StartError::from_io)?),
    })
}

/// Returns how the cluster of a disk began, without opening it; `None` if that is not known.
pub fn ancestry(files: &dyn Files) -> Option<Ancestry> {
    Identity::read(files).ok()??.ancestry
}

/// Facts about a disk that its identity alone gives.
#[derive(Clone, Debug)]
pub struct Glance {
    /// Id in the configuration with which it was created.
    pub configured: u64,
    /// `None` if it has never belonged to a cluster.
    pub cluster: Option<u128>,
    /// Lineage of its state. The position is not known.
    pub history: History,
    /// State from which that cluster was restored.
    pub source: Option<Source>,
    /// Revision before the cluster's first write, or 0 if that is not known.
    pub first_revision: u64,
    /// The cluster has taken over from a running one of etcd.
    pub continues_etcd: bool,
    /// It was restored, and has not served yet.
    pub is_unserved: bool,
    /// It has its place in a cluster that awaits no member of a restore.
    pub is_settled: bool,
    /// Set if it never serves again.
    pub departure: Option<Departure>,
    /// Cluster to which it has given way, or because of which it was refused.
    pub home: Option<Home>,
}

/// Looks at a disk without opening it. Returns `None` if it has no identity.
///
/// # Errors
/// Fails if the identity cannot be read.
pub fn glance(files: &dyn Files) -> Result<Option<Glance>, StartError> {
    let Some(identity) = Identity::read(files).map_err(crate::storage::damaged)? else {
        return check_not_emptied(files).map(|()| None);
    };
    let Identity { configured, cluster, ancestry, transit, rival, .. } = identity;
    let departure = match &transit {
        Some(Transit::Departed(departure)) => Some(departure.clone()),
        _ => None,
    };
    let is_unserved = matches!(transit, Some(Transit::Restored(_)));
    let has_served = cluster.is_some() && !is_unserved;
    let has_writes = departure.as_ref().map_or(has_served, |it| it.has_writes);
    Ok(Some(Glance {
        configured,
        cluster,
        history: History {
            cluster,
            ancestry: ancestry.clone(),
            has_writes,
            has_unapplied: true,
            ..History::EMPTY
        },
        source: ancestry.as_ref().and_then(|ancestry| ancestry.source),
        first_revision: ancestry.as_ref().map_or(0, |ancestry| ancestry.revision),
        continues_etcd: ancestry.is_some_and(|ancestry| ancestry.predecessor.is_some()),
        is_unserved,
        is_settled: cluster.is_some() && transit.is_none(),
        home: departure.as_ref().map(|departure| departure.home.clone()).or(rival),
        departure,
    }))
}

/// Completes a restore with what only its caller knows: the `members` on which the same state may be restored, and,
/// through `correct`, the source of an import.
///
/// # Errors
/// Fails if the disk fails, or was not just restored.
pub async fn describe_restore(
    disk: &Disk,
    members: Vec<(u64, String)>,
    correct: impl FnOnce(&mut Source),
) -> Result<(), StartError> {
    let mut identity = Identity::load(disk).map_err(crate::storage::damaged)?.ok_or_else(not_restored)?;
    let Identity {
        transit: Some(Transit::Restored(restore)),
        ancestry: Some(Ancestry { source: Some(source), .. }),
        ..
    } = &mut identity
    else {
        return Err(not_restored());
    };
    restore.members = members;
    correct(source);
    identity.store(disk).await.map_err(StartError::Disk)
}

/// Completes a restore of the folder of a member of etcd.
///
/// # Errors
/// As [`describe_restore`].
pub async fn describe_predecessor(disk: &Disk, predecessor: Predecessor) -> Result<(), StartError> {
    let mut identity = Identity::load(disk).map_err(crate::storage::damaged)?.ok_or_else(not_restored)?;
    identity.ancestry.as_mut().ok_or_else(not_restored)?.predecessor = Some(predecessor);
    identity.store(disk).await.map_err(StartError::Disk)
}

fn not_restored() -> StartError {
    StartError::Config("the directory was not just restored".to_owned())
}

/// Reads and verifies a whole snapshot file.
///
/// # Errors
/// Fails with `InvalidData` and a description of the damage; otherwise with the error of the disk.
pub async fn verify(files: Arc<dyn Files>, name: &str) -> io::Result<SnapshotSummary> {
    verify_input(SnapshotFile::find(files, name.to_owned()).await?).await
}

/// Reads and verifies a whole snapshot, in constant memory.
///
/// # Errors
/// As [`verify`].
pub async fn verify_stream(snapshot: SnapshotStream) -> io::Result<SnapshotSummary> {
    verify_input(snapshot).await
}

async fn verify_input(snapshot: impl Into<SnapshotInput>) -> io::Result<SnapshotSummary> {
    let mut reader = SnapshotReader::open(snapshot)?;
    let rows = reader.verify().await?;
    let head = reader.head();
    Ok(SnapshotSummary {
        size: reader.offset(),
        cluster: head.cluster,
        applied: head.last_applied.map(LogPosition::of),
        revision: head.revision(),
        time_ms: head.time_ms,
        rows,
    })
}

/// Initializes an empty disk for the founder of a new cluster, with the state in a snapshot file.
///
/// # Errors
/// Fails if the disk is not empty or fails, or if the snapshot is damaged. A partly written disk does not
/// contain a node, because its identity is written last.
pub async fn restore<S: StateMachine>(
    runtime: &Runtime,
    (files, name): (Arc<dyn Files>, &str),
    disk: &Disk,
    machine: Arc<S>,
    founder: &Founder,
) -> Result<Founded, StartError> {
    let file = SnapshotFile::find(files, name.to_owned()).await.map_err(StartError::from_io)?;
    restore_input(runtime, file, disk, machine, founder).await
}

/// As [`restore`], from a stream.
///
/// # Errors
/// As [`restore`].
pub async fn restore_stream<S: StateMachine>(
    runtime: &Runtime,
    snapshot: SnapshotStream,
    disk: &Disk,
    machine: Arc<S>,
    founder: &Founder,
) -> Result<Founded, StartError> {
    restore_input(runtime, snapshot, disk, machine, founder).await
}

async fn restore_input(
    runtime: &Runtime,
    snapshot: impl Into<SnapshotInput>,
    disk: &Disk,
    machine: Arc<dyn StateMachine>,
    founder: &Founder,
) -> Result<Founded, StartError> {
    let engine = empty(runtime, disk, machine)?;
    engine.snapshots.load(snapshot.into()).await.map_err(StartError::from_io)?;
    establish(runtime, disk, engine, founder, &[], Basis::Snapshot).await.map_err(StartError::from_io)
}

/// Initializes an empty disk for the founder of a new cluster, with the rows that `machine` makes of these
/// commands. They are applied at the highest format level, and only here: `machine` need not be the one of the
/// later nodes, which must know the rows. The new revisions begin above `revision`, and the rows have no history.
///
/// # Errors
/// As [`restore`], or the error of a command.
pub async fn import<S: StateMachine>(
    runtime: &Runtime,
    revision: u64,
    commands: impl Iterator<Item = io::Result<Bytes>> + Send,
    disk: &Disk,
    machine: Arc<S>,
    founder: &Founder,
) -> Result<Founded, StartError> {
    let mut importer = Importer::begin(runtime, disk, machine, revision + 1, founder).await?;
    importer.apply(commands).await?;
    importer.finish(&[]).await
}

/// Import whose commands arrive in steps, as [`import`].
pub struct Importer<'a> {
    runtime: &'a Runtime,
    disk: &'a Disk,
    founder: &'a Founder,
    engine: AnyEngine,
}

impl<'a> Importer<'a> {
    /// Begins with an empty state at `revision`, which is at least 1.
    ///
    /// # Errors
    /// Fails if the disk is not empty, or fails.
    pub async fn begin(
        runtime: &'a Runtime,
        disk: &'a Disk,
        machine: Arc<dyn StateMachine>,
        revision: u64,
        founder: &'a Founder,
    ) -> Result<Self, StartError> {
        let engine = empty(runtime, disk, machine)?;
        // The entry that raises the level counts as a revision.
        engine.begin_after(revision.saturating_sub(1)).map_err(StartError::from_io)?;
        let raise = Order::Raise { level: engine.machine.level_max() };
        let mut importer = Self { runtime, disk, founder, engine };
        importer.apply_orders([Ok(raise)].into_iter()).await?;
        Ok(importer)
    }

    /// Applies commands, and then drops the history that they have made.
    ///
    /// # Errors
    /// Fails if the disk fails, or with the error of a command.
    pub async fn apply(
        &mut self,
        commands: impl Iterator<Item = io::Result<Bytes>> + Send,
    ) -> Result<(), StartError> {
        self.apply_orders(commands.map(|command| command.map(|body| Order::Submit { wall_ms: 0, body })))
            .await?;
        self.engine.forget_history().map_err(StartError::from_io)
    }

    /// Marks the disk as the founder's. The founder adds the nodes at the addresses `awaited` once they run.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn finish(mut self, awaited: &[String]) -> Result<Founded, StartError> {
        // The id of a member is made of the index of an entry. These entries change nothing.
        self.apply_orders(awaited.iter().map(|_| Ok(Order::Retain(None)))).await?;
        let Self { runtime, disk, founder, engine } = self;
        establish(runtime, disk, engine, founder, awaited, Basis::Import).await.map_err(StartError::from_io)
    }

    async fn apply_orders(
        &mut self,
        orders: impl Iterator<Item = io::Result<Order>> + Send,
    ) -> Result<(), StartError> {
        let leader = LeaderIdOf::<TypeConfig> { term: 1, node_id: self.founder.id };
        let first = self.engine.applied().index().unwrap_or(0) + 1;
        let entries = (first..).zip(orders).map(move |(index, order)| {
            let content = EntryContent::encode_order(&order?, 0).map_err(io::Error::other)?;
            let payload = EntryPayload::Normal(Proposal(content));
            Ok((EntryOf::<TypeConfig>::new(LogId::new(leader, index), payload), None))
        });
        self.engine.apply(stream::iter(entries)).await.map_err(StartError::from_io)
    }
}

/// Initializes an empty disk for the founder of a new cluster, with all data on `old`, the disk of a member
/// of a lost cluster: its state and every entry of its log, including those not known to be committed. `old`
/// is not changed.
///
/// # Errors
/// As [`restore`], or if `old` is damaged.
pub async fn recover<S: StateMachine>(
    runtime: &Runtime,
    old: &Disk,
    disk: &Disk,
    machine: Arc<S>,
    founder: &Founder,
) -> Result<Founded, StartError> {
    let machine: Arc<dyn StateMachine> = machine;
    let old = Storage::open_existing(runtime, old, Arc::clone(&machine))?;
    let mut engine = empty(runtime, disk, machine)?;
    let copied = async {
        copy_state(&old.engine, &engine, disk).await?;
        apply(&mut engine, &old.log, old.log.bounds().committed_end()).await?;
        let committed = engine.applied().revision;
        apply(&mut engine, &old.log, u64::MAX).await?;
        Ok(Basis::Log { uncommitted_count: engine.applied().revision - committed })
    };
    let basis = copied.await.map_err(StartError::from_io)?;
    establish(runtime, disk, engine, founder, &[], basis).await.map_err(StartError::from_io)
}

/// Copies the state of `old` to the empty `host`, which is on `disk`.
async fn copy_state(old: &AnyEngine, engine: &AnyEngine, disk: &Disk) -> io::Result<()> {
    let file = old.snapshots.cut()?.write(&disk.files).await?;
    engine.snapshots.load(file.clone().into()).await?;
    disk.files.remove(&file.offer().name)
}

/// Data from which a new cluster is made.
#[derive(Clone, Copy)]
enum Basis {
    Snapshot,
    Import,
    /// The whole log of a member, whose last revisions may not be known to be committed.
    Log {
        uncommitted_count: u64,
    },
    /// What was left of a damaged disk.
    Salvage,
}

/// Turns the state in `host` into that of a new cluster, and the disk into that of its founder. Both are
/// durable when this returns.
async fn establish(
    runtime: &Runtime,
    disk: &Disk,
    engine: AnyEngine,
    founder: &Founder,
    awaited: &[String],
    basis: Basis,
) -> io::Result<Founded> {
    let cluster = runtime.random_u128();
    let mut identity = Identity::draw(runtime, founder.id);
    identity.cluster = Some(cluster);
    let member = Member { incarnation: identity.incarnation, address: founder.address.clone() };
    let before = engine.head();
    let contents = engine.contents()?;
    let inherited = match basis {
        Basis::Snapshot | Basis::Import => Some(Inherited { contents, uncommitted_count: 0 }),
        Basis::Log { uncommitted_count } => Some(Inherited { contents, uncommitted_count }),
        Basis::Salvage => None,
    };
    let step = revisions_to_skip(before.revision(), runtime.wall_ms());
    let last = engine.establish_anew(cluster, step, (founder.id, member), awaited)?;
    // The lost members may have given uncommitted revisions to other changes.
    if !matches!(basis, Basis::Snapshot | Basis::Log { uncommitted_count: 0 }) {
        engine.forget_history()?;
    }
    // The sessions are gone by now, so the hash covers only what the new cluster has.
    let after = engine.head();
    let source = Source { cluster: before.cluster, revision: before.revision(), digest: after.rows_hash };
    identity.ancestry = Some(Ancestry {
        source: Some(source),
        token: None,
        revision: after.revision(),
        rows_hash: after.rows_hash,
        predecessor: None,
        inherited,
    });
    identity.transit = Some(Transit::Restored(Restore::default()));

    log::begin_behind(&*disk.store, last, founder.id)?;
    disk.store.sync().await?;
    identity.store(disk).await?;
    let StateSummary { rows, revision, .. } = summary(&engine)?;
    Ok(Founded { cluster, index: last.index, revision, rows })
}

/// Returns the number of revisions that a cluster skips if it is founded at this time from a state at `revision`.
pub fn revisions_to_skip(revision: u64, wall_ms: u64) -> u64 {
    let least = least_revision(wall_ms);
    if least == 0 {
        return REVISION_STEP;
    }
    // A cluster that was restored recently is near `least` already. Whole steps above `least` keep two restores of its
    // backup apart, as their times are.
    let lacking = revision.saturating_add(REVISION_STEP).saturating_sub(least);
    let first = least.saturating_add(lacking.div_ceil(REVISION_STEP).saturating_mul(REVISION_STEP));
    first.saturating_sub(revision).max(REVISION_STEP)
}

/// Returns the least revision of a cluster that is founded at this time. The same backup can be restored
/// twice, and the second cluster must not repeat the revisions and lease ids of the first. If the clock is
/// wrong, revisions still begin above those of the backup.
fn least_revision(wall_ms: u64) -> u64 {
    wall_ms.saturating_sub(LEAST_REVISION_BEGIN_MS).saturating_mul(REVISIONS_PER_MS_MAX)
}

/// Applies the entries of `log` after the state and before `end`.
async fn apply(engine: &mut AnyEngine, log: &LogStore, end: u64) -> io::Result<()> {
    let next = engine.applied().index().map_or(0, |index| index + 1);
    let mut log = log.clone();
    let tail = log.entries_stream(next..end.max(next)).await;
    engine.apply(tail.map(|entry| entry.map(|entry| (entry, None)))).await
}

fn empty(runtime: &Runtime, disk: &Disk, machine: Arc<dyn StateMachine>) -> Result<AnyEngine, StartError> {
    let trees = disk.store.trees().map_err(StartError::from_io)?;
    if !trees.is_empty() || !disk.files.list().map_err(StartError::Disk)?.is_empty() {
        return Err(StartError::Disk(io::Error::new(
            io::ErrorKind::AlreadyExists,
            "it is not empty, and nothing is overwritten",
        )));
    }
    // No client reads this state, so its index need not keep many values.
    let config = EngineConfig { snapshot_undo_bytes_max: 16 << 20, ..EngineConfig::default() };
    Engine::open(disk.clone(), AnyMachine::new(machine), runtime.clone(), config).map_err(StartError::from_io)
}

fn summary(engine: &AnyEngine) -> io::Result<StateSummary> {
    let applied = engine.applied();
    let membership = engine.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let members =
        membership.nodes().map(|(id, member)| (*id, member.address.clone(), voters.contains(id))).collect();
    Ok(StateSummary {
        applied: applied.log_id.map(LogPosition::of),
        revision: applied.revision,
        state_hash: applied.state_hash,
        rows: engine.verify_rows()?,
        sessions: engine.sessions().sessions,
        members,
    })
}

impl fmt::Display for Founded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, index, revision, rows } = self;
        write!(
            f,
            "cluster {cluster:032x} with {rows} rows; log index {index}, revisions go on above {revision}"
        )
    }
}

/// Wall clock at which [`least_revision`] is 0: the beginning of 2025, before the first restore. The numbers
/// stay short, and exact in every JSON parser for 2,800 years.
const LEAST_REVISION_BEGIN_MS: u64 = 1_735_689_600_000;
/// Revisions that a cluster can have per millisecond on average, without those of a later restore reaching
/// them.
const REVISIONS_PER_MS_MAX: u64 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_of_a_restored_cluster_that_is_restored_twice_repeats_no_revision() {
        let restore = |revision, wall_ms| revision + revisions_to_skip(revision, wall_ms);
        let mut wall_ms = 1_800_000_000_000;
        let mut backup = 500;
        for _ in 0..4 {
            let first = restore(backup, wall_ms);
            let second = restore(backup, wall_ms + 60_000);
            assert!(first >= backup + REVISION_STEP);
            assert!(second >= first + 60_000 * REVISIONS_PER_MS_MAX, "{first} and {second}");
            backup = second + 500;
            wall_ms += 120_000;
        }
    }
}
