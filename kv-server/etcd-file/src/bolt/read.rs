//! Reader of the buckets of a file.
//!
//! Nothing in a file is trusted. In a sound one, no two pages and no two items overlap, so a walk through a tree
//! fails as soon as it has seen more bytes than there are. Its time is therefore linear in the size of the file.

use std::io::{self, Read, Seek, SeekFrom};

use super::{
    BRANCH, BUCKET_SIZE, ELEMENT_SIZE, IS_BUCKET, LEAF, MAGIC, META_SIZE, PAGE_HEADER_SIZE, VERSION, checksum,
};

/// Reader of a file. It holds one page in memory, and the children of the branches above it.
#[derive(Debug)]
pub(crate) struct Reader<F> {
    file: F,
    meta: Meta,
}

/// Receiver of the items of a bucket: key and value.
type Each<'a> = dyn FnMut(&[u8], &[u8]) -> io::Result<()> + 'a;
/// Receiver of the elements of leaves.
type Visit<'a> = dyn FnMut(&Element<'_>) -> io::Result<()> + 'a;

impl<F: Read + Seek> Reader<F> {
    /// Opens the database in the first `size` bytes of `file`.
    ///
    /// # Errors
    /// `InvalidData` if it is not one, or is damaged; otherwise the error of the file.
    pub(crate) fn open(mut file: F, size: u64) -> io::Result<Self> {
        let meta = Meta::newest(&mut file, size)?;
        if meta.page_count > size / meta.page_size {
            return Err(damaged("its end is missing"));
        }
        Ok(Self { file, meta })
    }

    /// Returns numbers that change with every transaction.
    pub(crate) fn version(&self) -> [u64; 3] {
        [self.meta.transaction, self.meta.root, self.meta.page_count]
    }

    /// Calls `each` for all items of the bucket `name` in the order of their keys, without buckets in it.
    /// Returns whether there is such a bucket.
    ///
    /// # Errors
    /// `InvalidData` if the file is damaged; otherwise the error of the file or of `each`.
    pub(crate) fn each(&mut self, name: &[u8], each: &mut Each<'_>) -> io::Result<bool> {
        let mut found = None;
        self.walk(self.meta.root, &mut |element| {
            if element.is_bucket && element.key == name {
                found = Some(element.value.to_vec());
            }
            Ok(())
        })?;
        let Some(bucket) = found else { return Ok(false) };
        let mut last_key: Option<Vec<u8>> = None;
        let mut visit = |element: &Element<'_>| {
            if last_key.as_deref().is_some_and(|last_key| last_key >= element.key) {
                return Err(damaged("its keys are out of order"));
            }
            element.key.clone_into(last_key.get_or_insert_default());
            if element.is_bucket { Ok(()) } else { each(element.key, element.value) }
        };
        match number(&bucket, 0, 8)? {
            0 => leaf(bucket.get(BUCKET_SIZE..).unwrap_or_default(), &mut visit)?,
            root => self.walk(root, &mut visit)?,
        }
        Ok(true)
    }

    /// Visits the leaf elements of the tree at `root`.
    fn walk(&mut self, root: u64, visit: &mut Visit<'_>) -> io::Result<()> {
        let mut pages_left = self.meta.page_count;
        // The next page is the last one.
        let mut waiting = vec![root];
        while let Some(id) = waiting.pop() {
            let page = self.page(id, &mut pages_left)?;
            if flags(&page)? != BRANCH {
                leaf(&page, visit)?;
                continue;
            }
            for child in (0..count(&page)?).rev() {
                waiting.push(number(&page, PAGE_HEADER_SIZE + child * ELEMENT_SIZE + 8, 8)?);
            }
            if waiting.len() as u64 > pages_left {
                return Err(damaged(SHARED_PAGES));
            }
        }
        Ok(())
    }

    /// Reads a page, with those in which it continues, and subtracts their number from `pages_left`.
    fn page(&mut self, id: u64, pages_left: &mut u64) -> io::Result<Vec<u8>> {
        let Meta { page_size, page_count, .. } = self.meta;
        if id >= page_count {
            return Err(damaged("a page lies behind its end"));
        }
        let mut page = vec![0; page_size as usize];
        self.file.seek(SeekFrom::Start(id * page_size))?;
        self.file.read_exact(&mut page)?;
        let length = 1 + number(&page, 12, 4)?;
        if number(&page, 0, 8)? != id || length > page_count - id {
            return Err(damaged("a page has a wrong head"));
        }
        *pages_left = pages_left.checked_sub(length).ok_or_else(|| damaged(SHARED_PAGES))?;
        if length * page_size > PAGE_SIZE_MAX {
            let what = "it has a page of more than 256 MiB, with values that are too large to be read";
            return Err(io::Error::new(io::ErrorKind::Unsupported, what));
        }
        page.resize((length * page_size) as usize, 0);
        self.file.read_exact(&mut page[page_size as usize..])?;
        Ok(page)
    }
}

