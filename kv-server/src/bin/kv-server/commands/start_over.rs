//! `kv-server start-over`: lets running, empty nodes bootstrap a cluster although an earlier one has existed.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kv_server_cluster::data_dir::{DataDir, DataDirError, Occupant};
use rpc_core::runtime::Runtime;

use crate::node::data_folder;
use crate::process::exit::Exit;
use crate::process::{output, owner, runtime};

/// Flags of `kv-server start-over`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct StartOverArgs {
    /// Data directory of one of the nodes. All members must be running, and empty. The order ends with this command, and
    /// deletes nothing
    #[arg(value_name = "DIR")]
    data: PathBuf,
}

/// Gives the order, and waits for the new cluster.
pub(crate) fn start_over(StartOverArgs { data }: &StartOverArgs) -> Result<(), Exit> {
    owner::act_for(data).map_err(Exit::Disk)?;
    let folder = data_folder::at(data);
    let failed = |error| data_folder::failed(data, error);
    if let Occupant::Member(cluster) = folder.occupant().map_err(failed)? {
        let problem = format!(
            "it has the data of cluster {cluster:032x}, so nothing was changed. To give that up, first stop all members, run \
             `kv-server set-aside DIR` on each, and start them"
        );
        return Err(refusal(data, &problem));
    }

    let outcome = runtime::run(async |runtime| Ok(keep_ordering(&runtime, &folder).await))?;
    folder.take_start_over().map_err(|error| failed(error.into()))?;
    match outcome.map_err(failed)? {
        Outcome::Member(cluster) => {
            output::print(&format!("the node is now a member of cluster {cluster:032x}\n"))
        }
        Outcome::NotTaken => {
            Err(refusal(data, "no node runs in it. Start all members, and run this command again"))
        }
        Outcome::HeldBack => Err(refusal(
            data,
            "its node has bootstrapped no cluster, and its log says why. All members must be running, and empty. Then run \
             this command again",
        )),
    }
}

enum Outcome {
    Member(u128),
    /// No node has taken the order.
    NotTaken,
    /// The node waits for something else.
    HeldBack,
}

/// Renews the order, which a node keeps only for a moment, until the node has a cluster or the time is up.
async fn keep_ordering(runtime: &Runtime, folder: &DataDir) -> Result<Outcome, DataDirError> {
    let started = runtime.now();
    let mut is_ordered = false;
    let mut is_taken = false;
    loop {
        match folder.occupant()? {
            Occupant::Member(cluster) => return Ok(Outcome::Member(cluster)),
            Occupant::Empty if !folder.has_start_over() => {
                is_taken = is_ordered;
                folder.order_start_over()?;
                is_ordered = true;
            }
            // The node may just be starting.
            Occupant::Empty | Occupant::Missing => {}
        }

        let waited = runtime.now() - started;
        if !is_taken && waited >= TAKE_TIME_MAX {
            return Ok(Outcome::NotTaken);
        }
        if waited >= BOOTSTRAP_TIME_MAX {
            return Ok(Outcome::HeldBack);
        }
        runtime.sleep(INTERVAL).await;
    }
}

fn refusal(data: &Path, problem: &str) -> Exit {
    Exit::Folder { folder: data.to_owned(), error: io::Error::other(problem) }
}

/// Times from the start of the command in which a node takes the order, and in which all founders meet.
const TAKE_TIME_MAX: Duration = Duration::from_secs(5);
const BOOTSTRAP_TIME_MAX: Duration = Duration::from_secs(15);
const INTERVAL: Duration = Duration::from_millis(200);
