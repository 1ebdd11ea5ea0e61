//! Looks at a data folder before it is opened, and does what [`folder::decide`] says. Also `kv-server set-aside`.

use std::io;
use std::path::{Path, PathBuf};

use kv_client::shell;
use kv_server::life::folder::{self, MemberFolder, Step};
use raft_node::disk::real::aside::{self, AWAITS_RESTORE, MEMBER, MEMBER_RECORD};
use raft_node::disk::real::files;
use raft_node::life::{Departure, Home};
use raft_node::offline;
use rpc_core::runtime::Runtime;

use crate::exit::Exit;
use crate::{etcd_folder, member_mark, output};

/// Flags of `kv-server set-aside`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SetAsideArgs {
    /// Data folder of a stopped node. Nothing is deleted: the data moves to DIR/set-aside-N
    #[arg(value_name = "DIR")]
    data: PathBuf,
}

/// Sets the data of a stopped node aside.
pub(crate) fn set_aside(SetAsideArgs { data }: &SetAsideArgs) -> Result<(), Exit> {
    if !aside::has_data(data) {
        return Err(Exit::Folder {
            folder: data.clone(),
            error: io::Error::other("there is no node's data"),
        });
    }
    let aside = aside::set_aside(data).map_err(Exit::Disk)?;
    output::print(&format!("the data is now in {}; the node starts empty\n", aside.display()))
}

/// Returns why the next start sets the data aside, if it does. Changes nothing.
///
/// # Errors
/// Fails if no node may start with this folder.
pub(crate) fn check(data: &Path, rebuild: bool) -> Result<Option<String>, Exit> {
    let refused = |error| Exit::Folder { folder: data.to_owned(), error };
    if aside::is_unfinished(data) {
        return Ok(Some("an earlier start has begun to set the data aside".to_owned()));
    }
    let member = if etcd_folder::has_arrived(data) {
        MemberFolder::Etcd
    } else {
        member_mark::look(data).map_err(refused)?
    };
    match folder::decide(member, departure(data), rebuild) {
        Step::Open => Ok(None),
        Step::SetAside(cause) => Ok(Some(cause)),
        Step::Refuse => Err(refused(io::Error::other(refusal(data, member)))),
    }
}

/// Makes a folder ready for a start.
pub(crate) fn prepare(data: &Path, rebuild: bool) -> Result<(), Exit> {
    etcd_folder::refuse(data)?;
    if let Some(cause) = check(data, rebuild)? {
        let aside = aside::set_aside(data).map_err(Exit::Disk)?;
        output::tell(&format!(
            "{cause}. Its data is now in {}; delete it when you do not need it",
            aside.display()
        ));
    }
    Ok(())
}

/// Returns the cluster to which the data that was set aside last has given way.
pub(crate) fn home(data: &Path) -> Option<Home> {
    Some(departure(&aside::newest(data)?)?.home)
}

/// Returns whether `restore` has left this folder empty, for the data of another member.
pub(crate) fn awaits_restore(data: &Path) -> bool {
    data.join(AWAITS_RESTORE).exists()
}

/// Renews the mark in `member/`. A node serves without it too, as it must on a full disk.
pub(crate) fn mark(runtime: &Runtime, data: &Path) {
    if etcd_folder::has_data(&data.join(MEMBER)) {
        return;
    }
    if let Err(error) = member_mark::renew(runtime, data) {
        tracing::warn!(%error, "member/ was not marked, so a change of that folder may go unnoticed");
    }
}

fn departure(data: &Path) -> Option<Departure> {
    offline::departure(&*files(&data.join("files")))
}

fn refusal(data: &Path, member: MemberFolder) -> String {
    let quoted = |path: &Path| shell::quote(&path.display().to_string()).to_string();
    let inner = quoted(&data.join(MEMBER));
    let unused = data.with_extension(MEMBER);
    let move_out = format!("mv {inner} {}", quoted(&unused));
    let keep = format!(
        "To go on with the node's own data instead:\n  {move_out} && rm -f {}",
        quoted(&data.join(MEMBER_RECORD))
    );
    if member == MemberFolder::Etcd {
        return format!(
            "member/ has the data of etcd, which is newer than the node's own, and must be imported. Type this on each \
             member, with its number and the peer addresses of all:\n  \
             {move_out} && kv-server set-aside {0} && kv-server restore {1} --data {0} --id N --members 1=HOST:PORT,..\n\
             {keep}",
            quoted(data),
            quoted(&unused.join("snap/db")),
        );
    }
    format!(
        "member/ comes from another data folder or an earlier time, but a node's data is beside member/, not in it. \
         Put the whole data folder here. {keep}"
    )
}
