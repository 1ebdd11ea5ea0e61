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

/// Returns why the next start sets the data aside, if it does. Changes nothing. `config` is `None` while the settings
/// are being read.
///
/// # Errors
/// Fails if no node may start with this folder.
pub(crate) fn check(data: &Path, config: Option<&RunConfig>) -> Result<Option<String>, Exit> {
    let refused = |error| Exit::Folder { folder: data.to_owned(), error };
    if aside::is_unfinished(data) {
        return Ok(Some("an earlier start has begun to set the data aside".to_owned()));
    }
    let member = if etcd_folder::has_arrived(data) {
        MemberFolder::Etcd
    } else {
        member_mark::look(data).map_err(refused)?
    };
    match folder::decide(member, departure(data), config.is_some_and(|config| config.rebuild)) {
        Step::Open => Ok(None),
        Step::SetAside(cause) => Ok(Some(cause)),
        // The command for the import needs the settings, so this refusal comes with the next check.
        Step::Refuse if member == MemberFolder::Etcd => {
            config.map_or(Ok(None), |config| Err(refused(io::Error::other(import_advice(config)))))
        }
        Step::Refuse => Err(refused(io::Error::other(format!(
            "member/ comes from another data folder or an earlier time, but a node's data is beside member/, not in \
             it. Put the whole data folder here. {}",
            keep_advice(data)
        )))),
    }
}

/// Makes a folder ready for a start.
pub(crate) fn prepare(config: &RunConfig) -> Result<(), Exit> {
    let data = &config.data;
    etcd_folder::refuse(data)?;
    if let Some(cause) = check(data, Some(config))? {
        let aside = aside::set_aside(data).map_err(Exit::Disk)?;
        output::tell(&format!(
            "{cause}. This node's former data is now in {}; delete it when you do not need it",
            aside.display()
        ));
    }
    Ok(())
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

fn import_advice(config: &RunConfig) -> String {
    let data = &config.data;
    let node = &config.server.node;
    let members: Vec<String> = node.members.iter().map(|(id, address)| format!("{id}={address}")).collect();
    let import = if config.is_address_guessed {
        "Start the node with its --initial-* flags to see the command.".to_owned()
    } else {
        // A database that cannot be imported must fail before anything has moved.
        format!(
            "Type this, and on each other member the line that it prints:\n  kv-server verify {} && {} && \
             kv-server set-aside {folder} && kv-server restore {} --data {folder} --id {} --members {}",
            quoted(&data.join(MEMBER).join("snap/db")),
            move_out(data),
            quoted(&outside(data).join("snap/db")),
            node.id,
            shell::quote(&members.join(",")),
            folder = quoted(data),
        )
    };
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
