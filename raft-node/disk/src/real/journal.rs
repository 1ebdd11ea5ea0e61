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

pub(super) mod journal_files;
pub(super) mod mark;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::{Buf, Bytes};

use self::journal_files::{JournalFile, JournalFiles, Kind, Position, Reader};
use super::super::{FlippedBit, damaged, plant};
use super::system::bad_blocks;

/// Size of a group's header in bytes. The buffer of a group begins with space for it.
pub(super) const GROUP_HEAD_SIZE: usize = 4 + 4 + 8;
/// Size in bytes up to which a group is followed by zeros. Above it, writing its pages twice would cost more
/// than the changes of the file system.
const SMALL_GROUP_SIZE_MAX: u64 = 32 * 1024;
/// These zeros.
static ZEROS: [u8; 256 * 1024] = [0; _];
/// Number of files that can have groups that are not saved: the active one, the one before, and one that was
/// about to become active.
const UNSAVED_FILES_MAX: usize = 3;

/// Active journal file, and the position of the next group.
pub(super) struct Journal {
    files: Arc<JournalFiles>,
    active: JournalFile,
    /// Position of the next group in that file.
    position: u64,
    /// End of that file that is allocated, but was never written.
    blank: Range<u64>,
    /// Number of the newest group.
    pub(super) number: u64,
}

/// Group that may be missing in the database. Its operations stay on the disk, because a damaged database can lack any
/// number of groups.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct UnsavedGroup {
    pub(super) number: u64,
    pub(super) begin: Position,
    /// Size in bytes of the encoded operations, which follow its header.
    length: usize,
    /// Salt of its file.
    salt: u64,
    /// Position in the operations of a byte with a flipped bit, which is not corrected.
    pub(super) damaged_at: Option<usize>,
}

impl UnsavedGroup {
    /// Reads and checks its encoded operations.
    pub(super) fn read(&self, reader: &mut Reader<'_>) -> io::Result<Bytes> {
        let end = self.begin.offset + (GROUP_HEAD_SIZE + self.length) as u64;
        match read_group(reader, self.salt, self.begin, end, &(self.number..=self.number))? {
            Some((found, operations)) if found == *self => Ok(operations),
            _ => Err(damaged(format!("group {} of the journal differs between two reads", self.number))),
        }
    }
}

impl Journal {
    /// Opens or creates the journal, and returns the groups after number `saved`. The next group is written
    /// after the last of them, which is durable only after [`Journal::renew`]. If there is none, it is
    /// written at the beginning of a file: one that was never written, if rows may refer to the others
    /// (`is_kept`). The groups up to number `synced` are known to have been complete.
    ///
    /// # Errors
    /// `InvalidData` if a header cannot be read or a group between two others is missing; otherwise the error
    /// of the disk.
    pub(super) fn open(
        files: Arc<JournalFiles>,
        saved: u64,
        synced: u64,
        is_kept: bool,
    ) -> io::Result<(Self, Vec<UnsavedGroup>)> {
        let found = find_unsaved(&files, saved, synced)?;
        let (active, position) = match found.last() {
            Some(UnsavedGroup { begin, length, .. }) => {
                (files.open(begin.file)?, begin.offset + pages(&files, GROUP_HEAD_SIZE + length))
            }
            None => (file_to_begin(&files, is_kept)?, files.page_size),
        };
        // The search filled the kernel's cache with large pages, which slow down each write.
        active.file.drop_cache(position);
        let blank = blank_part(&active, position)?;
        let number = saved + found.len() as u64;
        Ok((Self { files, active, position, blank, number }, found))
    }

    /// Makes the `newest` group that [`Journal::open`] found durable.
    ///
    /// After a process was killed or a sync failed, this group may exist only in the kernel's cache, which
    /// may even consider it written. The earlier groups are durable.
    pub(super) fn renew(&self, newest: &UnsavedGroup) -> io::Result<()> {
        let (file, mut group) = (&self.active.file, vec![0; GROUP_HEAD_SIZE + newest.length]);
        file.read_exact_at(&mut group, newest.begin.offset)?;
        file.write_all_at(&group, newest.begin.offset)?;
        file.sync_all()
    }

    /// Returns whether a group of `length` bytes, including its header, fills the active file.
    pub(super) fn is_filled_by(&self, length: usize) -> bool {
        length > 0 && self.position_after(length).offset >= self.files.file_size
    }

    /// Returns the position of the next group in the active file, if one of `length` bytes, including its
    /// header, is written before; 0 if there is none.
    pub(super) fn position_after(&self, length: usize) -> Position {
        Position { file: self.active.number, offset: self.position + pages(&self.files, length) }
    }

