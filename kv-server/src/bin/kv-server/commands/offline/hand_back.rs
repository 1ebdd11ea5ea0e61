//! `kv-server hand-back`: the way back to etcd.

use std::path::PathBuf;

use kv_server_cluster::data_dir::WayBack;
use raft_node::offline::Inspection;

use super::look;
use crate::node::data_folder;
use crate::process::exit::Exit;
use crate::process::{output, owner};

/// Flags of `kv-server hand-back`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct HandBackArgs {
    /// Data directory of a stopped node that has taken over from etcd. The node's data stays in it
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// Only show how many revisions etcd would lack
    #[arg(long)]
    dry_run: bool,
}

/// Lets etcd start in a data folder again, and says what it lacks.
pub(crate) fn hand_back(HandBackArgs { data, dry_run }: &HandBackArgs) -> Result<(), Exit> {
    let folder = data_folder::at(data);
    let failed = |error| data_folder::failed(data, error);
    let way_back = folder.way_back().map_err(failed)?;
    let mut next = "Nothing was changed.";
    if !dry_run {
        owner::act_for(data)?;
        folder.hand_back().map_err(failed)?;
        next = "etcd can now start in this directory. Run this command on every member first.";
    }

    // Damage may be the reason for going back, so it only keeps the revisions from being counted.
    let count_since = |first: u64| match look(data) {
        Ok(inspection) => Ok(revisions_since(first, &inspection)),
        Err(exit) if *dry_run => Err(exit),
        Err(exit) => {
            output::tell(&format!(
                "the revisions were not counted: {}",
                exit.damage().unwrap_or_else(|| exit.to_string())
            ));
            Ok("an unknown number of revisions".to_owned())
        }
    };
    let loss = match way_back {
        WayBack::Unserved => "no revision of this node, whose current data has not served".to_owned(),
        WayBack::SinceSwap(first) => format!("{} since the swap, {UNCOUNTED}", count_since(first)?),
        WayBack::AtLeastSince(first) => format!("at least {}, {UNCOUNTED}", count_since(first)?),
        WayBack::SetAside => "all writes that only the set-aside directories have".to_owned(),
        WayBack::SinceSnapshot => "all writes after the snapshot that was restored into member/".to_owned(),
    };
    output::print(&format!(
        "Going back to etcd gives up {loss}. Other members may have more.\n\
         To keep all writes, start kv-server again, save a snapshot, and restore it with etcdutl.\n{next}\n"
    ))
}

fn revisions_since(first: u64, inspection: &Inspection) -> String {
    let count = inspection.state.revision.saturating_sub(first);
    // After a crash, the last entries may have been answered although this node does not know that they are committed.
    let last = inspection.last_log.map_or(0, |entry| entry.index);
    let unapplied = last.saturating_sub(inspection.state.applied.map_or(0, |entry| entry.index));
    match (count, unapplied) {
        (1, 0) => "1 revision".to_owned(),
        (_, 0) => format!("{count} revisions"),
        _ => format!("{count} revisions and the writes in the last {unapplied} of its log entries"),
    }
}

const UNCOUNTED: &str = "and any changes of users, leases and members";
