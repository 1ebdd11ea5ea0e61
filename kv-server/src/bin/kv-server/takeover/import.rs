//! Import of `member/` into the data folder around it.

use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use kv_etcd_file::folder::Folder;
use raft_node::disk::real::NewFolder;
use raft_node::disk::real::aside;
use raft_node::life::Predecessor;
use raft_node::offline::{Founder, describe_predecessor, describe_restore};
use rpc_core::runtime::Runtime;

use super::record::Record;
use super::source::{Takeover, refusal};
use crate::config::RunConfig;
use crate::exit::Exit;
use crate::offline::from_etcd::{Progress, Snapshot};
use crate::{notify, output, runtime};

impl Takeover {
    /// Makes the node's data of etcd's. Data that it had before is set aside.
    pub(crate) fn run(self, config: &RunConfig) -> Result<(), Exit> {
        let Self { data, folder, record, voters } = self;
        let unusable = |error| Exit::Folder { folder: data.clone(), error };
        if record.place.number.is_none() {
            tracing::warn!("this member was a learner of etcd, so it starts empty, and must be added again");
            make_room(&data)?;
            NewFolder::make_among_others(&data).and_then(NewFolder::finish).map_err(Exit::Disk)?;
            return record.write(&data).map_err(unusable);
        }
        let Folder { cluster, member, term, index, .. } = folder;
        let predecessor = (!record.is_restored).then_some(Predecessor {
            cluster,
            member,
            term,
            index,
            voters,
            removed: Some(folder.removed()),
        });
        let lacking = folder.lacking_count();
        tracing::info!(term, index, entries_only_in_its_log = lacking, "taking over the data of etcd");

        runtime::run(async |runtime| {
            let progress = Progress::default();
            let _reporter = report(&runtime, progress.clone());
            // Nothing is written before all of it is known to be sound.
            let snapshot = folder.into_state().and_then(|state| Snapshot::of_folder(state, progress));
            let snapshot = snapshot.map_err(|error| refusal(&data, &error))?;
            for note in &snapshot.notes {
                tracing::warn!("{note}");
            }
            let (keys, revision) = (snapshot.key_count, snapshot.revision);
            make_room(&data)?;
            let made = NewFolder::make_among_others(&data).map_err(Exit::Disk)?;
            fill(&runtime, &made, snapshot, predecessor, config).await?;
            record.write(&data).map_err(unusable)?;
            made.finish().map_err(Exit::Disk)?;
            tracing::info!(
                keys,
                revision,
                "imported the data of etcd; its files in member/ stay as the way back"
            );
            Ok(())
        })
    }
}

async fn fill(
    runtime: &Runtime,
    made: &NewFolder,
    snapshot: Snapshot,
    predecessor: Option<Predecessor>,
    config: &RunConfig,
) -> Result<(), Exit> {
    let failed = |error| Exit::Start { folder: config.data.clone(), error };
    let node = &config.server.node;
    let founder = Founder { id: node.id, address: node.address().to_owned() };
    let imported = snapshot.source();
    snapshot.import(runtime, made.disk(), &founder).await.map_err(failed)?;
    describe_restore(made.disk(), node.members.clone(), |source| *source = imported).await.map_err(failed)?;
    match predecessor {
        Some(predecessor) => describe_predecessor(made.disk(), predecessor).await.map_err(failed),
        None => Ok(()),
    }
}

fn make_room(data: &Path) -> Result<(), Exit> {
    Record::begin(data).map_err(|error| Exit::Folder { folder: data.to_owned(), error })?;
    if aside::has_data(data) && !NewFolder::is_unfinished(data) {
        let aside = aside::set_aside(data).map_err(Exit::Disk)?;
        output::tell(&format!(
            "member/ has other data of etcd. This node's former data is now in {}; delete it when you do not need it",
            aside.display()
        ));
    }
    Ok(())
}

/// Logs the progress until the result is dropped.
fn report(runtime: &Runtime, progress: Progress) -> mpsc::Sender<()> {
    let (running, ended) = mpsc::channel();
    runtime.spawn_thread("takeover", async move {
        while ended.recv_timeout(REPORT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            tracing::info!("taking over the data of etcd: {progress}");
            notify::still_starting();
        }
    });
    running
}

const REPORT_INTERVAL: Duration = Duration::from_secs(3);
