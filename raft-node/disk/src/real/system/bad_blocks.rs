//! Blocks that the file system refuses to read. btrfs and ZFS report a failed checksum of their own with `EIO`, as all file
//! systems do for a bad sector.
//!
//! Such a block is read as filler, which no checksum of ours accepts. So it is damage like any other: it costs only the items in
//! it, and takes the same way to its repair.

use std::fs;
use std::io;

use super::os::OsFile;
use super::seams::File;
use crate::{damaged, is_bad_block};

/// Size in bytes of the smallest part of a file that can be unreadable.
const BLOCK_SIZE: u64 = 4_096;
/// Content of an unreadable block. Zeros would look like a part of the journal that was never written, and is free for new groups.
const FILLER: u8 = 0xff;
/// Number of bytes that are read at once from a whole file.
const CHUNK_SIZE: u64 = 1 << 20;

/// As [`File::read_exact_at`], with filler for the blocks that cannot be read.
pub(crate) fn read(file: &dyn File, mut bytes: &mut [u8], mut offset: u64) -> io::Result<()> {
    match file.read_exact_at(bytes, offset) {
        Err(error) if is_bad_block(&error) => {}
        read => return read,
    }

    // This is also the second attempt for an error that does not last.
    while !bytes.is_empty() {
        let length = bytes.len().min((BLOCK_SIZE - offset % BLOCK_SIZE) as usize);
        let (block, rest) = bytes.split_at_mut(length);
        match file.read_exact_at(block, offset) {
            Err(error) if is_bad_block(&error) => block.fill(FILLER),
            read => read?,
        }
        bytes = rest;
        offset += length as u64;
    }
    Ok(())
}

/// Writes a record that has its block to itself. The error is `InvalidData` if the block cannot be replaced.
pub(crate) fn write_record(file: &dyn File, record: &[u8], offset: u64) -> io::Result<()> {
    match file.write_all_at(record, offset) {
        Err(error) if is_bad_block(&error) && is_unreadable(file, record.len(), offset) => {}
        written => return written,
    }

    // The kernel reads a block before it changes a part of it, but not before it replaces all of it.
    let mut block = record.to_vec();
    block.resize(BLOCK_SIZE as usize, 0);
    match file.write_all_at(&block, offset) {
        Err(error) if is_bad_block(&error) => {
            Err(damaged("a block can neither be read nor be written again"))
        }
        written => written,
    }
}

fn is_unreadable(file: &dyn File, length: usize, offset: u64) -> bool {
    file.read_exact_at(&mut vec![0; length], offset).is_err_and(|error| is_bad_block(&error))
}

/// Returns whether any block of a file cannot be read.
pub(crate) fn has_any(file: &dyn File) -> bool {
    let size = file.size().unwrap_or(0);
    chunks(size).any(|(offset, length)| is_unreadable(file, length, offset))
}

/// Copies a file, with filler for the blocks that cannot be read.
pub(crate) fn copy(mut from: fs::File, mut to: fs::File) -> io::Result<()> {
    match io::copy(&mut from, &mut to) {
        Err(error) if is_bad_block(&error) => {}
        copied => return copied.map(drop),
    }

    let (from, to) = (OsFile(from), OsFile(to));
    for (offset, length) in chunks(from.size()?) {
        let mut chunk = vec![0; length];
        read(&from, &mut chunk, offset)?;
        to.write_all_at(&chunk, offset)?;
    }
    Ok(())
}

/// Returns the offsets and lengths of the parts in which a file of `size` bytes is read.
fn chunks(size: u64) -> impl Iterator<Item = (u64, usize)> {
    (0..size)
        .step_by(CHUNK_SIZE as usize)
        .map(move |offset| (offset, (size - offset).min(CHUNK_SIZE) as usize))
}
