//! Files of the journal on the simulated medium.

use std::io;
use std::num::NonZeroUsize;

use bytes::Bytes;
use rustix::io::Errno;

use super::super::files::{Content, ContentChange};
use super::medium::{Fault, Medium, Process, Step};
use crate::Space;
use crate::real::system::seams::{Access, File, Folder};

/// Size in bytes that a medium without a limit reports.
const UNLIMITED_SIZE: u64 = 100 << 30;

impl Folder for Process {
    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.medium()?.files.names.keys().cloned().collect())
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        Ok(self.medium()?.files.content(name)?.bytes.len() as u64)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<Box<dyn File>> {
        let exists = self.medium()?.files.names.contains_key(name);
        if access == Access::Replace || access == Access::Create && !exists {
            self.step(Step::Create)?.files.create(name)?;
        }
        let number = *self.medium()?.files.names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(SimFile { process: self.clone(), number }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.step(Step::Rename)?.files.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut medium = self.step(Step::Remove)?;
        // A file that is not there is an error.
        medium.files.content(name)?;
        medium.files.remove(name);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.step(Step::SyncFolder)?.files.directory_synced(u64::MAX);
        Ok(())
    }

    fn space(&self) -> io::Result<Space> {
        let medium = self.medium()?;
        let total = medium.capacity.unwrap_or(UNLIMITED_SIZE);
        Ok(Space { free: medium.free().min(total), total })
    }

    fn page_size(&self) -> u64 {
        self.lock().page_size
    }

    fn salt(&self) -> u64 {
        self.lock().random.next_u64()
    }

    fn open_files_max(&self) -> NonZeroUsize {
        const { NonZeroUsize::new(2).unwrap() }
    }
}

/// Open file. It stays the same when it is renamed.
struct SimFile {
    process: Process,
    number: u64,
}

impl SimFile {
    fn content<'a>(&self, medium: &'a mut Medium) -> io::Result<&'a mut Content> {
        medium.files.contents.get_mut(&self.number).ok_or_else(|| io::Error::other("the file was removed"))
    }

    /// Returns the size in bytes up to which the file can grow.
    fn size_max(&self, medium: &mut Medium) -> io::Result<u64> {
        Ok(medium.free().saturating_add(self.content(medium)?.bytes.len() as u64))
    }

    /// Fails if one of `length` bytes at `offset` is in a bad block.
    fn check_blocks(&self, medium: &Medium, length: usize, offset: u64) -> io::Result<()> {
        let (first, end) = (offset / medium.page_size, (offset + length as u64).div_ceil(medium.page_size));
        match medium.bad_blocks.range((self.number, first)..(self.number, end)).next() {
            Some(_) => Err(Errno::IO.into()),
            None => Ok(()),
        }
    }

    /// Writes as much as there is space for.
    fn write(&self, medium: &mut Medium, bytes: &[u8], offset: u64) -> io::Result<()> {
        let replaced = offset.div_ceil(medium.page_size)..(offset + bytes.len() as u64) / medium.page_size;
        medium.bad_blocks.retain(|(file, block)| *file != self.number || !replaced.contains(block));
        self.check_blocks(medium, bytes.len(), offset)?;

        let length = self.size_max(medium)?.saturating_sub(offset).min(bytes.len() as u64) as usize;
        self.content(medium)?.change(ContentChange::Write(offset, Bytes::copy_from_slice(&bytes[..length])));
        if length < bytes.len() {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left (planned fault)"));
        }
        Ok(())
    }
}

impl File for SimFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.content(&mut *self.process.medium()?)?.bytes.len() as u64)
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let mut medium = self.process.step(Step::Read)?;
        self.check_blocks(&medium, bytes.len(), offset)?;
        let range = offset as usize..offset as usize + bytes.len();
        let found = self.content(&mut medium)?.bytes.get(range);
        bytes.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let step = if offset == self.process.page_size() { Step::WriteFirst } else { Step::Write };
        let mut medium = self.process.step_or(step, |medium, _| {
            let length = medium.random.between(0, bytes.len() as u64) as usize;
            // The fault is reported, whether this part fits or not.
            let _ = self.write(medium, &bytes[..length], offset);
        })?;
        self.write(&mut medium, bytes, offset)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.content(&mut *self.process.step(Step::Resize)?)?.change(ContentChange::Resize(size));
        Ok(())
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        let size_max = self.size_max(&mut *self.process.medium()?)?;
        if self.size()? < size && size <= size_max {
            self.set_len(size)?;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut medium = self.process.step_or(Step::SyncFile, |medium, fault| {
            if fault != Fault::Stop
                && let Some(content) = medium.files.contents.get_mut(&self.number)
            {
                content.fail_sync(&mut medium.random);
            }
        })?;
        self.content(&mut medium)?.synced(u64::MAX);
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }
}
