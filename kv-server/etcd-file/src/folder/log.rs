//! Write-ahead log of etcd.
//!
//! ```text
//! folder  files SEQUENCE-INDEX.wal, each with 16 hex digits. After its records, a file may have zeros
//! frame   u64, little-endian: size of the record in the low 56 bits; with the top bit, size of the padding in the next 3
//! record  message Record. Its checksum is the CRC-32C of the data of all records so far, across files
//! ```
//! An entry replaces the earlier ones from its index on.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use prost::Message;

use super::member::Configuration;
use super::snap::Snap;
use crate::reader::invalid;

/// Parts of a log that a takeover needs.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) cluster: u64,
    pub(super) member: u64,
    pub(super) last: Position,
    /// Index up to which entries are known to be committed.
    pub(super) committed: u64,
    /// Entries that the database lacks, without a gap.
    pub(super) tail: Vec<Entry>,
    /// All changes of members that the files still have.
    pub(super) member_changes: Vec<Entry>,
    /// Index from which the files have every entry.
    pub(super) first: u64,
    /// Snapshots whose records name the members.
    pub(super) snaps: Vec<Snap>,
    /// Newest snapshot.
    snapshot: Position,
    tail_size: usize,
}

/// Place of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) index: u64,
    pub(super) term: u64,
}

#[derive(Message)]
pub(super) struct SnapshotRecord {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    /// Since etcd 3.5.
    #[prost(message, optional, tag = "3")]
    pub(super) configuration: Option<Configuration>,
}

#[derive(Clone, Message)]
pub(super) struct Entry {
    /// [`Entry::REQUEST`], or a change of members.
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) data: Vec<u8>,
}

impl Entry {
    pub(super) const REQUEST: i32 = 0;
}

#[derive(Message)]
pub(super) struct Record {
    #[prost(int64, tag = "1")]
    pub(super) kind: i64,
    #[prost(uint32, tag = "2")]
    pub(super) checksum: u32,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) data: Vec<u8>,
}

impl Record {
    pub(super) const OWNER: i64 = 1;
    pub(super) const ENTRY: i64 = 2;
    pub(super) const STATE: i64 = 3;
    /// Begins a file, with the checksum of those before it.
    pub(super) const CHECKSUM: i64 = 4;
    pub(super) const SNAPSHOT: i64 = 5;
}

#[derive(Message)]
pub(super) struct Owner {
    #[prost(uint64, tag = "1")]
    pub(super) member: u64,
    #[prost(uint64, tag = "2")]
    pub(super) cluster: u64,
}

#[derive(Message)]
pub(super) struct State {
    #[prost(uint64, tag = "3")]
    pub(super) committed: u64,
}

impl Log {
    /// Reads the log of a database that has the entries up to `applied`.
    pub(super) fn read(folder: &Path, applied: u64) -> io::Result<Self> {
        let paths = files_in(folder)?;
        let mut log = Self::default();
        let mut checksum = None;
        for (place, path) in paths.iter().enumerate() {
            let mut records = Records::open(path, checksum, place + 1 == paths.len())?;
            while let Some(record) = records.next()? {
                log.add(&record, applied)?;
            }
            checksum = records.checksum;
        }

        if log.member == 0 {
            return Err(invalid("its write-ahead log does not name its member"));
        }
        let lacking = log.last.index.saturating_sub(applied);
        if log.tail.len() as u64 != lacking {
            return Err(invalid(&format!(
                "its database ends at entry {applied}, and its write-ahead log lacks some of those up to {}",
                log.last.index
            )));
        }
        if log.committed > log.last.index.max(applied) {
            return Err(invalid("its write-ahead log ends before its last committed entry"));
        }
        Ok(log)
    }

    /// Returns whether the files have every entry since the cluster began.
    pub(super) fn is_whole(&self) -> bool {
        self.first == 1
    }

    /// Returns whether the log has only the first members, and a snapshot with them.
    pub(super) fn is_restored(&self) -> bool {
        let count = self.member_changes.len() as u64;
        self.is_whole() && self.last == self.snapshot && self.last == Position { index: count, term: 1 }
    }

    fn add(&mut self, record: &Record, applied: u64) -> io::Result<()> {
        let damaged = |error| invalid(&format!("a record of its write-ahead log cannot be read: {error}"));
        let data = &record.data[..];
        match record.kind {
            Record::OWNER => {
                let owner = Owner::decode(data).map_err(damaged)?;
                self.member = owner.member;
                self.cluster = owner.cluster;
            }
            Record::ENTRY => self.append(Entry::decode(data).map_err(damaged)?, applied)?,
            Record::STATE => {
                self.committed = State::decode(data).map_err(damaged)?.committed;
                self.install_snapshot();
            }
            Record::SNAPSHOT => {
                let SnapshotRecord { index, term, configuration } =
                    SnapshotRecord::decode(data).map_err(damaged)?;
                self.snapshot = Position { index, term };
                if let Some(configuration) = configuration.filter(|it| !it.voters.is_empty()) {
                    self.snaps.push(Snap { index, configuration, ..Snap::default() });
                }
            }
            Record::CHECKSUM => {}
            kind => {
                return Err(invalid(&format!("its write-ahead log has a record of the unknown kind {kind}")));
            }
        }
        Ok(())
    }

