//! Steps of the commands for a stopped node: `set-aside`, `restore`, `recover` and `hand-back`.

use raft_node::disk::Disk;
use raft_node::startup::History;

use super::DataDir;
use super::aside::{self, By};
use super::decision::{Refusal, takes_over};
use super::error::DataDirError;
use super::mark::Marking;
use super::names::{self, AWAITS_RESTORE, MOVING, UNFINISHED};
use super::records::{Forcing, Takeover};
use super::state::{DataDirState, EtcdFiles};
use crate::plant;

/// Result of [`DataDir::set_aside`].
#[derive(Clone, Debug)]
pub struct SetAside {
    /// Directory that has the data; `None` if there was only that of etcd.
    pub name: Option<String>,
    /// `member/` has stayed, and the next start takes it over.
    pub keeps_etcd: bool,
}

/// Writes of a node that etcd lacks if it starts in its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WayBack {
    /// None that this node has.
    Unserved,
    /// Those in the data that was set aside.
    SetAside,
    /// Those after this revision, at which the node's cluster began with etcd's data.
    SinceSwap(u64),
    /// Those after the snapshot that was restored into `member/`.
    SinceSnapshot,
    /// Those after this revision at least. The cluster did not begin with these files, so earlier ones cannot be counted.
    AtLeastSince(u64),
}

impl DataDir {
    /// Sets the data aside on the order of an operator, who gives it up by that.
    ///
    /// # Errors
    /// Fails if there is none, a process uses it, or the disk fails.
    pub fn set_aside(&self) -> Result<SetAside, DataDirError> {
        let volume = &*self.volume;
        if matches!(Forcing::read(volume)?, Forcing::Begun(_)) {
            self.repair(&|_| ())?;
        }
        let state = self.state()?;
        if aside::movable(volume, By::Operator)?.is_empty() && !state.is_moving && state.etcd.is_none() {
            return Err(Refusal::NoData.into());
        }

        let _lock = volume.lock()?;
        let keeps_etcd = keeps_etcd(&state);
        if keeps_etcd {
            Takeover::Chosen.write(volume)?;
        } else {
            // Without their record, and before the move has begun, etcd's files would look like new ones.
            aside::begin(volume)?;
            Takeover::Absent.write(volume)?;
        }
        if aside::movable(volume, By::Operator)?.is_empty() && !state.is_moving {
            return Ok(SetAside { name: None, keeps_etcd });
        }
        if !keeps_etcd {
            // The data that it guards is given up.
            self.set_fence(false)?;
        }
        Ok(SetAside { name: Some(aside::set_aside(volume, By::Operator)?), keeps_etcd })
    }

    /// Checks that a restore would overwrite nothing. Changes nothing.
    ///
    /// # Errors
    /// Fails if it would, or the directory cannot be read.
    pub fn check_vacant(&self) -> Result<(), DataDirError> {
        let found = self.volume.list("")?;
        let has = |name: &str| found.iter().any(|it| it == name);
        let is_retry = has(UNFINISHED) && !has(MOVING) && self.state()?.etcd.is_none();
        if is_retry || found.iter().all(|name| names::is_bystander(name)) {
            return Ok(());
        }
        let has_data = has(MOVING) || !aside::movable(&*self.volume, By::Node)?.is_empty();
        let names = found.into_iter().filter(|name| !names::is_bystander(name)).collect();
        Err(Refusal::Occupied { has_data, names }.into())
    }

