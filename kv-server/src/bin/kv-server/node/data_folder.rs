//! The data folder at a path, and the sentences for its refusals. `kv_server_cluster::data_dir` makes all decisions.

use std::io;
use std::path::{Path, PathBuf};

use kv_client::shell;
use kv_server_cluster::data_dir::names::{DATABASE, MARK, MARK_RECORD, MEMBER};
use kv_server_cluster::data_dir::real::Directory;
use kv_server_cluster::data_dir::{DataDir, DataDirError, Orders, Refusal};

use crate::config::RunConfig;
use crate::process::exit::Exit;

pub(crate) fn at(data: &Path) -> DataDir {
    DataDir::new(Directory::at(data))
}

/// Returns the orders in the settings of `kv-server run`.
pub(crate) fn orders(config: &RunConfig) -> Orders {
    Orders { is_joining: config.server.node.joining, rebuild: config.rebuild, ..Orders::default() }
}

/// Refuses a folder that has the data of etcd, and none of a node. Other errors show when the folder is opened.
pub(crate) fn refuse_etcd(data: &Path) -> Result<(), Exit> {
    if at(data).state().is_ok_and(|state| state.has_only_etcd()) {
        return Err(failed(data, Refusal::OnlyEtcd.into()));
    }
    Ok(())
}

/// Converts an error of the folder `data`.
pub(crate) fn failed(data: &Path, error: DataDirError) -> Exit {
    failed_for(data, "--id N --members LIST", error)
}

/// As [`failed`], with commands for this node.
pub(crate) fn start_failed(config: &RunConfig, error: DataDirError) -> Exit {
    let node = &config.server.node;
    let members: Vec<String> = node.members.iter().map(|(id, address)| format!("{id}={address}")).collect();
    failed_for(
        &config.data,
        &format!("--id {} --members {}", node.id, shell::quote(&members.join(","))),
        error,
    )
}

fn failed_for(data: &Path, node_flags: &str, error: DataDirError) -> Exit {
    let folder = data.to_owned();
    match error {
        DataDirError::Refused(refusal) => {
            Exit::Folder { folder, error: io::Error::other(text(data, node_flags, &refusal)) }
        }
        DataDirError::File(error) => Exit::Folder { folder, error },
        DataDirError::Open(error) => Exit::Disk(error),
        DataDirError::Storage(error) => Exit::Start { folder, error },
    }
}

