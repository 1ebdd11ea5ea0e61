//! The mark that a node keeps in `member/`, and its record beside the data.
//!
//! Both have a random id and a count, which grows with each start and each clean stop. The mark is written first, so one
//! with a lower count than the record is an older copy.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use kv_server::life::folder::MemberFolder;
use raft_node::disk::real::aside::{MEMBER, MEMBER_RECORD};
use rpc_core::runtime::Runtime;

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
    write(&record, next)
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
    let temporary = file.with_extension("new");
    let mut written = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    written.write_all(format!("{id:032x} {count}\n{EXPLANATION}\n").as_bytes())?;
    written.sync_all()?;
    fs::rename(temporary, file)?;
    file.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

/// Name of the mark. It is also a warning to people who look into `member/`.
const FILE: &str = "DATA-IS-IN-THE-PARENT-FOLDER";
const EXPLANATION: &str =
    "kv-server keeps no data in member/. If member/ is deleted, the next start sets the node's data aside.";
