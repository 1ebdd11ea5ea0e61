//! Takeover of a data folder of etcd, in place (docs/guides/from-etcd.md).
//!
//! Each member imports its own `member/` as a restore, and leaves those files as they are. The decision about a node's
//! life then lets one of them serve, and the others join it.

#[cfg(feature = "http")]
mod import;
pub(crate) mod record;
#[cfg(feature = "http")]
pub(crate) mod source;

use std::io;
use std::path::Path;

use kv_server::life::folder::MemberFolder;
use raft_node::disk::real::aside::{self, MEMBER};
use raft_node::disk::real::{NewFolder, files};
use raft_node::offline;

use self::record::Record;
use crate::{etcd_folder, member_mark};

/// Returns what `member/` in a data folder means. etcd has its write-ahead log in the folder `wal`.
pub(crate) fn look(data: &Path, wal: &Path) -> io::Result<MemberFolder> {
    let record = Record::read(data)?;
    if !etcd_folder::has_data(&data.join(MEMBER)) {
        return if record.is_some() { Ok(MemberFolder::Cleared) } else { member_mark::look(data) };
    }
    let has_set_aside = aside::newest(data).is_some() || aside::is_unfinished(data);
    let has_begun = has_node(data) || record.is_some() && has_set_aside;
    if !has_begun || Record::is_pending(data) || NewFolder::is_unfinished(data) {
        return Ok(MemberFolder::Etcd);
    }

    let is_new = record.as_ref().map_or_else(|| etcd_folder::has_arrived(data), |it| it.is_outdated(data));
    if !is_new {
        return Ok(MemberFolder::Unchanged);
    }
    let is_replaced = record.is_none() && member_mark::look(data)? == MemberFolder::Deleted;
    let has_never_served = record.is_some() && offline::is_unserved(&*files(&data.join("files")));
    let is_meant = is_replaced || has_never_served || kv_etcd_file::folder::is_restored(wal);
    Ok(if is_meant { MemberFolder::Etcd } else { MemberFolder::Rival })
}

fn has_node(data: &Path) -> bool {
    data.join("sled").exists() || data.join("files").exists()
}
