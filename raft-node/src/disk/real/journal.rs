//! Journal: operations since the last save to the database, in order.
//!
//! A group contains the operations that one sync makes durable. Groups are numbered without gaps and written
//! one after the other. When a file is full, writing continues at the beginning of one whose groups are saved
//! and to whose values no row refers.
//!
//! ```text
//! files with groups; all parts begin at multiples of 4,096 bytes; big-endian
//! head, at 0  | see `journal_files.rs` |
//! group       | crc32c u32 of salt and all behind | length u32 | number u64 | operations, `length` bytes |
//! ```
//!
//! The newest group is followed by earlier contents of the file: groups with lower numbers, or nothing. A
//! sector with durable data is overwritten only after the database has saved that data, and a group is
//! written only after the previous one is durable. Therefore only the newest group can be torn, and an
//! unreadable group before a later one means that the journal is damaged. The salt prevents a client's value
//! from being read as a group.
//!
//! The files have their full size from the start and are reused. Once they have been written, a sync changes
//! only their contents. The first write of a page also changes the file system, which makes a sync take
//! longer. So a small group is written with zeros behind it, for the next ones.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};

use super::super::plant;
use super::journal_files::{JournalFile, JournalFiles, Kind, PAGE_SIZE, Position, allocate, damaged};

/// Size of a group's header in bytes. The buffer of a group begins with space for it.
pub(super) const GROUP_HEAD_SIZE: usize = 4 + 4 + 8;
/// Number of bytes that are read at once when the journal is opened.
const WINDOW_SIZE: usize = 1024 * 1024;
/// Size in bytes up to which a group is followed by zeros. Above it, writing its pages twice would cost more than
/// the changes of the file system.
const SMALL_GROUP_SIZE_MAX: u64 = 32 * 1024;
/// Number of these zeros.
const ZEROS_SIZE: u64 = 256 * 1024;
/// Number of files that can have groups that are not saved: the active one, the one before, and one that was
/// about to become active.
const UNSAVED_FILES_MAX: usize = 3;

/// Active journal file, and the position of the next group.
pub(super) struct Journal {
    files: Arc<JournalFiles>,
    /// Number of the newest group in each file that was written since the start, or had groups that were not
    /// saved.
    newest: BTreeMap<u32, u64>,
    active: JournalFile,
    /// Position of the next group in that file.
    position: u64,
    /// End of that file that is allocated, but was never written.
    blank: Range<u64>,
    /// Number of the newest group.
    number: u64,
    /// Size in bytes at which a file is full. Its last group may extend beyond it.
    size: u64,
}

/// Group that may be missing in the database.
pub(super) struct Group {
    /// Position of its operations.
    pub(super) position: Position,
    /// Encoded operations.
    pub(super) operations: Bytes,
}

impl Journal {
    /// Opens or creates the journal, and returns the groups after number `saved`. The next group is written
    /// after the last of them, which is durable only after [`Journal::renew`]. If there is none, it is written
    /// at the beginning of a file: one that was never written, if rows may refer to the others (`is_kept`).
    ///
    /// # Errors
    /// `InvalidData` if a header cannot be read or a group between two others is missing; otherwise the error
    /// of the disk.
    pub(super) fn open(
        files: Arc<JournalFiles>,
        saved: u64,
        size: u64,
        is_kept: bool,
    ) -> io::Result<(Self, Vec<Group>)> {
        while files.numbers(Kind::Groups).len() < 2 {
            files.create(Kind::Groups, size)?;
        }
        let mut newest_first = Vec::new();
        for number in files.numbers(Kind::Groups) {
            let file = files.open(number)?;
            newest_first.push((number_at(&file, PAGE_SIZE)?, file));
        }
        newest_first.sort_unstable_by_key(|(first, file)| (u64::MAX - first, file.number));
        let unused = newest_first.iter().find(|(first, _)| *first == 0 || !is_kept);
        let unused = unused.map(|(_, file)| file.number);
        newest_first.truncate(UNSAVED_FILES_MAX);
        // Each group takes at least one page.
        let mut number_max = saved;
        for (_, JournalFile { file, .. }) in &newest_first {
            number_max = number_max.saturating_add(file.metadata()?.len() / PAGE_SIZE);
        }
        let mut found = Vec::new();
        for (_, file) in &newest_first {
            found.extend(scan(file, saved + 1..=number_max)?);
        }
        found.sort_by_key(|(number, ..)| *number);
        if let Some((missing, (number, ..))) = (saved + 1..).zip(&found).find(|(due, found)| *due != found.0)
        {
            return Err(damaged(format!(
                "group {missing} of the journal is lost, and group {number} is there"
            )));
        }
        let newest = found.iter().map(|(number, _, group)| (group.position.file, *number)).collect();
        let (active, position, number) = match (found.last(), unused) {
            (Some((number, end, group)), _) => (files.open(group.position.file)?, *end, *number),
            (None, Some(unused)) => (files.open(unused)?, PAGE_SIZE, saved),
            (None, None) => (files.create(Kind::Groups, size)?, PAGE_SIZE, saved),
        };
        // The search has filled the kernel's cache with large pages, which make each write slower. This is a hint.
        let _ = fadvise(&active.file, position, None, Advice::DontNeed);
        let blank = blank_part(&active, position)?;
        let journal = Self { files, newest, active, position, blank, number, size };
        Ok((journal, found.into_iter().map(|(.., group)| group).collect()))
    }

