//! Format of a snapshot file, with its writer and reader.
//!
//! ```text
//! magic   "raftsnp" | version u8 = 2 + format level; versions since level 1
//! block   length u32 (1..=64 KiB), its highest bit: compressed | crc32c u32 of length and payload | payload
//!         a compressed payload is one LZ4 block of at most 64 KiB of content
//!         the first holds the state head (CBOR); all further ones together one stream of rows:
//!         key length u16 | log index u64 | n u32 | value length u32 | key | value       keys ascending
//! footer  0 u32 | rows u64 | crc32c u32 of all block checksums | crc32c u32 of the footer so far
//! ```
//! Numbers are big-endian. A key consists of a class byte (0 for the machine's plain rows, 1 for sessions and
//! records, 4 and 5 for versions and their large values) and the key in that class. (log index, n) identifies
//! the write that created the row. Nothing follows the footer.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{
    ROWS_PER_YIELD, SUFFIX_BUILDING, SUFFIX_DONE, SnapshotFile, SnapshotInput, SnapshotName, SnapshotOffer,
    breathe, publish,
};
use crate::command::HUGE_COMMAND_SIZE_MAX;
use crate::disk::Files;
use crate::machine::ROW_KEY_SIZE_MAX;
use crate::state::head::StateHead;
use crate::state::levels::LEVEL;
use crate::state::newer_format::NewerFormat;

/// One row of a snapshot, with its whole value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotRow {
    /// Class byte and key.
    pub(crate) key: Bytes,
    /// Log index of the write that created the row.
    pub(crate) index: u64,
    /// Number of the change within that write.
    pub(crate) n: u32,
    pub(crate) value: Bytes,
}

impl SnapshotRow {
    /// Returns the approximate memory use of the row in bytes.
    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.value.len() + 64
    }
}

/// Writer of a snapshot under a temporary name.
pub(crate) struct SnapshotWriter {
    files: Arc<dyn Files>,
    name: SnapshotName,
    block: BytesMut,
    size: u64,
    rows: u64,
    /// CRC32C of the file so far.
    crc: u32,
    /// CRC32C of the checksums of all blocks.
    block_crcs: u32,
    /// Buffer for compressed payloads.
    compressed: Vec<u8>,
}

impl SnapshotWriter {
    pub(crate) fn create(files: Arc<dyn Files>, name: SnapshotName, head: &StateHead) -> io::Result<Self> {
        files.create(&name.with(SUFFIX_BUILDING))?;
        let block = BytesMut::with_capacity(2 * BLOCK_SIZE_MAX);
        let compressed = vec![0; lz4_flex::block::get_maximum_output_size(BLOCK_SIZE_MAX)];
        let mut writer = Self { files, name, block, size: 0, rows: 0, crc: 0, block_crcs: 0, compressed };
        writer.append(&[MAGIC, &[VERSION + head.level()]].concat())?;
        let head = head.to_bytes()?;
        if head.len() > BLOCK_SIZE_MAX {
            let size = head.len();
            return Err(io::Error::other(format!("state head of {size} bytes exceeds {BLOCK_SIZE_MAX}")));
        }
        writer.append_block(&head)?;
        Ok(writer)
    }

    pub(crate) fn row(&mut self, row: &SnapshotRow) -> io::Result<()> {
        let key_length = u16::try_from(row.key.len()).map_err(io::Error::other)?;
        let value_length = u32::try_from(row.value.len()).map_err(io::Error::other)?;
        self.block.put_u16(key_length);
        self.block.put_u64(row.index);
        self.block.put_u32(row.n);
        self.block.put_u32(value_length);
        self.block.put_slice(&row.key);
        self.block.put_slice(&row.value);
        self.rows += 1;
        while self.block.len() >= BLOCK_SIZE_MAX {
            let payload = self.block.split_to(BLOCK_SIZE_MAX);
            self.append_block(&payload)?;
        }
        Ok(())
    }

