//! Import of `member/` into the data folder around it.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use kv_etcd_file::folder::Folder;
use kv_server::server::StartError;
use kv_server_cluster::data_dir::Import;
use raft_node::disk::Disk;
use raft_node::offline::{Founder, describe_predecessor, describe_restore};
use raft_node::startup::Predecessor;
use rpc_core::runtime::Runtime;

use super::source::{Takeover, refusal};
use crate::commands::offline::from_etcd::{Progress, Snapshot};
use crate::config::RunConfig;
use crate::node::data_folder;
use crate::process::exit::Exit;
use crate::process::{notify, output, runtime};

impl Takeover {
    /// Makes the node's data of etcd's. Data that it had before is set aside.
    pub(crate) fn run(self, config: &RunConfig) -> Result<(), Exit> {
        let Self { data, folder, record, voters } = self;
        let target = data_folder::at(&data);
        let failed = |error| data_folder::failed(&data, error);
        if record.membership.number.is_none() {
            tracing::warn!("this member was a learner of etcd, so it starts empty, and must be added again");
            let import = Import { record, key_count: 0, size: 0 };
            return runtime::run(async |_| {
                target.take_over(import, async |_| Ok(()), &output::tell).await.map_err(failed)
            });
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
            let import = Import { record, key_count: keys, size: snapshot.content_size };
            let write = |disk| fill(&runtime, disk, snapshot, predecessor, config);
            target.take_over(import, write, &output::tell).await.map_err(failed)?;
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
    disk: Disk,
    snapshot: Snapshot,
    predecessor: Option<Predecessor>,
    config: &RunConfig,
) -> Result<(), StartError> {
    let node = &config.server.node;
    let founder = Founder { id: node.id, address: node.address().to_owned() };
    let imported = snapshot.source();
    snapshot.import(runtime, &disk, &founder).await?;
    describe_restore(&disk, node.members.clone(), |source| *source = imported).await?;
    match predecessor {
        Some(predecessor) => describe_predecessor(&disk, predecessor).await,
        None => Ok(()),
    }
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
