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

use crate::config::RunConfig;
use crate::exit::Exit;
use crate::member_mark::DATABASE;
use crate::takeover::record::Record;
use crate::{etcd_folder, member_mark, output, takeover};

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
    let unusable = |error| Exit::Folder { folder: data.clone(), error };
    // The record of a running node must not change.
    aside::check_unused(data).map_err(Exit::Disk)?;
    let is_new =
        matches!(takeover::look(data, &default_wal(data)), Ok(MemberFolder::Etcd | MemberFolder::Rival));
    // Files of etcd that the node has taken over belong to its data. Other ones stay for the next start, and so do those of a
    // node that has given its import up and received nothing.
    let is_all = offline::is_empty(&*files(&data.join("files"))) && etcd_folder::has_data(&data.join(MEMBER));
    let has_etcd = is_new || is_all;
    if has_etcd { Record::begin(data) } else { Record::remove(data) }.map_err(unusable)?;
    let aside = aside::set_aside(data).map_err(Exit::Disk)?;
    let next =
        if has_etcd { "member/ has stayed, and `etcd` takes it over" } else { "the node starts empty" };
    output::print(&format!("the data is now in {}; {next}\n", aside.display()))
}

/// Returns the folder in which etcd has its write-ahead log without `--wal-dir`.
pub(crate) fn default_wal(data: &Path) -> PathBuf {
    data.join(MEMBER).join("wal")
}

/// Returns what the next start does with a folder. Changes nothing.
///
/// # Errors
/// Fails if no node may start with this folder.
pub(crate) fn check(data: &Path, wal: &Path, rebuild: bool) -> Result<Step, Exit> {
    let refused = |error| Exit::Folder { folder: data.to_owned(), error };
    let member = takeover::look(data, wal).map_err(refused)?;
    if aside::is_unfinished(data) && member != MemberFolder::Etcd {
        return Ok(Step::SetAside("an earlier start has begun to set the data aside".to_owned()));
    }
    let problem = match folder::decide(member, departure(data), rebuild) {
        Step::Refuse if member == MemberFolder::Rival => format!(
            "member/ has data of etcd that has changed since this node began, so each may have writes that the other \
             lacks. To take the data of etcd, type this on every member:\n  kv-server set-aside {}\n",
            quoted(data)
        ),
        Step::Refuse => {
            "member/ comes from another data folder or an earlier time, but a node's data is beside member/, \
                         not in it. Put the whole data folder here. "
                .to_owned()
        }
        step => return Ok(step),
    };
    Err(refused(io::Error::other(problem + &keep_advice(data))))
}

/// As [`check`], for `kv-server run`, which takes over no data of etcd.
pub(crate) fn check_own(config: &RunConfig) -> Result<Step, Exit> {
    let data = &config.data;
    etcd_folder::refuse(data)?;
    match check(data, &default_wal(data), config.rebuild)? {
        Step::TakeOver => {
            Err(Exit::Folder { folder: data.clone(), error: io::Error::other(import_advice(config)) })
        }
        step => Ok(step),
    }
}

/// Sets the data aside if `step` says so.
pub(crate) fn prepare(data: &Path, step: &Step) -> Result<(), Exit> {
    if let Step::SetAside(cause) = step {
        let aside = aside::set_aside(data).map_err(Exit::Disk)?;
        output::tell(&format!(
            "{cause}. This node's former data is now in {}; delete it when the node is a member again and you do not need it",
            aside.display()
        ));
    }
    Ok(())
}

/// Returns whether the node has imported a folder of etcd.
pub(crate) fn has_taken_over(data: &Path) -> bool {
    matches!(Record::read(data), Ok(Some(_)))
}

/// Returns whether the files of etcd that the node has taken over are gone, and the node has not served since.
pub(crate) fn is_cleared(data: &Path) -> bool {
    has_taken_over(data) && !etcd_folder::has_data(&data.join(MEMBER))
}

/// Forgets the takeover of a folder that [`is_cleared`].
pub(crate) fn end_takeover(data: &Path) -> io::Result<()> {
    member_mark::forget(data)?;
    Record::remove(data)
}

/// Lets the next start set the data of such a folder aside, as the script that has deleted `member/` meant.
pub(crate) fn order_wipe(data: &Path) -> io::Result<()> {
    aside::order(data)?;
    end_takeover(data)
}

/// Returns the cluster to which the data that was set aside last has given way.
pub(crate) fn home(data: &Path) -> Option<Home> {
    offline::home(&*files(&aside::newest(data)?.join("files")))
}

/// Returns whether `restore` has left this folder empty, for the data of another member.
pub(crate) fn awaits_restore(data: &Path) -> bool {
    data.join(AWAITS_RESTORE).exists()
}

/// Renews the mark in `member/`. A node serves without it too, as it must on a full disk.
pub(crate) fn mark(runtime: &Runtime, data: &Path) {
    if etcd_folder::has_data(&data.join(MEMBER)) || is_cleared(data) {
        return;
    }
    if let Err(error) = member_mark::renew(runtime, data) {
        tracing::warn!(%error, "member/ was not marked, so a change of that folder may go unnoticed");
    }
}

fn departure(data: &Path) -> Option<Departure> {
    offline::departure(&*files(&data.join("files")))
}

fn import_advice(config: &RunConfig) -> String {
    let data = &config.data;
    let node = &config.server.node;
    let members: Vec<String> = node.members.iter().map(|(id, address)| format!("{id}={address}")).collect();
    // A database that cannot be imported must fail before anything has moved.
    let import = format!(
        "Type this, and on each other member the line that it prints:\n  kv-server verify {} && {} && \
         kv-server set-aside {folder} && kv-server restore {} --data {folder} --id {} --members {}",
        quoted(&data.join(MEMBER).join(DATABASE)),
        move_out(data),
        quoted(&outside(data).join(DATABASE)),
        node.id,
        shell::quote(&members.join(",")),
        folder = quoted(data),
    );
    format!(
        "member/ has the data of etcd, which is newer than the node's own, and must be imported. {import}\n{}",
        keep_advice(data)
    )
}

fn keep_advice(data: &Path) -> String {
    let record = quoted(&data.join(MEMBER_RECORD));
    format!("To go on with the node's own data instead:\n  {} && rm -f {record}", move_out(data))
}

fn move_out(data: &Path) -> String {
    format!("mv {} {}", quoted(&data.join(MEMBER)), quoted(&outside(data)))
}

/// Returns a free path for `member/` beside the data folder. At that of an earlier import, `restore` would read old data.
fn outside(data: &Path) -> PathBuf {
    let mut path = data.with_extension(MEMBER);
    while path.exists() {
        path.as_mut_os_string().push(".new");
    }
    path
}

/// Returns a path for a command, which may be typed in another folder.
fn quoted(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    shell::quote(&path.display().to_string()).to_string()
}