    /// Makes the newest group durable, whose operations have `length` bytes. No group may have been appended
    /// since the journal was opened.
    ///
    /// After a process was killed or a sync failed, this group may exist only in the kernel's cache, which
    /// may even consider it written. The earlier groups are durable.
    pub(super) fn renew(&self, length: usize) -> io::Result<()> {
        let mut group = vec![0; GROUP_HEAD_SIZE + length];
        let (file, start) = (&self.active.file, self.position - pages(group.len()));
        file.read_exact_at(&mut group, start)?;
        file.write_all_at(&group, start)?;
        file.sync_all()
    }

    /// Returns the number of the newest group.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the number of the active file.
    pub(super) fn active(&self) -> u32 {
        self.active.number
    }

    /// Returns whether a group of `length` bytes, including its header, fills the active file.
    pub(super) fn is_filled_by(&self, length: usize) -> bool {
        self.position + pages(length) >= self.size
    }

    /// Returns the position of the next group in the active file, if one of `length` bytes, including its
    /// header, is written before; 0 if there is none.
    pub(super) fn position_after(&self, length: usize) -> Position {
        Position { file: self.active.number, offset: self.position + pages(length) }
    }

    /// Writes the next group and makes it durable. Its operations follow the first [`GROUP_HEAD_SIZE`] bytes
    /// of `group`. The buffer is modified.
    pub(super) fn append(&mut self, group: &mut Vec<u8>) -> io::Result<()> {
        assert!(group.len() > GROUP_HEAD_SIZE, "an empty group would not be found again");
        let JournalFile { number, file, salt } = &self.active;
        let too_long = |_| io::Error::other("a group of more than 4 GiB");
        let length = u32::try_from(group.len() - GROUP_HEAD_SIZE).map_err(too_long)?;
        group[4..8].copy_from_slice(&length.to_be_bytes());
        group[8..16].copy_from_slice(&(self.number + 1).to_be_bytes());
        let crc = checksum(*salt, &group[4..]);
        group[..4].copy_from_slice(&crc.to_be_bytes());
        // Whole pages spare the kernel from reading the rest of the last page first.
        let size = pages(group.len());
        group.resize(size as usize, 0);
        file.write_all_at(group, self.position)?;
        let end = self.position + size;
        if end > self.blank.start {
            let zeros = if size <= SMALL_GROUP_SIZE_MAX { self.blank.end.saturating_sub(end) } else { 0 };
            let zeros = vec![0; zeros.min(ZEROS_SIZE) as usize];
            file.write_all_at(&zeros, end)?;
            self.blank.start = end + zeros.len() as u64;
        }
        if !plant::NO_FDATASYNC.is_planted() {
            file.sync_data()?;
        }
        self.position = end;
        self.number += 1;
        self.newest.insert(*number, self.number);
        Ok(())
    }

    /// Returns the file in which writing continues when the active one is full: one of `free`, to whose values
    /// no row refers, or a new one.
    pub(super) fn next_file(&self, free: &[u32]) -> io::Result<JournalFile> {
        let Some(number) = free.iter().find(|number| **number != self.active.number) else {
            return self.files.create(Kind::Groups, self.size);
        };
        let next = self.files.open(*number)?;
        // Its end was cut off if the disk was short of space.
        if next.file.metadata()?.len() < self.size {
            allocate(&next.file, self.size)?;
        }
        Ok(next)
    }