    /// Returns the first of the directories that have [served after](DataDirState::served_after) `source`, and may have writes that it
    /// lacks. A history is `None` if it cannot be read.
    pub fn newer_than<'a>(
        source: Option<&History>,
        later: impl IntoIterator<Item = (&'a str, Option<History>)>,
    ) -> Option<&'a str> {
        let is_included = |other: Option<&History>| {
            plant::OLD_ASIDE_RECOVERED.is_planted()
                || other.is_some_and(History::is_mere_snapshot)
                || source.zip(other).is_some_and(|(own, other)| own.compare(other).has_all())
        };
        later.into_iter().find(|(_, history)| !is_included(history.as_ref())).map(|(name, _)| name)
    }

    /// Records that a directory without keys is meant for a restore or a recovery. If that fails, the node does not start empty.
    /// Creates the directory if it is missing.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn announce_restore(&self) -> Result<(), DataDirError> {
        // No node starts in a directory that cannot be read, and the restore reports it.
        if self.state().is_ok_and(|state| !state.own.has_keys() && !state.has_only_etcd()) {
            self.await_restore()?;
        }
        Ok(())
    }

    /// Creates a storage for a restore or a recovery. No node opens it before [`DataDir::finish_restore`].
    ///
    /// # Errors
    /// As [`DataDir::check_vacant`], or if the disk fails.
    pub fn begin_restore(&self) -> Result<Disk, DataDirError> {
        self.check_vacant()?;
        let volume = &*self.volume;
        let disk = volume.create()?;
        if matches!(Forcing::read(volume)?, Forcing::Begun(_)) {
            // The next start would take this storage for the work of that start, and undo it.
            Forcing::Absent.write(volume)?;
        }
        Ok(disk)
    }

    /// Completes a restore whose contents are durable.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn finish_restore(&self) -> Result<(), DataDirError> {
        self.set_fence(true)?;
        self.volume.remove(AWAITS_RESTORE)?;
        Ok(self.volume.remove(UNFINISHED)?)
    }

    /// Marks an empty directory, so that its node bootstraps no cluster if the first member starts without its restore.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn await_restore(&self) -> Result<(), DataDirError> {
        Ok(self.volume.write(AWAITS_RESTORE, "")?)
    }

    /// Returns what [`DataDir::hand_back`] gives up. Changes nothing.
    ///
    /// # Errors
    /// Fails if etcd would start empty beside the node's keys, or the directory cannot be read.
    pub fn way_back(&self) -> Result<WayBack, DataDirError> {
        let state = self.state()?;
        let own = state.own.glance();
        let begin = own.map_or(0, |own| own.first_revision);
        // A recovery names the cluster that it continues, and an import names none.
        let is_import = own.and_then(|own| own.source).is_some_and(|source| source.cluster.is_none());
        match state.etcd {
            None if state.own.has_keys() || state.asides.iter().any(|aside| aside.data.has_keys()) => {
                Err(Refusal::NoWayBack.into())
            }
            None if self.volume.size(names::FENCE).is_none() && state.asides.is_empty() && own.is_none() => {
                Err(Refusal::NoData.into())
            }
            Some(_) if !state.own.has_served() && state.has_served_aside_last() => Ok(WayBack::SetAside),
            _ if !state.own.has_served() => Ok(WayBack::Unserved),
            Some(EtcdFiles::Imported) if is_import => Ok(WayBack::SinceSwap(begin)),
            Some(etcd) if etcd.is_restored() => Ok(WayBack::SinceSnapshot),
            _ => Ok(WayBack::AtLeastSince(begin)),
        }
    }

    /// Lets etcd start in the directory. The node's data stays, so until etcd has run, a start of the node undoes this.
    ///
    /// # Errors
    /// As [`DataDir::way_back`], or if the node runs.
    pub fn hand_back(&self) -> Result<(), DataDirError> {
        self.way_back()?;
        let _lock = self.volume.lock()?;
        Ok(self.set_fence(false)?)
    }
}

/// Returns whether `member/` stays for the next start when an operator sets the data aside.
fn keeps_etcd(state: &DataDirState) -> bool {
    match state.etcd {
        None => false,
        // An interrupted command has made the choice, and half a storage is no ground for another one.
        Some(_) if state.is_moving => matches!(state.takeover, Takeover::Chosen),
        Some(_) if state.mark == Marking::Foreign => false,
        // These files belong to the node's data, unless it has given its import up and received nothing.
        Some(EtcdFiles::Imported) => !state.own.has_keys() && !state.has_served_aside_last(),
        Some(etcd) => takes_over(state, etcd) != Ok(false),
    }
}
