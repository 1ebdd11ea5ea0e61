//! Files, clock and threads of the operating system, for the journaled store.

use std::fs::{self, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::num::NonZeroUsize;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use super::folder::{private, space, sync_new, while_syncing};
use super::platform;
use super::seams::{Access, File, Folder, Job, Scheduler};
use crate::{Space, is_out_of_descriptors};

/// No two parts of a journal file share a page of the kernel's cache, and therefore no sector.
const PAGE_SIZE: u64 = 4_096;
/// Maximum number of journal files that stay open for reading. They have 4 GiB.
const OPEN_FILES_MAX: u64 = 256;
/// Time between two attempts to get a file descriptor for writing. All attempts take 30 s together.
const DESCRIPTOR_PAUSE: Duration = Duration::from_millis(10);
const DESCRIPTOR_TRIES_MAX: u32 = 3_000;

/// Folder at this path.
pub(crate) struct OsFolder(pub(crate) PathBuf);

impl Folder for OsFolder {
    fn names(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.0)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        Ok(self.0.join(name).metadata()?.len())
    }

    fn open(&self, name: &str, access: Access) -> io::Result<Box<dyn File>> {
        let path = self.0.join(name);
        let file = match access {
            Access::Read => fs::File::open(&path),
            Access::Write => with_descriptor(|| OpenOptions::new().read(true).write(true).open(&path)),
            Access::Create => with_descriptor(|| private().open(&path)),
            Access::Replace => with_descriptor(|| private().truncate(true).open(&path)),
        };
        Ok(Box::new(OsFile(file?)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        with_descriptor(|| sync_new(&[&self.0]))
    }

    fn space(&self) -> io::Result<Space> {
        space(&self.0)
    }

    fn page_size(&self) -> u64 {
        PAGE_SIZE
    }

    fn salt(&self) -> u64 {
        RandomState::new().hash_one(&self.0)
    }

    fn open_files_max(&self) -> NonZeroUsize {
        NonZeroUsize::new(journal_descriptors() as usize).unwrap_or(NonZeroUsize::MIN)
    }
}

/// Returns the maximum number of journal files that stay open for readers.
pub fn journal_descriptors() -> u64 {
    getrlimit(Resource::Nofile).current.map_or(u64::MAX, |limit| limit / 8).min(OPEN_FILES_MAX)
}

/// Runs `work`, which opens a file, again while the process has no free descriptor. It is for work whose
/// failure would stop the node.
pub fn with_descriptor<T>(work: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..DESCRIPTOR_TRIES_MAX {
        match work() {
            Err(error) if is_out_of_descriptors(&error) => thread::sleep(DESCRIPTOR_PAUSE),
            done => return done,
        }
    }
    work()
}

/// File with this descriptor.
pub(crate) struct OsFile(pub(crate) fs::File);

impl File for OsFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(bytes, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn write_nothing(&self) -> io::Result<()> {
        self.0.write_at(&[], 0).map(drop)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.0.set_len(size)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        match platform::allocate(&self.0, size) {
            Err(Errno::OPNOTSUPP | Errno::NOSPC) => Ok(()),
            allocated => Ok(allocated?),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    fn drop_cache(&self, offset: u64) {
        let _ = platform::drop_cache(&self.0, offset, None);
    }
}

/// Monotonic clock, and a thread for each job.
pub(crate) struct OsScheduler {
    opened_at: Instant,
}

impl OsScheduler {
    pub(crate) fn new() -> Self {
        Self { opened_at: Instant::now() }
    }
}

impl Scheduler for OsScheduler {
    fn now(&self) -> Duration {
        self.opened_at.elapsed()
    }

    fn spawn(&self, job: Job) -> io::Result<Job> {
        let thread = thread::Builder::new().name("database".to_owned()).spawn(job)?;
        // The job catches its panics.
        Ok(Box::new(move || drop(thread.join())))
    }

    fn while_syncing(
        &self,
        sync: &(dyn Fn() -> io::Result<()> + Sync),
        work: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        while_syncing(sync, work)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allocation_extends_a_file_and_never_shortens_it() {
        let file = OsFile(tempfile::tempfile().unwrap());
        for size in [2 * PAGE_SIZE, PAGE_SIZE] {
            file.allocate(size).unwrap();
            assert_eq!(file.size().unwrap(), 2 * PAGE_SIZE);
        }
    }
}