    /// Continues at the beginning of `next`. The database must have saved all groups in it, and has saved
    /// those up to number `saved`. If `is_cut`, the unused end of the previous file is given back.
    pub(super) fn rotate(&mut self, next: JournalFile, saved: u64, is_cut: bool) -> io::Result<()> {
        let newest = self.newest.remove(&next.number).unwrap_or(0);
        assert!(newest <= saved, "group {newest} would be overwritten, and the database ends at {saved}");
        if is_cut && self.position < self.size {
            self.active.file.set_len(self.position)?;
        }
        self.blank = blank_part(&next, PAGE_SIZE)?;
        (self.active, self.position) = (next, PAGE_SIZE);
        Ok(())
    }
}

/// Returns the rest of a file from `position` on if that seems never to have been written, and else nothing.
fn blank_part(file: &JournalFile, position: u64) -> io::Result<Range<u64>> {
    let end = file.file.metadata()?.len();
    Ok(if number_at(file, position)? == 0 { position..end } else { end..end })
}

/// Returns the number of the group at `position` in a file; 0 if nothing was written there.
fn number_at(JournalFile { file, .. }: &JournalFile, position: u64) -> io::Result<u64> {
    let mut head = [0; GROUP_HEAD_SIZE];
    match file.read_exact_at(&mut head, position) {
        Ok(()) => Ok(u64_at(&head, 8)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
        Err(error) => Err(error),
    }
}

/// Returns the groups with these numbers in a file, each with its number and end position. Groups begin at
/// page boundaries, so the search continues at the next page if there is none.
fn scan(
    JournalFile { number: file_number, file, salt }: &JournalFile,
    numbers: RangeInclusive<u64>,
) -> io::Result<Vec<(u64, u64, Group)>> {
    let size = file.metadata()?.len();
    let mut window = Window { file, size, begin: 0, content: Vec::new() };
    let (mut found, mut position) = (Vec::new(), PAGE_SIZE);
    while position + GROUP_HEAD_SIZE as u64 <= size {
        let head = window.read(position, GROUP_HEAD_SIZE)?;
        let (crc, length, number) = (u32_at(head, 0), u32_at(head, 4), u64_at(head, 8));
        let begin = position;
        position += PAGE_SIZE;
        // A group is never empty. A length of zero means that the page was never written.
        let is_group = length > 0 && numbers.contains(&number);
        if !is_group || begin + GROUP_HEAD_SIZE as u64 + u64::from(length) > size {
            continue;
        }
        let group = window.read(begin, GROUP_HEAD_SIZE + length as usize)?;
        if checksum(*salt, &group[4..]) == crc {
            position = begin + pages(group.len());
            let operations = Bytes::copy_from_slice(&group[GROUP_HEAD_SIZE..]);
            let place = Position { file: *file_number, offset: begin + GROUP_HEAD_SIZE as u64 };
            found.push((number, position, Group { position: place, operations }));
        }
    }
    Ok(found)
}

/// Part of a file in memory. A file has up to 4,096 pages, and a call to the system for each of them would
/// take longer than reading them.
struct Window<'a> {
    file: &'a File,
    /// Size of the file in bytes.
    size: u64,
    /// Position of the part in the file.
    begin: u64,
    content: Vec<u8>,
}

impl Window<'_> {
    /// Returns `length` bytes at `position`, which must lie within the file. It may not be before the
    /// position of an earlier call.
    fn read(&mut self, position: u64, length: usize) -> io::Result<&[u8]> {
        if position + length as u64 > self.begin + self.content.len() as u64 {
            let remaining = usize::try_from(self.size - position).unwrap_or(usize::MAX);
            self.content.resize(length.max(WINDOW_SIZE).min(remaining), 0);
            self.file.read_exact_at(&mut self.content, position)?;
            self.begin = position;
        }
        let offset = (position - self.begin) as usize;
        Ok(&self.content[offset..offset + length])
    }
}

fn checksum(salt: u64, content: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&salt.to_be_bytes()), content)
}

/// Returns the size in bytes of the pages that `length` bytes occupy.
fn pages(length: usize) -> u64 {
    (length as u64).next_multiple_of(PAGE_SIZE)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|byte| bytes[at + byte]))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|byte| bytes[at + byte]))
}