/// Content of a meta page.
#[derive(Clone, Copy, Debug)]
struct Meta {
    page_size: u64,
    /// Page with the buckets.
    root: u64,
    /// Number of pages in use. The file may be longer.
    page_count: u64,
    transaction: u64,
}

impl Meta {
    /// Returns the later one of the valid meta pages in the first `size` bytes of `file`.
    fn newest(file: &mut (impl Read + Seek), size: u64) -> io::Result<Self> {
        let first = Self::read(file, size, 0)?;
        // Only the first page says where the second one begins.
        let page_sizes = match first {
            Some(first) => vec![first.page_size],
            None => (PAGE_SIZE_BITS_MIN..=PAGE_SIZE_BITS_MAX).map(|bits| 1 << bits).collect(),
        };
        for page_size in page_sizes {
            if let Some(second) = Self::read(file, size, page_size)?
                && second.page_size == page_size
                && first.is_none_or(|first| first.transaction < second.transaction)
            {
                return Ok(second);
            }
        }
        first.ok_or_else(|| damaged("it has no valid head"))
    }

    /// Reads the meta page at `begin`. Returns `None` if it is not valid.
    fn read(file: &mut (impl Read + Seek), size: u64, begin: u64) -> io::Result<Option<Self>> {
        let mut page = [0; PAGE_HEADER_SIZE + META_SIZE + 8];
        if begin + page.len() as u64 > size {
            return Ok(None);
        }
        file.seek(SeekFrom::Start(begin))?;
        file.read_exact(&mut page)?;
        let fields = &page[PAGE_HEADER_SIZE..];
        let meta = Self {
            page_size: number(fields, 8, 4)?,
            root: number(fields, 16, 8)?,
            page_count: number(fields, 40, 8)?,
            transaction: number(fields, 48, 8)?,
        };
        let is_valid = number(fields, 0, 4)? == u64::from(MAGIC)
            && number(fields, 4, 4)? == u64::from(VERSION)
            && number(fields, META_SIZE, 8)? == checksum(&fields[..META_SIZE])
            && (1 << PAGE_SIZE_BITS_MIN..=1 << PAGE_SIZE_BITS_MAX).contains(&meta.page_size);
        Ok(is_valid.then_some(meta))
    }
}

struct Element<'a> {
    key: &'a [u8],
    value: &'a [u8],
    is_bucket: bool,
}

/// Visits the elements of a leaf.
fn leaf(page: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
    if flags(page)? != LEAF {
        return Err(damaged("a page has an unknown kind"));
    }
    let mut bytes_left = page.len();
    for place in 0..count(page)? {
        let begin = PAGE_HEADER_SIZE + place * ELEMENT_SIZE;
        let field = |at| number(page, begin + at, 4).map(|field| field as usize);
        let (position, key_size, value_size) = (field(4)?, field(8)?, field(12)?);
        let size = key_size.saturating_add(value_size);
        let content = page.get(begin.saturating_add(position)..).and_then(|remaining| remaining.get(..size));
        let content = content.ok_or_else(|| damaged("an item lies behind the end of its page"))?;
        bytes_left = bytes_left.checked_sub(size).ok_or_else(|| damaged("its items overlap"))?;
        let (key, value) = content.split_at(key_size);
        visit(&Element { key, value, is_bucket: field(0)? as u32 & IS_BUCKET != 0 })?;
    }
    Ok(())
}

fn flags(page: &[u8]) -> io::Result<u16> {
    number(page, 8, 2).map(|flags| flags as u16)
}

fn count(page: &[u8]) -> io::Result<usize> {
    number(page, 10, 2).map(|count| count as usize)
}

/// Returns the number with `size` bytes at `begin`.
fn number(bytes: &[u8], begin: usize, size: usize) -> io::Result<u64> {
    let field = bytes.get(begin..begin + size).ok_or_else(|| damaged("a page ends too early"))?;
    Ok(field.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the database is damaged: {what}"))
}

const SHARED_PAGES: &str = "its pages are shared, or form a circle";
/// Pages have 1 KiB to 64 KiB.
const PAGE_SIZE_BITS_MIN: u32 = 10;
const PAGE_SIZE_BITS_MAX: u32 = 16;
/// Maximum size in bytes of a page with those in which it continues. It has a few values, and etcd refuses one of
/// more than 1.5 MiB by default.
const PAGE_SIZE_MAX: u64 = 256 << 20;
