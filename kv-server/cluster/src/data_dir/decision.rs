//! The decision about a data directory. It has no I/O.

use raft_node::startup::Home;

use super::mark::Marking;
use super::names::MEMBER;
use super::records::{Forcing, Takeover};
use super::state::{Aside, Data, DataDirState, EtcdFiles};
use crate::plant;

/// Orders of the operator for this start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Orders {
    /// The node runs as `etcd`, so it takes over etcd's files.
    pub is_etcd: bool,
    /// An empty node joins a cluster, and never bootstraps one.
    pub is_joining: bool,
    /// Data that the cluster has refused is given up.
    pub rebuild: bool,
    /// `--force-new-cluster`.
    pub force: Force,
}

/// Progress of `--force-new-cluster` within one start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Force {
    /// The flag is not set.
    #[default]
    Off,
    /// The flag is set, and the node has yet to look for the other members.
    Asked,
    /// The node has just found that they are no quorum.
    Confirmed,
}

/// Step before the storage is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Open it as it is.
    Open,
    /// Set its data aside for this cause, and start empty.
    SetAside(String),
    /// Set its data aside if it has any, and import etcd's.
    TakeOver,
    /// Set its data aside, and make a new cluster of it.
    Recover,
}

/// Step that clears up after an interrupted one. The decision comes afterwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    FinishMove,
    /// Drop what a forced start has made, and put the data in this directory back.
    UndoForce(String),
    /// Remove the record of a forced start that has nothing to undo.
    ForgetForce,
}

/// Reason why an operator has to act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The directory has only data of etcd, which this command does not read, or which is not in its `member/`.
    OnlyEtcd,
    /// The directory has no data, and this subdirectory has that of etcd.
    EtcdBelow(String),
    /// `member/` has a restore, but the node does not run as `etcd`.
    NeedsImport,
    /// The node and `member/` may each have writes that the other lacks.
    Rival,
    /// `member/` has a restore that may be older than the node's last start.
    UndatedRestore,
    /// This set-aside directory may have writes that `member/` lacks.
    NewerAside(String),
    /// `member/` has the mark of another data directory, or of an earlier time.
    ForeignMark,
    /// `member/` stands for the data in this set-aside directory.
    MarkedAside(String),
    /// `member/` was deleted, and an empty node would bootstrap an empty cluster.
    MemberDeleted,
    /// The disk is too full for the step.
    NoSpace {
        /// Free space in bytes.
        free: u64,
        /// Required space in bytes.
        needed: u64,
    },
    /// There is nothing to set aside.
    NoData,
    /// A restore would overwrite something.
    Occupied {
        /// Setting the data aside makes room.
        has_data: bool,
        /// Names that are in the way.
        names: Vec<String>,
    },
    /// A recovery would replace the newer data in this set-aside directory.
    OlderSource(String),
    /// etcd has no files here, so it would start empty.
    NoWayBack,
}

/// Facts about a prepared directory that count while the node runs.
#[derive(Clone, Debug, Default)]
pub struct Standing {
    /// Cluster to which the data that was set aside last has given way.
    pub(crate) home: Option<Home>,
    pub(crate) awaits_restore: bool,
    /// See [`raft_node::startup::StartupSettings::has_set_aside`].
    pub(crate) has_set_aside: bool,
    pub(crate) has_taken_over: bool,
    /// A script may have meant to delete the data, so it is set aside if the cluster has removed the node.
    pub(crate) is_cleaned_up: bool,
    /// `member/` was deleted and the node is told to join, as by a script that adds a member again. Such a node also gives up
    /// data that is damaged, or that a restore has replaced.
    pub(crate) is_readded: bool,
    pub(crate) has_served: bool,
    /// The node is empty, and this directory has keys that nobody has given up. So it must not bootstrap a cluster.
    pub(crate) keys_in: Option<String>,
    /// The node is empty, and has set damaged data aside by itself. It must not bootstrap a cluster either.
    pub(crate) is_rebuilding: bool,
    /// The node may go on without members that are gone.
    pub(crate) is_forced: bool,
}

/// Returns what an interrupted start or command has left to do.
pub(super) fn repair(state: &DataDirState) -> Option<Repair> {
    if state.is_moving {
        return Some(Repair::FinishMove);
    }
    let Forcing::Begun(named) = &state.forcing else { return None };

    // The other members may have gone on since, so even a start with the flag has to ask them again.
    let former = state.asides.iter().rfind(|aside| named.as_ref().is_none_or(|name| *name == aside.name));
    let is_undoable = match &state.own {
        Data::Missing | Data::Unfinished => true,
        Data::Node(own) => own.is_unserved,
        Data::Nameless | Data::Unreadable => false,
    };
    match former {
        Some(former) if is_undoable && former.data.has_served() => {
            Some(Repair::UndoForce(former.name.clone()))
        }
        _ => Some(Repair::ForgetForce),
    }
}