    /// Returns the number of bytes written so far.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Makes the file durable under its final name.
    pub(crate) async fn finish(mut self) -> io::Result<SnapshotFile> {
        if !self.block.is_empty() {
            let payload = self.block.split();
            self.append_block(&payload)?;
        }
        let footer = [&[0; 4], &self.rows.to_be_bytes()[..], &self.block_crcs.to_be_bytes()].concat();
        self.append(&[&footer[..], &crc32c::crc32c(&footer).to_be_bytes()].concat())?;
        let done = self.name.with(SUFFIX_DONE);
        publish(&*self.files, &self.name.with(SUFFIX_BUILDING), &done).await?;
        let offer = SnapshotOffer { name: done, size: self.size, crc: self.crc };
        Ok(SnapshotFile::new(self.files, offer))
    }

    fn append_block(&mut self, content: &[u8]) -> io::Result<()> {
        // The buffer is large enough for any result.
        let size = lz4_flex::block::compress_into(content, &mut self.compressed).map_err(io::Error::other)?;
        let (payload, flag) = match size < content.len() {
            true => (&self.compressed[..size], COMPRESSED),
            false => (content, 0),
        };
        // The payload has at most BLOCK_SIZE_MAX bytes.
        let length = (payload.len() as u32 | flag).to_be_bytes();
        let crc = block_crc(&length, payload).to_be_bytes();
        self.block_crcs = crc32c::crc32c_append(self.block_crcs, &crc);
        self.append(&[&length, &crc, payload].concat())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.files.write(&self.name.with(SUFFIX_BUILDING), self.size, bytes)?;
        self.size += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        Ok(())
    }
}

/// Reader of a snapshot from start to end, which verifies every byte.
pub(crate) struct SnapshotReader {
    input: SnapshotInput,
    head: StateHead,
    /// Rows that were read ahead.
    buffer: BytesMut,
    offset: u64,
    rows: u64,
    crc: u32,
    block_crcs: u32,
    last_key: Bytes,
    done: bool,
}

impl SnapshotReader {
    /// Opens a snapshot and reads its head.
    pub(crate) fn open(input: impl Into<SnapshotInput>) -> io::Result<Self> {
        let (input, head) = (input.into(), StateHead::default());
        let (buffer, last_key) = (BytesMut::new(), Bytes::new());
        let mut reader =
            Self { input, head, buffer, offset: 0, rows: 0, crc: 0, block_crcs: 0, last_key, done: false };
        let magic = reader.take(MAGIC.len() + 1)?;
        let Some(&[version @ VERSION..=u8::MAX]) = magic.strip_prefix(MAGIC) else {
            return Err(reader.damaged("not a snapshot of this version"));
        };
        if !reader.read_block()? {
            return Err(reader.damaged("no head"));
        }
        let head = reader.buffer.split();
        let level = version - VERSION;
        if level > LEVEL {
            NewerFormat::check("the snapshot", StateHead::level_in(&head))?;
            return Err(
                reader.damaged(&format!("its header names format level {level}, but its content does not"))
            );
        }
        reader.head = StateHead::from_bytes(&head).map_err(|error| reader.damaged(&error))?;
        Ok(reader)
    }

    /// Returns the state except for its rows. It is verified only after the last row.
    pub(crate) fn head(&self) -> &StateHead {
        &self.head
    }

    /// Returns the number of bytes read so far.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Reads and verifies the rest. Returns the number of rows.
    pub(crate) async fn verify(&mut self) -> io::Result<u64> {
        while self.next_row()?.is_some() {
            if self.rows.is_multiple_of(ROWS_PER_YIELD) {
                breathe().await;
            }
        }
        Ok(self.rows)
    }

    /// Returns the next row, or `None` after the last one. Only then is the whole file verified.
    pub(crate) fn next_row(&mut self) -> io::Result<Option<SnapshotRow>> {
        if !self.fill(ROW_HEADER_SIZE)? {
            return Ok(None);
        }
        let mut header = self.buffer.split_to(ROW_HEADER_SIZE);
        let (key_length, index) = (usize::from(header.get_u16()), header.get_u64());
        let (n, value_length) = (header.get_u32(), header.get_u32() as usize);
        if key_length > KEY_HEADER_SIZE_MAX + ROW_KEY_SIZE_MAX || value_length > HUGE_COMMAND_SIZE_MAX {
            return Err(self.damaged("a row exceeds the limits"));
        }
        if !self.fill(key_length + value_length)? {
            return Err(self.damaged("it ends within a row"));
        }
        let key = self.buffer.split_to(key_length).freeze();
        let value = self.buffer.split_to(value_length).freeze();
        if key.first().is_none_or(|class| !matches!(class, 0 | 1 | 4 | 5)) || key <= self.last_key {
            return Err(self.damaged("rows out of order"));
        }
        self.last_key = key.clone();
        self.rows += 1;
        Ok(Some(SnapshotRow { key, index, n, value }))
    }

