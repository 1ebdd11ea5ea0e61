//! The mark that a node keeps in `member/`, and its record beside the data.
//!
//! etcd keeps all its data in `member/`, so scripts delete or replace that directory. The mark shows what a script has done.
//! Both files have a random id and a count, which grows with each start and each clean stop. The mark is written first, so one
//! with a lower count than the record is an older copy, and one that is further ahead than that step belongs to later data.
//!
//! The record goes aside with the data, so a mark names one state wherever that is. Among etcd's files, it stands for the state
//! that has continued them, and counts only while they have the same contents.

use std::io;

use rpc_core::runtime::Runtime;

use super::names::{DATABASE, MARK, MARK_RECORD, MEMBER, WAL, inside};
use super::records::Record;
use super::seal;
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
    /// It comes from another data directory, or from an earlier time.
    Foreign,
}

#[derive(Clone)]
struct Mark {
    id: u128,
    /// 0 in the record until there is a mark.
    count: u64,
    is_routine: bool,
    /// [`Volume::etcd_contents`] of the files around it.
    etcd: Option<String>,
}

pub(super) fn look(volume: &dyn Volume) -> io::Result<Marking> {
    Ok(match (read(volume, MARK_RECORD)?, read(volume, MARK)?) {
        (Some(record), Some(mark))
            if mark.id == record.id && matches!(mark.count.checked_sub(record.count), Some(0 | 1)) =>
        {
            Marking::Intact
        }
        (_, Some(_)) => Marking::Foreign,
        (Some(Mark { count: 0, .. }), None) => Marking::Intact,
        (Some(Mark { is_routine, .. }), None) => Marking::Deleted { is_routine },
        (None, None) => Marking::Absent,
    })
}

/// As [`look`], if `member/` has files of etcd. Those may belong to another user, and scripts may have overwritten them.
pub(super) fn look_among_etcd(volume: &dyn Volume) -> io::Result<Marking> {
    if volume.size(MARK).is_none() {
        return Ok(Marking::Absent);
    }
    let marking = look(volume)?;
    let marked = read(volume, MARK)?.and_then(|mark| mark.etcd);
    let is_outdated =
        marking == Marking::Foreign && volume.etcd_contents().is_some_and(|it| Some(it) != marked);
    Ok(if is_outdated { Marking::Absent } else { marking })
}

/// Returns whether the mark stands for the data in the set-aside directory `aside`.
pub(super) fn names(volume: &dyn Volume, aside: &str) -> bool {
    let id = |file: &str| Some(read(volume, file).ok()??.id);
    id(MARK).is_some_and(|marked| id(&inside(aside, MARK_RECORD)) == Some(marked))
}

/// Creates the mark, or raises its count. If a script has changed it while the node ran, the next start must see that.
/// `imported` is set if `member/` has the files of that import.
pub(super) fn renew(runtime: &Runtime, volume: &dyn Volume, imported: Option<&Record>) -> io::Result<()> {
    match look(volume)? {
        Marking::Absent | Marking::Intact => {}
        Marking::Deleted { .. } if imported.is_some() => {}
        Marking::Deleted { .. } | Marking::Foreign => return Ok(()),
    }
    let first = || Mark { id: runtime.random_u128(), count: 0, is_routine: false, etcd: None };
    let last = read(volume, MARK_RECORD)?.unwrap_or_else(first);
    if last.count == 0 {
        // After a power cut, a mark without any record would look like that of another directory.
        write(volume, MARK_RECORD, &last)?;
    }

    if imported.is_none() {
        // Installers learn from these two paths that a member has begun.
        volume.create_dir(WAL)?;
        if volume.size(DATABASE).is_none() {
            volume.write(DATABASE, STAND_IN)?;
        }
    }

    let etcd = imported.and_then(|record| record.contents.clone());
    let next = Mark { count: last.count.saturating_add(1), etcd, ..last };
    write(volume, MARK, &next)?;
    write(volume, MARK_RECORD, &next)
}

/// Accepts that `member/` is gone, and records that its next deletion is a clean-up too.
pub(super) fn accept_clean_up(runtime: &Runtime, volume: &dyn Volume) -> io::Result<()> {
    volume.remove(MARK)?;
    write(volume, MARK_RECORD, &Mark { id: runtime.random_u128(), count: 0, is_routine: true, etcd: None })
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
        let etcd = text.lines().find_map(|line| line.strip_prefix(ETCD)).map(str::to_owned);
        let (id, count) = seal::open(&text)?.lines().next()?.split_once(' ')?;
        Some(Mark { id: u128::from_str_radix(id, 16).ok()?, count: count.parse().ok()?, is_routine, etcd })
    };
    let damaged = || format!("{file} is damaged: move {MEMBER}/ away, and delete {MARK_RECORD}");
    parse().map(Some).ok_or_else(|| io::Error::other(damaged()))
}

fn write(volume: &dyn Volume, file: &str, Mark { id, count, is_routine, etcd }: &Mark) -> io::Result<()> {
    let origin = if *is_routine { ROUTINE } else { "" };
    let etcd = etcd.as_ref().map(|contents| format!("{ETCD}{contents}\n")).unwrap_or_default();
    let text =
        format!("{id:032x} {count}\n{origin}\nkv-server keeps its data beside member/, not in it.\n{etcd}");
    volume.write(file, &seal::close(&text))
}

const ETCD: &str = "etcd ";
const STAND_IN: &str =
    "This is no database of etcd, and a copy of it is no backup. Use `etcdctl snapshot save`.\n";
const ROUTINE: &str = "cleaned-up";
