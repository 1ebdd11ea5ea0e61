//! The mark that a node keeps in `member/`, and its record beside the data.
//!
//! Both have a random id and a count, which grows with each start and each clean stop. The mark is written first, so one
//! with a lower count than the record is an older copy.

use std::fs;
use std::io;
use std::path::Path;

use kv_server::life::folder::MemberFolder;
use raft_node::disk::real::aside::{MEMBER, MEMBER_RECORD};
use rpc_core::runtime::Runtime;

use crate::durable;

#[derive(Clone, Copy)]
struct Mark {
    id: u128,
    count: u64,
}

/// Returns what has happened to the mark in a data folder.
pub(crate) fn look(folder: &Path) -> io::Result<MemberFolder> {
    let mark = read(&folder.join(MEMBER).join(FILE))?;
    Ok(match (read(&folder.join(MEMBER_RECORD))?, mark) {
        (Some(record), Some(mark)) if mark.id == record.id && mark.count >= record.count => {
            MemberFolder::Unchanged
        }
        (_, Some(_)) => MemberFolder::OtherMark,
        (Some(record), None) if record.count > 0 => MemberFolder::Deleted,
        (_, None) => MemberFolder::Unchanged,
    })
}

/// Creates the mark, or raises its count. If a script has changed it while the node ran, the next start must see that.
pub(crate) fn renew(runtime: &Runtime, folder: &Path) -> io::Result<()> {
    if look(folder)? != MemberFolder::Unchanged {
        return Ok(());
    }
    let record = folder.join(MEMBER_RECORD);
    let last = read(&record)?.unwrap_or_else(|| Mark { id: runtime.random_u128(), count: 0 });
    if last.count == 0 {
        // After a power cut, a mark without any record would look like that of another folder.
        fs::create_dir_all(folder.join(MEMBER))?;
        write(&record, last)?;
    }

    let next = Mark { count: last.count.saturating_add(1), ..last };
    write(&folder.join(MEMBER).join(FILE), next)?;
    write(&record, next)?;
    add_stand_ins(&folder.join(MEMBER))
}

/// Removes the mark and its record, so that the next one is the first.
pub(crate) fn forget(folder: &Path) -> io::Result<()> {
    durable::remove(&folder.join(MEMBER_RECORD))?;
    durable::remove(&folder.join(MEMBER).join(FILE))
}

/// Returns whether a node has put a mark into this data folder.
pub(crate) fn is_recorded(folder: &Path) -> bool {
    folder.join(MEMBER_RECORD).exists()
}

fn read(file: &Path) -> io::Result<Option<Mark>> {
    let text = match fs::read_to_string(file) {
        Ok(text) => text,
        // There may be no data folder yet. A path that cannot become one is reported when it is opened.
        Err(_) if !file.parent().is_some_and(Path::is_dir) => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let parse = || {
        let (id, count) = text.lines().next()?.split_once(' ')?;
        Some(Mark { id: u128::from_str_radix(id, 16).ok()?, count: count.parse().ok()? })
    };
    let damaged = || format!("{} is damaged: delete both {MEMBER}/ and {MEMBER_RECORD}", file.display());
    parse().map(Some).ok_or_else(|| io::Error::other(damaged()))
}

fn write(file: &Path, Mark { id, count }: Mark) -> io::Result<()> {
    durable::write(file, &format!("{id:032x} {count}\n{EXPLANATION}\n"))
}

/// Creates the paths by which installers learn that a member has begun. etcd itself refuses to start on them.
fn add_stand_ins(member: &Path) -> io::Result<()> {
    fs::create_dir_all(member.join("wal"))?;
    fs::create_dir_all(member.join("snap"))?;
    let database = member.join(DATABASE);
    if database.exists() { Ok(()) } else { durable::write(&database, STAND_IN) }
}

/// Returns whether a file is our placeholder, and not a database of etcd.
pub(crate) fn is_stand_in(database: &Path) -> bool {
    let has_size = database.metadata().is_ok_and(|file| file.len() == STAND_IN.len() as u64);
    has_size && fs::read(database).is_ok_and(|text| text == STAND_IN.as_bytes())
}

/// Path of etcd's database in `member/`.
pub(crate) const DATABASE: &str = "snap/db";
const STAND_IN: &str =
    "This is no database of etcd, and a copy of it is no backup. Use `etcdctl snapshot save`.\n";
/// Name of the mark. It is also a warning to people who look into `member/`.
const FILE: &str = "DATA-IS-IN-THE-PARENT-FOLDER";
const EXPLANATION: &str =
    "kv-server keeps no data in member/. If member/ is deleted, the next start sets the node's data aside.";
