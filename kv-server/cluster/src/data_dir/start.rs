//! The steps of a start, in their order: plan, take over, prepare, fence, mark, and record that the node serves.

use std::io;

use raft_node::StartError;
use raft_node::disk::Disk;
use raft_node::offline::Founder;
use rpc_core::runtime::Runtime;

use super::aside::{self, By};
use super::decision::{self, Force, Orders, Refusal, Repair, Standing, Step};
use super::error::DataDirError;
use super::names::{FENCE, MEMBER, UNFINISHED};
use super::records::{EtcdMembership, Forcing, Record, Takeover};
use super::state::{Data, DataDirState, EtcdFiles, has_etcd, is_imported};
use super::{DataDir, mark};
use crate::{offline, plant};

/// Decision about a directory, which is not carried out yet.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Next step. For [`Step::TakeOver`], the caller reads etcd's files, and calls [`DataDir::take_over`].
    pub step: Step,
    orders: Orders,
    state: DataDirState,
}

impl Plan {
    /// Returns the number that the node had at its first start, or `None` if it gets a new storage.
    pub fn stored_id(&self) -> Option<u64> {
        match (&self.step, &self.state.own) {
            (Step::Open | Step::Recover, Data::Node(own)) => Some(own.configured),
            // Any number will do, because the start fails with the reason.
            (Step::Open, Data::Unreadable) => Some(1),
            _ => None,
        }
    }

    /// Returns the node's membership in etcd, until it is a member of the cluster that has taken over.
    pub fn inherited_membership(&self) -> Option<&EtcdMembership> {
        let is_settled =
            self.stored_id().is_some() && self.state.own.glance().is_some_and(|own| own.is_settled);
        self.state.takeover.record().filter(|_| !is_settled).map(|record| &record.membership)
    }
}

/// Data of etcd that was checked, and is about to be imported.
#[derive(Clone, Debug)]
pub struct Import {
    /// Origin of the data.
    pub record: Record,
    /// Number of keys.
    pub key_count: u64,
    /// Size of the keys and values in bytes.
    pub size: u64,
}

impl Import {
    /// Returns the space in bytes that the data takes until all members have the same copy.
    fn peak_size(&self) -> u64 {
        // A member that gives way has its own import, the snapshot that it receives, and the state that it makes of that.
        let copies = if self.record.membership.other_urls.is_empty() { 1 } else { 3 };
        let copy_size = self.size + self.size / 4 + self.key_count * KEY_OVERHEAD;
        copies * copy_size
    }
}

impl DataDir {
    /// Checks that a start would not refuse the directory. Changes nothing.
    ///
    /// # Errors
    /// As [`DataDir::plan`].
    pub fn check(&self, orders: Orders) -> Result<(), DataDirError> {
        let state = self.state()?;
        if decision::repair(&state).is_none() {
            decision::decide(&state, orders)?;
        }
        Ok(())
    }

    /// Clears up after an interrupted step, and decides. `tell` gets a sentence whenever data has moved.
    ///
    /// # Errors
    /// Fails if no node may start with this directory, or the disk fails.
    pub fn plan(&self, mut orders: Orders, tell: &dyn Fn(&str)) -> Result<Plan, DataDirError> {
        if plant::FORCE_FIRES_LATER.is_planted() && matches!(self.state()?.forcing, Forcing::Begun(_)) {
            orders.force = Force::Confirmed;
        }
        let state = self.repair(tell)?;
        Ok(Plan { step: decision::decide(&state, orders)?, orders, state })
    }

