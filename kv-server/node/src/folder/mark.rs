//! The mark that a node keeps in `member/`, and its record beside the data.
//!
//! etcd keeps all its data in `member/`, so scripts delete or replace that folder. The mark shows what a script has done.
//! Both files have a random id and a count, which grows with each start and each clean stop. The mark is written first, so one
//! with a lower count than the record is an older copy.

use std::io;

use rpc_core::runtime::Runtime;

use super::names::{DATABASE, MARK, MARK_RECORD, MEMBER, WAL};
use super::volume::Volume;

/// State of the mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Marking {
    /// The node has never made one.
    Absent,
    Intact,
    Deleted {
        /// An operator has deleted `member/` before, and the node has kept its data.
        is_routine: bool,
    },
    /// It comes from another data folder, or from an earlier time.
    Foreign,
}

#[derive(Clone, Copy)]
struct Mark {
    id: u128,
    /// 0 in the record until there is a mark.
    count: u64,
    is_routine: bool,
}

pub(super) fn look(volume: &dyn Volume) -> io::Result<Marking> {
    Ok(match (read(volume, MARK_RECORD)?, read(volume, MARK)?) {
        (Some(record), Some(mark)) if mark.id == record.id && mark.count >= record.count => Marking::Intact,
        (_, Some(_)) => Marking::Foreign,
        (Some(Mark { count: 0, .. }), None) => Marking::Intact,
        (Some(Mark { is_routine, .. }), None) => Marking::Deleted { is_routine },
        (None, None) => Marking::Absent,
    })
}

/// Creates the mark, or raises its count. If a script has changed it while the node ran, the next start must see that.
pub(super) fn renew(runtime: &Runtime, volume: &dyn Volume) -> io::Result<()> {
    if !matches!(look(volume)?, Marking::Absent | Marking::Intact) {
        return Ok(());
    }
    let first = || Mark { id: runtime.random_u128(), count: 0, is_routine: false };
    let last = read(volume, MARK_RECORD)?.unwrap_or_else(first);
    if last.count == 0 {
        // After a power cut, a mark without any record would look like that of another folder.
        write(volume, MARK_RECORD, last)?;
    }

    // Installers learn from these two paths that a member has begun.
    volume.create_folder(WAL)?;
    if volume.size(DATABASE).is_none() {
        volume.write(DATABASE, STAND_IN)?;
    }

    let next = Mark { count: last.count.saturating_add(1), ..last };
    write(volume, MARK, next)?;
    write(volume, MARK_RECORD, next)
}

/// Accepts that `member/` is gone, and records that its next deletion is a clean-up too.
pub(super) fn accept_clean_up(runtime: &Runtime, volume: &dyn Volume) -> io::Result<()> {
    volume.remove(MARK)?;
    write(volume, MARK_RECORD, Mark { id: runtime.random_u128(), count: 0, is_routine: true })
}

/// Returns whether a file is our placeholder, and not a database of etcd.
pub(super) fn is_stand_in(volume: &dyn Volume, database: &str) -> bool {
    let has_size = volume.size(database) == Some(STAND_IN.len() as u64);
    has_size && volume.read(database).is_ok_and(|text| text.as_deref() == Some(STAND_IN))
}

fn read(volume: &dyn Volume, file: &str) -> io::Result<Option<Mark>> {
    let Some(text) = volume.read(file)? else { return Ok(None) };
    let is_routine = text.lines().any(|line| line == ROUTINE);
    let parse = || {
        let (id, count) = text.lines().next()?.split_once(' ')?;
        Some(Mark { id: u128::from_str_radix(id, 16).ok()?, count: count.parse().ok()?, is_routine })
    };
    let damaged = || format!("{file} is damaged: delete both {MEMBER}/ and {MARK_RECORD}");
    parse().map(Some).ok_or_else(|| io::Error::other(damaged()))
}

fn write(volume: &dyn Volume, file: &str, Mark { id, count, is_routine }: Mark) -> io::Result<()> {
    let origin = if is_routine { ROUTINE } else { "" };
    volume.write(
        file,
        &format!("{id:032x} {count}\n{origin}\nkv-server keeps its data beside member/, not in it.\n"),
    )
}

const STAND_IN: &str =
    "This is no database of etcd, and a copy of it is no backup. Use `etcdctl snapshot save`.\n";
const ROUTINE: &str = "cleaned-up";
