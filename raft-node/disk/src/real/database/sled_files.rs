//! Checks of sled's files. Reading all rows does not show their damage: sled answers from its cache, and only its recovery
//! reads the settings, the page table and the headers of segments.
//!
//! This relies on hidden items of sled, whose version is pinned.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use sled::{DiskPtr, Log, LogRead, Lsn, MAX_MSG_HEADER_LEN, SEG_HEADER_LEN};

use crate::is_bad_block;
use crate::real::rows::limits::SEGMENT_SIZE;
use crate::real::system::platform;

const CHECKSUM_SIZE: usize = 4;
/// A page table ends with its length and its checksum, which covers neither.
const PAGE_TABLE_TRAILER_SIZE: usize = 8 + CHECKSUM_SIZE;

/// Returns whether the settings and the page table in the folder `sled` are intact. sled writes them only when it opens.
pub(super) fn are_small_files_intact(sled: &Path) -> io::Result<bool> {
    Ok(sled.join("conf").try_exists()? && damaged_small_files(sled)?.is_empty())
}

/// Returns the damaged ones among them. If they are missing, sled writes the settings again, which are the same in all releases, and
/// derives the page table from its log.
pub(super) fn damaged_small_files(sled: &Path) -> io::Result<Vec<PathBuf>> {
    let mut damaged = Vec::new();
    for entry in fs::read_dir(sled)? {
        let path = entry?.path();
        let trailer_size = match path.file_stem().and_then(|stem| stem.to_str()) {
            Some("conf") => CHECKSUM_SIZE,
            Some("snap") => PAGE_TABLE_TRAILER_SIZE,
            _ => continue,
        };
        if !has_checksum(&path, trailer_size)? {
            damaged.push(path);
        }
    }
    Ok(damaged)
}

fn has_checksum(path: &Path, trailer_size: usize) -> io::Result<bool> {
    let content = match reread(path).and_then(|()| fs::read(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound || is_bad_block(&error) => return Ok(false),
        content => content?,
    };
    let size = content.len().saturating_sub(trailer_size);
    Ok(size > 0 && content.ends_with(&crc32fast::hash(&content[..size]).to_le_bytes()))
}

/// Makes the kernel drop its cache of a file.
pub(crate) fn reread(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    // Only blocks that have been written can be dropped.
    file.sync_all()?;
    Ok(platform::drop_cache(&file, 0, None)?)
}

/// Returns whether the segment at `offset` in the `file` of `db` is intact or unused.
pub(super) fn is_segment_intact(db: &sled::Db, file: &File, offset: u64) -> bool {
    let log = &db.context.pagecache.log;
    let first_lsn =
        || log.iter_from(0).segments.into_iter().find(|(_, at)| *at == offset).map(|(lsn, _)| lsn);
    let Some(first) = first_lsn() else { return true };

    // A segment has no message where a header might not fit.
    let end = log.stable_offset().min(first + (SEGMENT_SIZE - MAX_MSG_HEADER_LEN) as Lsn);
    let is_intact = end <= first || has_header(file, offset) && has_messages(log, offset, first, end);
    // sled may have freed or reused it meanwhile.
    is_intact || first_lsn() != Some(first)
}

fn has_header(file: &File, offset: u64) -> bool {
    let mut header = [0; SEG_HEADER_LEN];
    file.read_exact_at(&mut header, offset).is_ok()
        && header.starts_with(&(!crc32fast::hash(&header[CHECKSUM_SIZE..])).to_le_bytes())
}

fn has_messages(log: &Log, offset: u64, first: Lsn, end: Lsn) -> bool {
    let mut lsn = first + SEG_HEADER_LEN as Lsn;
    while lsn < end {
        // The page's id matters only for blobs.
        match log.read(0, lsn, DiskPtr::Inline(offset + lsn.abs_diff(first))) {
            Ok(LogRead::Cap(_)) => break,
            Ok(LogRead::Corrupted) | Err(_) => return false,
            Ok(
                LogRead::Inline(_, _, size)
                | LogRead::Blob(_, _, _, size)
                | LogRead::Canceled(size)
                | LogRead::DanglingBlob(_, _, size)
                | LogRead::BatchManifest(_, size),
            ) => lsn += Lsn::from(size),
        }
    }
    true
}