fn text(data: &Path, node_flags: &str, refusal: &Refusal) -> String {
    let folder = quoted(data);
    let set_aside = format!("kv-server set-aside {folder}");
    let outside = outside(data);
    let move_out = format!("mv {} {}", quoted(&data.join(MEMBER)), quoted(&outside));
    let forget_mark = format!("rm -f {}", quoted(&data.join(MARK_RECORD)));
    // This comes before any recipe that makes all members give up their data.
    let keep = format!(
        "To go on with the node's own data, and give up what only member/ has:\n  {move_out} && {forget_mark}"
    );
    match refusal {
        Refusal::OnlyEtcd => ONLY_ETCD.to_owned(),
        Refusal::EtcdBelow(name) => format!(
            "it has the data of etcd in {}. To take that over, give that path to `kv-server etcd` as --data-dir, or use \
             `etcdctl snapshot save` and `kv-server restore`. If it is an old copy, move it out of the data directory",
            quoted(&data.join(name))
        ),
        // A database that cannot be imported must fail before anything has moved.
        Refusal::NeedsImport => format!(
            "a snapshot of etcd was restored into member/, and must be imported. That gives up the node's later writes. Run this, \
             and on each other member the line that it prints:\n  kv-server verify {} --skip-hash-check && {move_out} && \
             {set_aside} && kv-server restore {} --skip-hash-check --data {folder} {node_flags}\n{keep}",
            quoted(&data.join(DATABASE)),
            quoted(&outside.join("snap/db")),
        ),
        Refusal::Rival => format!(
            "member/ has data of etcd that has changed since this node began, so each may have writes that the other lacks. If \
             etcd has served here since this node stopped, it has the newest ones; if member/ is an old copy, this node has. \
             {keep}\nTo take the data of etcd instead, and give up the writes made through this node, run this on every member:\n  \
             {set_aside}"
        ),
        Refusal::UndatedRestore => format!(
            "member/ has a restored snapshot that was imported before, or that an earlier version has ignored, so the node's own data has the newest \
             writes. {keep}\nTo go back to that snapshot instead, and give them up, run this on every member:\n  {set_aside}"
        ),
        Refusal::NewerAside(name) => format!(
            "{name} has served clients, and may have newer writes than the data of etcd in member/. To give them up and take \
             etcd's data:\n  {set_aside}\nTo keep them, move member/ away. Then let this node join the other members, or see \
             `kv-server recover {} --dry-run`",
            quoted(&data.join(name))
        ),
        Refusal::ForeignMark => format!(
            "member/ comes from another data directory or an earlier time, but a node's data is beside member/, not in it. Put the \
             whole data directory here. Files of etcd in it lack all writes since their import; to take them anyway, delete {MARK}. {keep}"
        ),
        Refusal::MarkedAside(name) => format!(
            "member/ stands for the data that is now in {name}, because a node's data is beside member/, not in it. {keep}\nTo go \
             back to {name} instead, stop all members, run the first command on each, and both here:\n  {set_aside} && kv-server \
             recover {} --data {folder} {node_flags}",
            quoted(&data.join(name))
        ),
        Refusal::MemberDeleted => format!(
            "member/ was deleted, but the node's data is beside it, and still has all its writes. To give them up and start \
             empty:\n  {set_aside}\nTo go on with that data:\n  {forget_mark}"
        ),
        Refusal::NoSpace { free, needed } => format!(
            "the data of etcd cannot be taken over, and is unchanged: {} MiB are free, and {} MiB are needed. Make room on \
             every member, and start this one again",
            free / MIB,
            needed.div_ceil(MIB)
        ),
        Refusal::NoData => "there is no node's data".to_owned(),
        Refusal::Occupied { has_data: false, names } => {
            let more = if names.len() > NAMED_MAX { " and more" } else { "" };
            format!("{OCCUPIED}: it has {}{more}", names[..names.len().min(NAMED_MAX)].join(", "))
        }
        Refusal::Occupied { has_data: true, .. } => {
            format!("{OCCUPIED}: stop its node, and run `{set_aside}` first")
        }
        Refusal::OlderSource(newer) => format!(
            "{} has newer writes than the directory that you named, so nothing was recovered. Run this command with that path. To \
             give its writes up instead, first move it out of the data directory",
            quoted(&data.join(newer))
        ),
        Refusal::NoWayBack => NO_WAY_BACK.to_owned(),
    }
}

/// Returns a free path for `member/` beside the data folder. At that of an earlier import, `restore` would read old data.
fn outside(data: &Path) -> PathBuf {
    let mut path = data.with_extension(MEMBER);
    while path.exists() {
        path.as_mut_os_string().push(".new");
    }
    path
}

/// Returns a path for a command, which may be run in another folder.
pub(crate) fn quoted(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    shell::quote(&path.display().to_string()).to_string()
}

const NAMED_MAX: usize = 5;
const MIB: u64 = 1 << 20;
const OCCUPIED: &str = "it is not empty, and nothing is overwritten";
const ONLY_ETCD: &str = "it has the data of etcd. `kv-server etcd` with etcd's own flags takes that over, if --data-dir is the \
                         directory that has member/. Otherwise start etcd, and run `etcdctl snapshot save FILE`, then \
                         `kv-server restore FILE --id N --members LIST --data NEW`. If etcd no longer starts, FILE can be \
                         member/snap/db, with --skip-hash-check";
const NO_WAY_BACK: &str = "member/ has no data of etcd, so etcd would start empty. To keep the data, start this cluster, run \
                           `etcdctl snapshot save`, and restore that file into new directories with `etcdutl snapshot restore`. \
                           If `kv-server set-aside` has moved member/ with the data, you can move it back instead";
