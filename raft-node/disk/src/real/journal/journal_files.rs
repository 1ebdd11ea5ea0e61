//! Files of the journal, and the values in them. A value stays where it was written, and rows of the database
//! refer to it. So a file can be written again only when no row refers to it any more.
//!
//! ```text
//! file JOURNAL.<number>, big-endian
//! head, at 0 | magic "raftjnl" | kind u8 | salt u64 | crc32c u32 of all before |
//! kind 1     groups ([`journal`](crate::real::journal))
//! kind 2     values alone, from 4,096 on: there were few in their first files
//! ```
//!
//! A number says nothing about the age of a file. Only the files that were read last stay open, so the number of
//! files is not limited by that of descriptors.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::real::system::bad_blocks;
use crate::real::system::seams::{Access, File, Folder};
use crate::{Space, damaged, seal, unseal};

const HEAD_SIZE: usize = 8 + 8 + 4;
/// Number of bytes that are read at once if values follow each other.
const WINDOW_SIZE_MIN: u64 = 16 * 1024;
const WINDOW_SIZE_MAX: u64 = 256 * 1024;
/// Number of bytes between two values up to which they count as following each other.
const GAP_SIZE_MAX: u64 = 32 * 1024;
/// Maximum size in bytes at which a file is full. Positions have 32 bits.
const FILE_SIZE_MAX: u64 = 1 << 30;
pub(crate) const PREFIX: &str = "JOURNAL.";

/// Position in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// Number of the file.
    pub(crate) file: u32,
    pub(crate) offset: u64,
}

impl Position {
    /// Returns the place of `length` bytes that begin `distance` bytes later. No file reaches 4 GiB.
    pub(crate) fn extent(self, distance: usize, length: usize) -> Extent {
        Extent { file: self.file, offset: (self.offset + distance as u64) as u32, length: length as u32 }
    }
}

/// Place of some bytes in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// Number of the file.
    pub(crate) file: u32,
    /// Position in the file.
    pub(crate) offset: u32,
    /// Number of bytes.
    pub(crate) length: u32,
}

/// Places whose bytes together are a value.
pub(crate) type Extents = SmallVec<Extent, 2>;

/// Contents of a journal file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Groups = 1,
    Values = 2,
}

impl Kind {
    fn magic(self) -> Vec<u8> {
        [b"raftjnl", &[self as u8][..]].concat()
    }
}

/// Open journal file.
pub(crate) struct JournalFile {
    pub(crate) number: u32,
    pub(crate) file: Box<dyn File>,
    /// Unpredictable number, without which no value can look like a group.
    pub(crate) salt: u64,
    page_size: u64,
}

impl JournalFile {
    /// Returns the position of its first group.
    pub(crate) fn begin(&self) -> Position {
        Position { file: self.number, offset: self.page_size }
    }
}

/// Journal files in one folder.
pub(crate) struct JournalFiles {
    folder: Arc<dyn Folder>,
    /// Alignment of all parts of a file, in bytes.
    pub(crate) page_size: u64,
    /// Size in bytes at which a file with groups is full. Its last group may extend beyond it.
    pub(crate) file_size: u64,
    /// Kinds and salts of the files, by number.
    heads: Mutex<BTreeMap<u32, (Kind, u64)>>,
    /// Files that are open for reading, by number.
    readable: Mutex<LruCache<u32, Arc<dyn File>>>,
}

impl JournalFiles {
    /// Finds the journal files in `folder`. The error is `InvalidData` if the head of one cannot be read.
    pub(crate) fn find(folder: Arc<dyn Folder>, file_size: u64) -> io::Result<Self> {
        let mut heads = BTreeMap::new();
        for name in folder.names()? {
            // Another ending belongs to a file that was not finished.
            if let Some(number) = name.strip_prefix(PREFIX).and_then(|number| number.parse().ok()) {
                heads.insert(number, read_head(&*folder.open(&name, Access::Read)?, number)?);
            }
        }
        Ok(Self {
            page_size: folder.page_size(),
            readable: Mutex::new(LruCache::new(folder.open_files_max())),
            folder,
            file_size: file_size.min(FILE_SIZE_MAX),
            heads: Mutex::new(heads),
        })
    }

    /// Returns the space on their disk.
    pub(crate) fn space(&self) -> io::Result<Space> {
        self.folder.space()
    }

    /// Returns the numbers of all files of this kind, ascending.
    pub(crate) fn numbers(&self, kind: Kind) -> Vec<u32> {
        self.heads.lock().iter().filter(|(_, (found, _))| *found == kind).map(|(number, _)| *number).collect()
    }