    fn append(&mut self, entry: Entry, applied: u64) -> io::Result<()> {
        let continues =
            self.first > 0 && (self.first..=self.last.index.saturating_add(1)).contains(&entry.index);
        if !continues {
            self.first = entry.index;
        }
        self.cut_from(entry.index);
        self.last = Position { index: entry.index, term: entry.term };
        if entry.kind != Entry::REQUEST {
            self.member_changes.push(entry.clone());
        }
        if entry.index > applied {
            self.tail_size += entry.data.len() + size_of::<Entry>();
            self.tail.push(entry);
        }
        if self.tail_size > TAIL_SIZE_MAX {
            let what = "its database lacks more than 256 MiB of its write-ahead log";
            return Err(io::Error::new(io::ErrorKind::Unsupported, what));
        }
        Ok(())
    }

    /// Lets a snapshot from the leader replace the entries, once it is committed. One of the member itself is behind them.
    fn install_snapshot(&mut self) {
        let is_ahead = self.snapshot.index > self.last.index || self.snapshot.term > self.last.term;
        if is_ahead && self.committed >= self.snapshot.index {
            self.cut_from(0);
            self.last = self.snapshot;
            self.first = self.snapshot.index.saturating_add(1);
        }
    }

    fn cut_from(&mut self, index: u64) {
        while let Some(entry) = self.tail.pop_if(|entry| entry.index >= index) {
            self.tail_size -= entry.data.len() + size_of::<Entry>();
        }
        while self.member_changes.pop_if(|entry| entry.index >= index).is_some() {}
    }
}

/// Returns the newest files that follow each other, in their order.
fn files_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let missing = || invalid(&format!("its write-ahead log is not in {}", folder.display()));
    let entries = fs::read_dir(folder)
        .map_err(|error| if error.kind() == io::ErrorKind::NotFound { missing() } else { error })?;
    let mut files = Vec::new();
    for entry in entries {
        let path = entry?.path();
        files.extend(sequence_of(&path).map(|sequence| (sequence, path)));
    }
    if files.is_empty() {
        return Err(missing());
    }
    files.sort();
    let first = files.windows(2).rposition(|pair| pair[1].0 - pair[0].0 != 1).map_or(0, |gap| gap + 1);
    Ok(files.drain(first..).map(|(_, path)| path).collect())
}

fn sequence_of(path: &Path) -> Option<u64> {
    let (sequence, _) = path.file_name()?.to_str()?.strip_suffix(".wal")?.split_once('-')?;
    u64::from_str_radix(sequence, 16).ok()
}

/// Reader of one file.
struct Records<'a> {
    path: &'a Path,
    file: BufReader<File>,
    size: u64,
    offset: u64,
    /// `None` before the first record of the log.
    checksum: Option<u32>,
    /// A crash may have torn the last write of this file.
    is_last: bool,
}

impl<'a> Records<'a> {
    fn open(path: &'a Path, checksum: Option<u32>, is_last: bool) -> io::Result<Self> {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        Ok(Self { path, file: BufReader::with_capacity(1 << 16, file), size, offset: 0, checksum, is_last })
    }

    fn next(&mut self) -> io::Result<Option<Record>> {
        let mut frame = [0; FRAME_SIZE as usize];
        if self.size - self.offset < FRAME_SIZE {
            return self.end(self.size == self.offset || self.is_last);
        }
        self.file.read_exact(&mut frame)?;
        let frame = u64::from_le_bytes(frame);
        if frame == 0 {
            return Ok(None);
        }
        let size = frame & ((1 << 56) - 1);
        let padding = if frame >> 63 == 1 { (frame >> 56) & 7 } else { 0 };
        let begin = self.offset + FRAME_SIZE;
        if size > RECORD_SIZE_MAX || size + padding > self.size - begin {
            return self.end(self.is_last && size <= RECORD_SIZE_MAX);
        }

        let mut bytes = vec![0; (size + padding) as usize];
        self.file.read_exact(&mut bytes)?;
        let Some(record) = Record::decode(&bytes[..size as usize]).ok().filter(|record| self.follows(record))
        else {
            return self.end(self.is_last && has_blank_sector(&bytes, begin));
        };
        self.checksum = Some(record.checksum);
        self.offset = begin + size + padding;
        Ok(Some(record))
    }

    fn follows(&self, record: &Record) -> bool {
        match (record.kind, self.checksum) {
            (Record::CHECKSUM, None) => true,
            (_, before) => crc32c::crc32c_append(before.unwrap_or(0), &record.data) == record.checksum,
        }
    }

    /// Ends the file at a record that cannot be read. If it `is_torn`, it was never synced, and so never answered.
    fn end(&self, is_torn: bool) -> io::Result<Option<Record>> {
        if is_torn {
            return Ok(None);
        }
        Err(invalid(&format!("{} is damaged at byte {}", self.path.display(), self.offset)))
    }
}

/// Returns whether bytes that begin at `offset` have only zeros in one sector of the disk. That is etcd's test for a torn
/// write.
fn has_blank_sector(bytes: &[u8], offset: u64) -> bool {
    let (first, rest) = bytes.split_at(bytes.len().min(SECTOR_SIZE - offset as usize % SECTOR_SIZE));
    [first].into_iter().chain(rest.chunks(SECTOR_SIZE)).any(|sector| sector.iter().all(|byte| *byte == 0))
}

const FRAME_SIZE: u64 = 8;
const SECTOR_SIZE: usize = 512;
/// Maximum size of a record in bytes, far above any request.
const RECORD_SIZE_MAX: u64 = 128 << 20;
/// Maximum size in bytes of the entries that the database lacks. etcd commits it ten times a second.
const TAIL_SIZE_MAX: usize = 256 << 20;
