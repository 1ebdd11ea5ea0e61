//! Files of `--force-new-cluster`. `kv_server::life` decides when the node gives its cluster up.
//!
//! One record says how far the flag has got. It keeps a flag that was left in a unit from splitting the cluster at some
//! later outage, and lets a start complete a recovery that a power cut has interrupted.

use std::path::Path;
use std::{fs, io};

use kv_server::offline;
use raft_node::disk::real::{self, NewFolder, aside, files};
use raft_node::offline::{Founder, is_unserved};

use crate::config::RunConfig;
use crate::exit::Exit;
use crate::{durable, output, runtime};

const RECORD: &str = "FORCE-NEW-CLUSTER";
/// The node has found no quorum, and its data must become that of a new cluster.
const DUE: &str = "due\n";
/// The data now belongs to the new cluster, which has not served yet.
const RECOVERED: &str = "recovered\n";
/// The node has served with the flag.
const DONE: &str = "done\n";

/// Does what is due. Returns whether the node may go on without the other members.
pub(crate) fn prepare(config: &RunConfig, has_flag: bool) -> Result<bool, Exit> {
    let record = config.data.join(RECORD);
    let unusable = |error| Exit::Folder { folder: config.data.clone(), error };
    match fs::read_to_string(&record).unwrap_or_default().as_str() {
        DUE => {
            recover(config)?;
            durable::write(&record, RECOVERED).map_err(unusable)?;
            Ok(true)
        }
        RECOVERED => Ok(true),
        DONE if has_flag => {
            tracing::warn!(
                "--force-new-cluster has no effect, because the node has served with it. To use it again, start once without it"
            );
            Ok(false)
        }
        _ if has_flag => Ok(true),
        _ => {
            durable::remove(&record).map_err(unusable)?;
            Ok(false)
        }
    }
}

/// Returns the folder with the former data of the node, if its recovery was interrupted.
#[cfg(feature = "http")]
pub(crate) fn former_folder(data: &Path) -> Option<std::path::PathBuf> {
    let is_due = fs::read_to_string(data.join(RECORD)).is_ok_and(|text| text == DUE);
    aside::newest(data).filter(|_| is_due && !has_node(data))
}

/// Lets the next start recover.
pub(crate) fn order(data: &Path) -> io::Result<()> {
    durable::write(&data.join(RECORD), DUE)
}

/// Records that the node serves.
pub(crate) fn finish(data: &Path) -> io::Result<()> {
    durable::write(&data.join(RECORD), DONE)
}

fn has_node(data: &Path) -> bool {
    data.join("files/identity").exists() && !NewFolder::is_unfinished(data)
}

fn recover(config: &RunConfig) -> Result<(), Exit> {
    let data = &config.data;
    if has_node(data) {
        if is_unserved(&*files(&data.join("files"))) {
            return Ok(());
        }
        aside::set_aside(data).map_err(Exit::Disk)?;
    }
    let Some(former) = aside::newest(data) else { return Ok(()) };
    let node = &config.server.node;
    let founder = Founder { id: node.id, address: node.address().to_owned() };
    runtime::run(async |runtime| {
        let old = real::open_existing(&former).map_err(Exit::Disk)?;
        let made = NewFolder::make_among_others(data).map_err(Exit::Disk)?;
        let recovered = offline::recover(&runtime, &old, made.disk(), &founder).await;
        recovered.map_err(|error| Exit::Start { folder: former.clone(), error })?;
        made.finish().map_err(Exit::Disk)
    })?;
    output::tell(&format!(
        "--force-new-cluster: this node is now the only member of a new cluster. Writes that only the others had are lost. \
         Its former data is in {}; delete it when you do not need it",
        former.display()
    ));
    Ok(())
}