    /// Returns the sizes of all files in bytes, by number.
    pub(crate) fn sizes(&self) -> io::Result<BTreeMap<u32, u64>> {
        let size = |number: &u32| Ok((*number, self.folder.size(&name(*number))?));
        self.heads.lock().keys().map(size).collect()
    }

    /// Opens a file for writing.
    pub(crate) fn open(&self, number: u32) -> io::Result<JournalFile> {
        let file = self.folder.open(&name(number), Access::Write)?;
        let (_, salt) = read_head(&*file, number)?;
        Ok(JournalFile { number, file, salt, page_size: self.page_size })
    }

    /// Returns a file for reading.
    fn readable(&self, number: u32) -> io::Result<Arc<dyn File>> {
        if let Some(file) = self.readable.lock().get(&number) {
            return Ok(Arc::clone(file));
        }
        let file: Arc<dyn File> = self.folder.open(&name(number), Access::Read)?.into();
        self.readable.lock().put(number, Arc::clone(&file));
        Ok(file)
    }

    /// Creates a file. It gets its name only after its head is durable, because a file without a head counts
    /// as damaged.
    pub(crate) fn create(&self, kind: Kind) -> io::Result<JournalFile> {
        let mut heads = self.heads.lock();
        let number = (0..).find(|number| !heads.contains_key(number)).unwrap_or(u32::MAX);
        let unfinished = format!("{PREFIX}new");
        let file = self.folder.open(&unfinished, Access::Replace)?;
        if kind == Kind::Groups {
            self.allocate(&*file)?;
        }
        let salt = self.folder.salt();
        file.write_all_at(&seal(&kind.magic(), salt), 0)?;
        file.sync_all()?;
        self.folder.rename(&unfinished, &name(number))?;
        self.folder.sync()?;
        heads.insert(number, (kind, salt));
        Ok(JournalFile { number, file, salt, page_size: self.page_size })
    }

    /// Allocates the space of a full file, if possible.
    pub(crate) fn allocate(&self, file: &dyn File) -> io::Result<()> {
        file.allocate(self.file_size.max(self.page_size))
    }

    /// Removes a file to which no row refers.
    pub(crate) fn remove(&self, number: u32) -> io::Result<()> {
        // Its space is free only once it is closed, and the next file may get its number.
        self.readable.lock().pop(&number);
        // Under the lock, so that no check takes the file for a lost one.
        let mut heads = self.heads.lock();
        self.folder.remove(&name(number))?;
        heads.remove(&number);
        Ok(())
    }

    /// Fails with `InvalidData` if one of the files is gone, or the file `other` beside them.
    pub(crate) fn check_names(&self, other: &str) -> io::Result<()> {
        for name in self.heads.lock().keys().copied().map(name).chain([other.to_owned()]) {
            if self.folder.size(&name).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
                return Err(damaged(format!("the file {name} was deleted")));
            }
        }
        Ok(())
    }

    /// Returns the number after the highest one of a file.
    pub(crate) fn numbers_end(&self) -> u32 {
        self.heads.lock().last_key_value().map_or(0, |(last, _)| last + 1)
    }

    /// Drops a file from the kernel's cache, if it exists. Returns whether its head was damaged, and is written again.
    pub(crate) fn scrub(&self, number: u32) -> io::Result<bool> {
        let heads = self.heads.lock();
        let Some((kind, salt)) = heads.get(&number) else { return Ok(false) };
        let file = self.folder.open(&name(number), Access::Write)?;
        file.drop_cache(0);
        if head_of(&*file).is_ok_and(|head| decode_head(&head).is_some()) {
            return Ok(false);
        }
        bad_blocks::write_record(&*file, &seal(&kind.magic(), *salt), 0)?;
        file.sync_data()?;
        Ok(true)
    }
}

/// Returns the name of the file with this number.
pub(crate) fn name(number: u32) -> String {
    format!("{PREFIX}{number}")
}