    /// Writes the next group and makes it durable. Its operations follow the first [`GROUP_HEAD_SIZE`] bytes
    /// of `group`. The buffer is modified.
    pub(super) fn append(&mut self, group: &mut Vec<u8>) -> io::Result<()> {
        assert!(group.len() > GROUP_HEAD_SIZE, "an empty group would not be found again");
        let (JournalFile { file, salt, .. }, size) = (&self.active, pages(&self.files, group.len()));
        let end = self.position + size;
        if end > u32::MAX.into() {
            return Err(io::Error::other("a journal file of more than 4 GiB"));
        }
        let length = (group.len() - GROUP_HEAD_SIZE) as u32;
        group[4..8].copy_from_slice(&length.to_be_bytes());
        group[8..16].copy_from_slice(&(self.number + 1).to_be_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&salt.to_be_bytes()), &group[4..]);
        group[..4].copy_from_slice(&crc.to_be_bytes());
        // Whole pages spare the kernel from reading the rest of the last page first.
        group.resize(size as usize, 0);
        file.write_all_at(group, self.position)?;
        if end > self.blank.start {
            let zeros = if size <= SMALL_GROUP_SIZE_MAX { self.blank.end.saturating_sub(end) } else { 0 };
            let zeros = &ZEROS[..ZEROS.len().min(zeros as usize)];
            file.write_all_at(zeros, end)?;
            self.blank.start = end + zeros.len() as u64;
        }
        if !plant::NO_FDATASYNC.is_planted() {
            file.sync_data()?;
        }
        self.position = end;
        self.number += 1;
        Ok(())
    }

    /// Returns the file in which writing continues when the active one is full: one that is `unused`, or else
    /// a new one.
    pub(super) fn next_file(&self, unused: Option<u32>) -> io::Result<JournalFile> {
        let Some(number) = unused else { return self.files.create(Kind::Groups) };
        assert_ne!(number, self.active.number, "groups that are not saved would be overwritten");
        let next = self.files.open(number)?;
        // Its end was cut off if the disk was short of space.
        if next.file.size()? < self.files.file_size {
            self.files.allocate(&*next.file)?;
        }
        Ok(next)
    }

    /// Continues at the beginning of `next`. If `is_cut`, the unused end of the previous file is given back.
    pub(super) fn rotate(&mut self, next: JournalFile, is_cut: bool) -> io::Result<()> {
        if is_cut && self.position < self.files.file_size {
            self.active.file.set_len(self.position)?;
        }
        self.blank = blank_part(&next, self.files.page_size)?;
        self.active = next;
        self.position = self.files.page_size;
        Ok(())
    }
}

/// File with groups, and the number at its beginning: 0 if it was never written. That group may be torn.
struct FirstGroup {
    file: u32,
    number: u64,
}

/// Returns the files with groups, beginning with the one that was begun last.
fn newest_first(files: &JournalFiles) -> io::Result<Vec<FirstGroup>> {
    let mut firsts = Vec::new();
    for file in files.numbers(Kind::Groups) {
        firsts.push(FirstGroup { file, number: number_at(&files.open(file)?, files.page_size)? });
    }
    firsts.sort_unstable_by_key(|first| (Reverse(first.number), first.file));
    Ok(firsts)
}

/// Returns the groups after number `saved`, in order.
fn find_unsaved(files: &JournalFiles, saved: u64, synced: u64) -> io::Result<Vec<UnsavedGroup>> {
    let firsts = newest_first(files)?;
    // Each crash in the first write of a file leaves one more that seems to begin with an unsaved group. So
    // all of these are searched, however many they are.
    let unreadable = firsts.partition_point(|first| first.number == u64::MAX);
    let searched = firsts.partition_point(|first| first.number > saved).max(unreadable + UNSAVED_FILES_MAX);
    // Each group takes at least one page.
    let number_max = saved.saturating_add(files.sizes()?.values().sum::<u64>() / files.page_size);
    let mut found = Vec::new();
    for first in firsts.iter().take(searched) {
        found.extend(scan(files, first.file, saved + 1..=number_max)?);
    }
    // A group with a wrong checksum counts only if it cannot be a torn one, and was not written again.
    let intact: BTreeSet<u64> =
        found.iter().filter(|it| it.damaged_at.is_none()).map(|it| it.number).collect();
    let synced = synced.max(intact.last().copied().unwrap_or(0));
    found.retain(|it| it.damaged_at.is_none() || it.number <= synced && !intact.contains(&it.number));
    found.sort_by_key(|group| group.number);
    for (expected, UnsavedGroup { number, .. }) in (saved + 1..).zip(&found) {
        if *number != expected {
            return Err(damaged(format!(
                "group {expected} of the journal is lost, and group {number} is there"
            )));
        }
    }
    Ok(found)
}