    /// Reads blocks until `size` bytes of rows are available. Returns false if the rows end exactly between
    /// two of them.
    fn fill(&mut self, size: usize) -> io::Result<bool> {
        while self.buffer.len() < size && !self.done {
            self.done = !self.read_block()?;
        }
        match self.buffer.len() {
            length if (1..size).contains(&length) => Err(self.damaged("it ends within a row")),
            length => Ok(length >= size),
        }
    }

    /// Adds the next block to the buffer. Returns false if the footer follows instead.
    fn read_block(&mut self) -> io::Result<bool> {
        let length_bytes = self.take(4)?;
        let length = length_bytes.as_ref().get_u32();
        let (length, is_compressed) = ((length & !COMPRESSED) as usize, length & COMPRESSED != 0);
        if length == 0 {
            return self.read_footer(length_bytes).map(|()| false);
        }
        if length > BLOCK_SIZE_MAX {
            return Err(self.damaged("a block exceeds the limit"));
        }
        let crc = self.take(4)?.get_u32();
        let payload = self.take(length)?;
        if block_crc(&length_bytes, &payload) != crc {
            return Err(self.damaged(&format!("checksum of the block that ends at {}", self.offset)));
        }
        self.block_crcs = crc32c::crc32c_append(self.block_crcs, &crc.to_be_bytes());
        if is_compressed {
            let start = self.buffer.len();
            self.buffer.resize(start + BLOCK_SIZE_MAX, 0);
            let size = lz4_flex::block::decompress_into(&payload, &mut self.buffer[start..])
                .map_err(|error| self.damaged(&format!("a block cannot be decompressed: {error}")))?;
            self.buffer.truncate(start + size);
        } else {
            self.buffer.extend_from_slice(&payload);
        }
        Ok(true)
    }

    fn read_footer(&mut self, marker: Bytes) -> io::Result<()> {
        let mut footer = self.take(FOOTER_SIZE - marker.len())?;
        let crc = crc32c::crc32c_append(crc32c::crc32c(&marker), &footer[..12]);
        let (rows, block_crcs) = (footer.get_u64(), footer.get_u32());
        if footer.get_u32() != crc {
            return Err(self.damaged("checksum of the footer"));
        }
        if (rows, block_crcs) != (self.rows, self.block_crcs) {
            return Err(self.damaged("the footer belongs to other rows"));
        }
        self.input.check_end(self.offset, self.crc)
    }

    fn take(&mut self, length: usize) -> io::Result<Bytes> {
        let bytes = self.input.read(self.offset, length)?;
        if bytes.len() != length {
            return Err(self.damaged(&format!("it ends at {}", self.offset + bytes.len() as u64)));
        }
        self.offset += length as u64;
        self.crc = crc32c::crc32c_append(self.crc, &bytes);
        Ok(bytes)
    }

    fn damaged(&self, what: &str) -> io::Error {
        self.input.damaged(what)
    }
}

fn block_crc(length: &[u8], payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(length), payload)
}

const MAGIC: &[u8] = b"raftsnp";
/// Version of a file of format level 0.
const VERSION: u8 = 2;
/// Maximum size in bytes of the class and the revision before the machine's key.
const KEY_HEADER_SIZE_MAX: usize = 9;
/// Maximum payload size of a block in bytes.
const BLOCK_SIZE_MAX: usize = 64 * 1024;
/// Bit in the length of a block: its payload is compressed.
const COMPRESSED: u32 = 1 << 31;
const ROW_HEADER_SIZE: usize = 18;
const FOOTER_SIZE: usize = 20;