/// Returns the paths of all journal files in `folder`, finished or not.
pub(crate) fn paths(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(|name| name.starts_with(PREFIX)) {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

/// Returns the kind and the salt of a file, also if one bit of its head has flipped. The scrubber writes such a head again.
fn read_head(file: &dyn File, number: u32) -> io::Result<(Kind, u64)> {
    let head = head_of(file)?;
    // Two valid heads differ in at least six bits, so at most one of these is valid.
    let corrected = |bit: usize| {
        let mut guess = head.clone();
        guess[bit / 8] ^= 1 << (bit % 8);
        decode_head(&guess)
    };
    let found = decode_head(&head).or_else(|| (0..8 * head.len()).find_map(corrected));
    found.ok_or_else(|| damaged(format!("the head of {} cannot be read", name(number))))
}

fn head_of(file: &dyn File) -> io::Result<Vec<u8>> {
    let mut head = vec![0; file.size()?.min(HEAD_SIZE as u64) as usize];
    bad_blocks::read(file, &mut head, 0)?;
    Ok(head)
}

fn decode_head(head: &[u8]) -> Option<(Kind, u64)> {
    [Kind::Groups, Kind::Values].into_iter().find_map(|kind| Some((kind, unseal(&kind.magic(), head)?)))
}

/// Reads parts of journal files. Those that lie close together are read at once.
pub(crate) struct Reader<'a> {
    files: &'a JournalFiles,
    /// Most values begin with a head that a save has written, and continue in their log entry. A scan thus reads at two places in
    /// turn, and needs a window for each.
    heads: Option<Window>,
    tails: Option<Window>,
}

/// Part of a file in memory.
struct Window {
    number: u32,
    file: Arc<dyn File>,
    offset: u64,
    bytes: Vec<u8>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(files: &'a JournalFiles) -> Self {
        Self { files, heads: None, tails: None }
    }

    /// Returns the value at `extents`. It does not share memory with others.
    /// The error is `InvalidData` if a file is missing or too short.
    pub(crate) fn read(&mut self, extents: &[Extent]) -> io::Result<Bytes> {
        let mut value = Vec::with_capacity(extents.iter().map(|extent| extent.length as usize).sum());
        for (index, extent) in extents.iter().enumerate() {
            let window = if index == 0 { &mut self.heads } else { &mut self.tails };
            let part = read_through(window, self.files, *extent).map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => missing(extent.file),
                io::ErrorKind::UnexpectedEof => too_short(extent.file),
                _ => error,
            })?;
            value.extend_from_slice(part);
        }
        Ok(value.into())
    }

    /// Returns the bytes at one extent.
    pub(crate) fn part(&mut self, extent: Extent) -> io::Result<&[u8]> {
        read_through(&mut self.heads, self.files, extent)
    }
}

/// Returns the bytes at an extent, and moves the window there if it lacks them.
fn read_through<'w>(
    window: &'w mut Option<Window>,
    files: &JournalFiles,
    extent: Extent,
) -> io::Result<&'w [u8]> {
    let mut current = match window.take().filter(|window| window.number == extent.file) {
        Some(current) => current,
        None => {
            Window { number: extent.file, file: files.readable(extent.file)?, offset: 0, bytes: Vec::new() }
        }
    };
    let offset = u64::from(extent.offset);
    current.cover(offset..offset + u64::from(extent.length))?;

    let current = window.insert(current);
    Ok(&current.bytes[(offset - current.offset) as usize..][..extent.length as usize])
}

impl Window {
    /// Reads `wanted` unless the window has it. The window doubles with each read near the last one.
    fn cover(&mut self, mut wanted: Range<u64>) -> io::Result<()> {
        let size = self.bytes.len() as u64;
        let end = self.offset + size;
        if self.offset <= wanted.start && wanted.end <= end {
            return Ok(());
        }

        let is_near =
            size > 0 && self.offset <= wanted.end + GAP_SIZE_MAX && wanted.start <= end + GAP_SIZE_MAX;
        if is_near {
            let size = (2 * size).clamp(WINDOW_SIZE_MIN, WINDOW_SIZE_MAX);
            // The values of a transaction are read in the order of their keys, which may go back and forth.
            if wanted.start < self.offset {
                wanted.start = wanted.start.saturating_sub(size / 2);
            }
            wanted.end = wanted.end.max(self.file.size()?.min(wanted.start + size));
        }
        self.offset = wanted.start;
        self.bytes.resize((wanted.end - wanted.start) as usize, 0);
        bad_blocks::read(&*self.file, &mut self.bytes, self.offset)
    }
}

/// Returns the error for a file that has values and is not there.
pub(crate) fn missing(number: u32) -> io::Error {
    damaged(format!("the file {} is missing, and it has values that are in use", name(number)))
}

/// Returns the error for a file that ends before one of its values.
pub(crate) fn too_short(number: u32) -> io::Error {
    damaged(format!("the file {} is too short for the values that it should have", name(number)))
}
