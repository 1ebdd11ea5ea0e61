//! `kv-server set-aside`, and what `recover` says about a folder that it has made.

use std::path::{Path, PathBuf};

use kv_server::offline;
use kv_server_cluster::data_dir::{DataDir, Refusal, SetAside};
use raft_node::startup::History;

use super::read_only;
use crate::node::data_folder;
use crate::process::exit::Exit;
use crate::process::{output, owner};

/// Flags of `kv-server set-aside`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SetAsideArgs {
    /// Data directory of a stopped node. Nothing is deleted: the data moves to DIR/set-aside-N
    #[arg(value_name = "DIR")]
    data: PathBuf,
}

/// Sets the data of a stopped node aside.
pub(crate) fn set_aside(SetAsideArgs { data }: &SetAsideArgs) -> Result<(), Exit> {
    owner::act_for(data)?;
    let SetAside { name, keeps_etcd } =
        data_folder::at(data).set_aside().map_err(|error| data_folder::failed(data, error))?;
    let moved = match name {
        Some(name) => format!("the data is now in {}", data.join(name).display()),
        None => "the node has no data of its own".to_owned(),
    };
    let next =
        if keeps_etcd { "member/ has stayed, and `etcd` takes it over" } else { "the node starts empty" };
    output::print(&format!("{moved}; {next}\n"))
}

/// Checks a folder that is recovered into `target` against the others beside it. Newer data is an error if it would be replaced,
/// and otherwise a warning.
pub(super) fn check_source(source: &Path, target: Option<&Path>) -> Result<(), Exit> {
    // A path that does not exist is reported when it is opened.
    let Ok(source) = source.canonicalize() else { return Ok(()) };
    let (Some(around), Some(name)) = (source.parent(), source.file_name()) else { return Ok(()) };
    let name = name.to_string_lossy();
    let folder = data_folder::at(around);

    let failed = |error| data_folder::failed(around, error);
    let is_in_place = target.is_some_and(|target| target.canonicalize().is_ok_and(|target| target == around));
    if is_in_place {
        folder.check_vacant().map_err(failed)?;
    }
    let state = match folder.state() {
        Err(_) if !is_in_place => return Ok(()),
        state => state.map_err(failed)?,
    };
    let later = state.served_after(&name);
    if later.is_empty() {
        return Ok(());
    }

    let later = later.into_iter().map(|name| (name, history(&around.join(name))));
    match DataDir::newer_than(history(&source).as_ref(), later) {
        Some(newer) if is_in_place => return Err(failed(Refusal::OlderSource(newer.to_owned()).into())),
        Some(newer) => output::tell(&format!(
            "warning: {} has served after {name}, and may have newer writes",
            around.join(newer).display()
        )),
        None => {}
    }
    Ok(())
}

fn history(folder: &Path) -> Option<History> {
    read_only::with_copy(folder, async |runtime, copy| Ok(offline::history(runtime, copy).await.ok())).ok()?
}