/// Decides what happens to a directory that needs no [`repair`].
pub(super) fn decide(state: &DataDirState, orders: Orders) -> Result<Step, Refusal> {
    if state.mark == Marking::Foreign {
        let marked = state.asides.iter().rfind(|aside| aside.is_marked && aside.data.has_keys());
        return Err(marked.map_or(Refusal::ForeignMark, |aside| Refusal::MarkedAside(aside.name.clone())));
    }
    match (state.etcd, state.misplaced_etcd.as_deref()) {
        (Some(etcd), _) if takes_over(state, etcd)? => {
            return match (orders.is_etcd, &state.own) {
                (true, _) => Ok(Step::TakeOver),
                (false, Data::Missing | Data::Unfinished) => Err(Refusal::OnlyEtcd),
                (false, _) => Err(Refusal::NeedsImport),
            };
        }
        (None, Some("")) => return Err(Refusal::OnlyEtcd),
        (None, Some(name)) => return Err(Refusal::EtcdBelow(name.to_owned())),
        _ => {}
    }

    // An unfinished restore keeps the node from starting empty, whatever has happened to `member/`.
    let is_unfinished = matches!(state.own, Data::Unfinished);
    if matches!(state.mark, Marking::Deleted { .. }) && !is_cleaned_up(state, orders) && !is_unfinished {
        if orders.is_joining || !state.own.has_keys() || plant::CLEAN_UP_WIPES.is_planted() {
            return Ok(Step::SetAside("member/ was deleted, so this node starts empty".to_owned()));
        }
        return Err(Refusal::MemberDeleted);
    }

    Ok(match state.own.glance().and_then(|own| own.departure.as_ref()) {
        Some(departure) if orders.rebuild || !departure.has_writes => Step::SetAside(departure.cause.clone()),
        None if orders.force == Force::Confirmed && state.own.has_served() => Step::Recover,
        _ => Step::Open,
    })
}

/// Returns whether `member/` was deleted, and the cluster has to tell why. Scripts do that to free the space of etcd's files,
/// perhaps every day, but also to empty a member before they add it again.
fn is_cleaned_up(state: &DataDirState, orders: Orders) -> bool {
    match state.mark {
        Marking::Deleted { .. } if plant::CLEAN_UP_WIPES.is_planted() => false,
        Marking::Deleted { is_routine } => {
            let own = state.own.glance();
            let may_be_member =
                orders.is_joining && own.is_some_and(|own| own.departure.is_none()) && state.own.has_served();
            may_be_member || is_routine || own.is_some_and(|own| own.continues_etcd)
        }
        _ => state.etcd.is_none() && state.takeover.record().is_some(),
    }
}

/// Returns whether etcd's files take the place of the node's own data.
pub(super) fn takes_over(state: &DataDirState, etcd: EtcdFiles) -> Result<bool, Refusal> {
    if etcd == EtcdFiles::Imported && !matches!(state.own, Data::Unfinished) {
        return Ok(false);
    }

    if !state.etcd_history().compare(&state.own.history()).has_all() {
        return match etcd {
            // A restore since the last start is an order for this one.
            EtcdFiles::Arrived { is_restored: true } => Ok(true),
            // Releases before level 8 served beside such files.
            EtcdFiles::Unrecorded { looks_newer: false, .. } => Ok(false),
            EtcdFiles::Unrecorded { is_restored: true, .. } if plant::OLD_RESTORE_TAKEN.is_planted() => {
                Ok(true)
            }
            EtcdFiles::Unrecorded { is_restored: true, .. } => Err(Refusal::UndatedRestore),
            _ => Err(Refusal::Rival),
        };
    }

    // An import that was interrupted at its very end has its record already.
    let is_chosen =
        etcd.is_restored() || etcd == EtcdFiles::Imported || matches!(state.takeover, Takeover::Chosen);
    match state.served_aside() {
        Some(aside) if !is_chosen => Err(Refusal::NewerAside(aside.name.clone())),
        _ => Ok(true),
    }
}

/// Returns the standing of a directory after its step.
pub(super) fn standing(state: &DataDirState, orders: Orders) -> Standing {
    // An operator who sets data aside gives up the earlier directories with it.
    let mut unasked = state.asides.iter().rev().take_while(|aside| aside.is_unasked);
    let aside = unasked.find(|aside| aside.data.has_keys()).map(|aside| aside.name.as_str());
    let keys_in = if state.etcd.is_some() && !state.has_served_aside_last() { Some(MEMBER) } else { aside };
    let is_empty = !state.own.has_keys() && !plant::CLEAN_UP_WIPES.is_planted();
    let last = state.asides.last();
    let rebuild = last.and_then(|aside| aside.rebuild.as_ref());
    // Damage is no order, and a node without its volume may have set a blank cluster of its own aside.
    let is_given_up = |aside: &Aside| !aside.is_unasked || aside.data.has_keys() && aside.rebuild.is_none();
    Standing {
        home: rebuild.map(|it| it.home.clone()).or_else(|| last?.data.glance()?.home.clone()),
        is_rebuilding: is_empty && rebuild.is_some(),
        awaits_restore: state.awaits_restore,
        has_set_aside: state.asides.iter().any(is_given_up),
        has_taken_over: state.takeover.record().is_some(),
        is_cleaned_up: is_cleaned_up(state, orders),
        is_readded: orders.is_joining && is_cleaned_up(state, orders),
        has_served: state.own.has_served(),
        keys_in: keys_in.filter(|_| is_empty).map(str::to_owned),
        is_forced: orders.force != Force::Off && state.forcing != Forcing::Spent,
    }
}