    /// Clears up after an interrupted step, and returns the state afterwards.
    ///
    /// # Errors
    /// Fails if that step is still running, or the disk fails.
    pub fn repair(&self, tell: &dyn Fn(&str)) -> Result<DataDirState, DataDirError> {
        let state = self.state()?;
        if decision::repair(&state).is_none() {
            return Ok(state);
        }
        let volume = &*self.volume;
        let _lock = volume.lock()?;
        loop {
            let state = self.state()?;
            match decision::repair(&state) {
                None => return Ok(state),
                Some(Repair::FinishMove) => {
                    tell(&moved("the data has been set aside", &aside::set_aside(volume, By::Node)?))
                }
                Some(Repair::UndoForce(former)) => {
                    aside::discard(volume)?;
                    aside::put_back(volume, &former)?;
                    tell(
                        "a start with --force-new-cluster ended before it served, so this node has its former data again",
                    );
                }
                Some(Repair::ForgetForce) => Forcing::Absent.write(volume)?,
            }
        }
    }

    /// Sets the node's data aside, and lets `fill` write etcd's into a new storage.
    ///
    /// # Errors
    /// Fails if there is too little space, the disk fails, or `fill` does. The next start begins the import again.
    pub async fn take_over<F: Future<Output = Result<(), StartError>>>(
        &self,
        import: Import,
        fill: impl FnOnce(Disk) -> F,
        tell: &(dyn Fn(&str) + Sync),
    ) -> Result<(), DataDirError> {
        let volume = &*self.volume;
        if volume.size(UNFINISHED).is_some() {
            let _lock = volume.lock()?;
            Takeover::Chosen.write(volume)?;
            aside::discard(volume)?;
        }
        self.check_space(import.peak_size())?;

        let lock = volume.lock()?;
        Takeover::Chosen.write(volume)?;
        if !aside::movable(volume, By::Node)?.is_empty() {
            tell(&moved("member/ has other data of etcd", &aside::set_aside(volume, By::Node)?));
        }
        drop(lock);

        let disk = volume.create()?;
        fill(disk.clone()).await?;
        Takeover::Imported(import.record).write(volume)?;
        Ok(volume.remove(UNFINISHED)?)
    }

    /// Takes the planned step, for the node `founder`. Afterwards the storage can be opened.
    ///
    /// # Errors
    /// Fails if another process uses the directory, or the disk fails.
    pub async fn prepare(
        &self,
        runtime: &Runtime,
        Plan { step, orders, mut state }: Plan,
        founder: &Founder,
        tell: &(dyn Fn(&str) + Sync),
    ) -> Result<Standing, DataDirError> {
        let volume = &*self.volume;
        if matches!(state.takeover, Takeover::Chosen) && step != Step::TakeOver {
            // The chosen files are gone, and the choice does not apply to later ones.
            let _lock = volume.lock()?;
            Takeover::Absent.write(volume)?;
        }
        if state.forcing == Forcing::Spent && orders.force == Force::Off {
            let _lock = volume.lock()?;
            Forcing::Absent.write(volume)?;
        } else if state.forcing == Forcing::Spent {
            tell(
                "--force-new-cluster has no effect, because the node has served with it. To use it again, start once without it",
            );
        }

        if let (Step::Open, Some(EtcdFiles::Imported), Some(record)) =
            (&step, state.etcd, state.takeover.record())
            && let Err(error) = self.update_record(record)
        {
            tracing::debug!(?error, "the record of the import stays as it is");
        }

        match &step {
            Step::Open | Step::TakeOver => {}
            Step::SetAside(cause) => {
                let _lock = volume.lock()?;
                tell(&moved(cause, &aside::set_aside(volume, By::Node)?));
            }
            Step::Recover => {
                let former = self.force(runtime, founder).await?;
                tell(&moved(FORCED, &former));
            }
        }
        if step != Step::Open {
            state = self.state()?;
        }
        if matches!(state.etcd, Some(EtcdFiles::Unrecorded { .. })) {
            tracing::warn!("the data directory also has data of etcd in member/, which is not served");
        }
        Ok(decision::standing(&state, orders))
    }

    /// Makes a new cluster of the node's data. Returns the directory with the former data.
    async fn force(&self, runtime: &Runtime, founder: &Founder) -> Result<String, DataDirError> {
        let volume = &*self.volume;
        let lock = volume.lock()?;
        Forcing::Begun(Some(aside::next_name(volume)?)).write(volume)?;
        let former = aside::set_aside(volume, By::Node)?;
        drop(lock);

        let disk = volume.create()?;
        offline::recover(runtime, &volume.open(&former)?, &disk, founder).await?;
        volume.remove(UNFINISHED)?;
        Ok(former)
    }