/// Returns the file in which a journal without unsaved groups continues: one that was never written, if rows
/// may refer to the others (`is_kept`).
fn file_to_begin(files: &JournalFiles, is_kept: bool) -> io::Result<JournalFile> {
    while files.numbers(Kind::Groups).len() < 2 {
        files.create(Kind::Groups)?;
    }
    for first in newest_first(files)?.iter().filter(|first| first.number == 0 || !is_kept) {
        let file = files.open(first.file)?;
        // A zeroed block looks like the beginning of a new file too, and the values behind it are in use.
        if !is_kept || is_all_zeros(&file, files.page_size)? {
            return Ok(file);
        }
    }
    files.create(Kind::Groups)
}

/// Returns whether a file has only zeros from `position` on.
fn is_all_zeros(JournalFile { file, .. }: &JournalFile, mut position: u64) -> io::Result<bool> {
    let end = file.size()?;
    let mut buffer = vec![0; ZEROS.len()];
    while position < end {
        let length = (end - position).min(ZEROS.len() as u64) as usize;
        bad_blocks::read(&**file, &mut buffer[..length], position)?;
        if buffer[..length] != ZEROS[..length] {
            return Ok(false);
        }
        position += length as u64;
    }
    Ok(true)
}

/// Returns the rest of a file from `position` on if that seems never to have been written, and else nothing.
fn blank_part(file: &JournalFile, position: u64) -> io::Result<Range<u64>> {
    let end = file.file.size()?;
    Ok(if number_at(file, position)? == 0 { position..end } else { end..end })
}

/// Returns the number of the group at `position` in a file; 0 if nothing was written there, and the maximum if it is unreadable.
fn number_at(JournalFile { file, .. }: &JournalFile, position: u64) -> io::Result<u64> {
    let mut number = [0; 8];
    match bad_blocks::read(&**file, &mut number, position + 8) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
        read => read.map(|()| u64::from_be_bytes(number)),
    }
}

/// Returns the groups with these numbers in a file, including those with one flipped bit. Groups begin at page boundaries, so
/// the search continues at the next page if there is none.
fn scan(files: &JournalFiles, file: u32, numbers: RangeInclusive<u64>) -> io::Result<Vec<UnsavedGroup>> {
    let file = files.open(file)?;
    let size = file.file.size()?;
    let mut reader = Reader::new(files);
    let mut begin = file.begin();
    let mut found = Vec::new();
    while begin.offset < size {
        let group = read_group(&mut reader, file.salt, begin, size, &numbers)?.map(|(group, _)| group);
        let intact = group.as_ref().filter(|group| group.damaged_at.is_none());
        begin.offset += pages(files, GROUP_HEAD_SIZE + intact.map_or(0, |group| group.length));
        found.extend(group);
    }
    Ok(found)
}

/// Returns whether a file has only intact groups before `end`.
pub(super) fn is_intact(files: &JournalFiles, end: Position) -> io::Result<bool> {
    let file = files.open(end.file)?;
    let mut reader = Reader::new(files);
    let mut begin = file.begin();
    while begin.offset < end.offset {
        let group = read_group(&mut reader, file.salt, begin, end.offset, &(1..=u64::MAX))?;
        let Some((UnsavedGroup { length, damaged_at: None, .. }, _)) = group else { return Ok(false) };
        begin.offset += pages(files, GROUP_HEAD_SIZE + length);
    }
    Ok(true)
}

/// Returns the group at `begin` with its operations, if it has one of these numbers and does not reach beyond the offset `end`.
fn read_group(
    reader: &mut Reader<'_>,
    salt: u64,
    begin: Position,
    end: u64,
    numbers: &RangeInclusive<u64>,
) -> io::Result<Option<(UnsavedGroup, Bytes)>> {
    let Some(remaining) = end.checked_sub(begin.offset + GROUP_HEAD_SIZE as u64) else { return Ok(None) };
    let mut head = reader.part(begin.extent(0, GROUP_HEAD_SIZE))?;
    let head_crc = crc32c::crc32c_append(crc32c::crc32c(&salt.to_be_bytes()), &head[4..]);
    let (crc, length, number) = (head.get_u32(), head.get_u32() as usize, head.get_u64());
    // A group is never empty. A length of zero means that the page was never written.
    if !(1..=remaining).contains(&(length as u64)) || !numbers.contains(&number) {
        return Ok(None);
    }

    let operations = reader.read(&[begin.extent(GROUP_HEAD_SIZE, length)])?;
    let difference = crc32c::crc32c_append(head_crc, &operations) ^ crc;
    let mut group = UnsavedGroup { number, begin, length, salt, damaged_at: None };
    if difference != 0 {
        let Some(bit) = FlippedBit::find(length, difference) else { return Ok(None) };
        group.damaged_at = Some(bit.offset);
    }
    Ok(Some((group, operations)))
}

/// Returns the size in bytes of the pages that `length` bytes occupy.
fn pages(files: &JournalFiles, length: usize) -> u64 {
    (length as u64).next_multiple_of(files.page_size)
}