    fn check_space(&self, size: u64) -> Result<(), DataDirError> {
        let space = self.volume.space()?;
        let needed = space.empty_node + size;
        if space.free < needed {
            // The reserve grows with the disk, and one enlargement should be enough.
            let needed = needed + needed / 8;
            return Err(Refusal::NoSpace { free: space.free, needed }.into());
        }
        Ok(())
    }

    /// Makes etcd refuse the directory, or lets it in.
    pub(crate) fn set_fence(&self, is_on: bool) -> io::Result<()> {
        // A directory of that name is not ours, and keeps etcd out as well.
        if is_on && self.volume.modified(FENCE).is_none() && !plant::ETCD_UNFENCED.is_planted() {
            self.volume.write(FENCE, FENCE_TEXT)?;
        } else if !is_on && self.volume.size(FENCE).is_some() {
            self.volume.remove(FENCE)?;
        }
        Ok(())
    }

    /// Brings the record of an import up to date, so that later starts need not read etcd's files.
    fn update_record(&self, record: &Record) -> Result<(), DataDirError> {
        let volume = &*self.volume;
        let is_outdated = |version: &String| *version != record.version || record.contents.is_none();
        let Some(version) = volume.etcd_version().filter(is_outdated) else { return Ok(()) };
        let _lock = volume.lock()?;
        let contents = record.contents.clone().or_else(|| volume.etcd_contents());
        Ok(Takeover::Imported(Record { version, contents, ..record.clone() }).write(volume)?)
    }

    /// Renews the mark in `member/`, unless a script has changed that. A node serves without it too, as it must on a full disk.
    pub fn mark(&self, runtime: &Runtime) {
        let volume = &*self.volume;
        let renewed =
            Takeover::read(volume).and_then(|takeover| match (has_etcd(volume, MEMBER), takeover.record()) {
                (false, None) => mark::renew(runtime, volume, None),
                (true, Some(record)) if is_imported(volume, record) => {
                    mark::renew(runtime, volume, Some(record))
                }
                _ => Ok(()),
            });
        if let Err(error) = renewed {
            tracing::warn!(%error, "member/ was not marked, so a change of that directory may go unnoticed");
        }
    }

    /// Records that the node serves as a member.
    pub(crate) fn record_service(&self, runtime: &Runtime, standing: &Standing) -> io::Result<()> {
        let volume = &*self.volume;
        if standing.is_forced {
            Forcing::Spent.write(volume)?;
        }
        if standing.is_cleaned_up {
            mark::accept_clean_up(runtime, volume)?;
            Takeover::Absent.write(volume)?;
        }
        Ok(())
    }

    /// Returns whether `member/` has this node's mark. After a clean-up, the node renews it once it serves.
    pub(crate) fn has_intact_mark(&self) -> bool {
        matches!(mark::look(&*self.volume), Ok(mark::Marking::Intact))
    }

    /// Begins to set the data of a running node aside. Its next start completes that.
    pub(crate) fn begin_wipe(&self) -> io::Result<()> {
        aside::begin(&*self.volume)?;
        Takeover::Absent.write(&*self.volume)
    }
}

fn moved(cause: &str, aside: &str) -> String {
    format!(
        "{cause}. This node's former data is now in {aside} in its data directory; delete that when the node serves and you do not \
         need it"
    )
}

const FORCED: &str = "--force-new-cluster: this node is now the only member of a new cluster. Writes that only the others had are lost";
const FENCE_TEXT: &str = "kv-server has data in this folder that etcd cannot read. This file keeps etcd from serving an older or \
                          empty store.\nTo go back to etcd, run `kv-server hand-back` with this folder.\n";
/// Space in bytes that a stored key takes besides its name and value.
const KEY_OVERHEAD: u64 = 256;
