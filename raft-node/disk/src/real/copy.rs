//! Copy-on-write view of a data folder, for commands that must leave the folder as it is.
//!
//! Opening a store writes: sled saves a snapshot, and the journal repairs its end. These writes go to a scratch
//! folder. sled opens its files by itself, so they are copied. The journal and the snapshots, which have most of the
//! bytes, are symbolic links there, and each link is replaced by a copy before its first write.

use std::fs;
use std::io;
use std::num::NonZeroUsize;
use std::os::unix::fs::symlink;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use rpc_core::runtime::BoxFuture;

use super::super::{Disk, Files, Space};
use super::database::engine::Engine;
use super::database::sled_files;
use super::journal::journal_files;
use super::journal::mark::{self, Mark};
use super::new_folder;
use super::opening::new_size;
use super::store::JournaledStore;
use super::system::directory::Directory;
use super::system::error::OpenError;
use super::system::folder::{create_private_folder, private, space};
use super::system::lock::Lock;
use super::system::os::{OsFile, OsFolder, OsScheduler};
use super::system::seams::{Access, File, Folder};
use super::system::{bad_blocks, sizes};

/// Data folder that is only read. No node starts in it while this value or its copy exists.
pub struct Original {
    folder: PathBuf,
    /// `None` for a folder without a lock file, such as one that was set aside.
    lock: Option<Lock>,
    /// Size in bytes of sled's files.
    database_size: u64,
    is_mark_given_up: bool,
}

impl Original {
    /// Locks `folder` for reading.
    ///
    /// # Errors
    /// Fails if a node uses the folder, or if it does not have the complete data of one.
    pub fn lock(folder: &Path) -> Result<Self, OpenError> {
        let unusable = |error| OpenError::Unusable { folder: folder.to_owned(), error };
        let lock = Lock::share(folder)?;
        new_folder::check_complete(folder)?;
        let sled = folder.join("sled");
        if !sled.is_dir() {
            return Err(unusable(io::Error::new(io::ErrorKind::NotFound, "there is no node's data")));
        }

        let mut database_size = 0;
        for file in files_in(&sled).map_err(unusable)? {
            database_size += file.metadata().map_err(unusable)?.len();
        }
        Ok(Self { folder: folder.to_owned(), lock, database_size, is_mark_given_up: false })
    }

    /// Lets copies open although the file `SYNCED` is lost, and returns whether it is. Nothing then shows whether the journal has
    /// lost its end too.
    pub fn give_up_lost_mark(&mut self) -> bool {
        self.is_mark_given_up = Mark::peek(&OsFolder(self.folder.clone())).is_none();
        self.is_mark_given_up
    }

    /// Checks that the disk of `scratch` has room for a copy, and for the writes that open it.
    ///
    /// # Errors
    /// The error says how much is needed.
    pub fn check_room(&self, scratch: &Path) -> io::Result<()> {
        let found = space(scratch)?;
        let needed = self.database_size + new_size(sizes::journal(found), found);
        if found.free < needed {
            let reason = format!("{} bytes are free, {needed} are needed", found.free);
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        Ok(())
    }

    /// Opens a disk with the data of this folder. Its writes go to the empty folder `scratch`, which the caller removes.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_copy(&self, scratch: &Path) -> Result<Disk, OpenError> {
        let failed = |error| OpenError::of(&self.folder, error);
        self.fill(scratch).map_err(failed)?;

        let engine = match Engine::open(&scratch.join("sled"), Lock::take(scratch)?) {
            Err(OpenError::Damaged { what, .. }) => {
                return Err(OpenError::Damaged { folder: self.folder.join("sled"), what });
            }
            opened => opened?,
        };
        let journal = LinkedJournal { links: OsFolder(scratch.to_owned()), _lock: self.lock.clone() };
        let journal_size = sizes::journal(space(scratch).map_err(failed)?);
        let store =
            JournaledStore::open_on(engine, Arc::new(journal), Arc::new(OsScheduler::new()), journal_size);
        let files = LinkedFiles(Directory { folder: scratch.join("files"), kept_free: 0 });
        Ok(Disk { store: Arc::new(store.map_err(failed)?), files: Arc::new(files) })
    }

    fn fill(&self, scratch: &Path) -> io::Result<()> {
        let folder = path::absolute(&self.folder)?;
        let in_scratch =
            |file: &Path| file.strip_prefix(&folder).map(|name| scratch.join(name)).map_err(io::Error::other);

        // After a failed sync, a start also reads what the disk has, and not what the kernel has cached.
        if let Some(lock) = &self.lock
            && lock.has_failed_sync()?
        {
            sled_files::reread(&folder.join("sled/db"))?;
        }
        for name in ["sled", "sled/blobs"] {
            create_private_folder(&scratch.join(name))?;
            for file in files_in(&folder.join(name))? {
                copy(&file, &in_scratch(&file)?)?;
            }
        }

        create_private_folder(&scratch.join("files"))?;
        let mut linked = journal_files::paths(&folder)?;
        linked.extend(files_in(&folder.join("files"))?);
        if self.is_mark_given_up {
            fs::write(scratch.join(mark::FILE), Mark::blank())?;
        } else if folder.join(mark::FILE).exists() {
            linked.push(folder.join(mark::FILE));
        }
        for file in linked {
            symlink(&file, in_scratch(&file)?)?;
        }
        Ok(())
    }
}

/// Returns the regular files in `folder`; none if it does not exist.
fn files_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    if folder.try_exists()? {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.metadata()?.is_file() {
                files.push(path);
            }
        }
    }
    Ok(files)
}

/// Copies a file without its mode, which may forbid writing.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    bad_blocks::copy(fs::File::open(from)?, private().create_new(true).open(to)?)
}

/// Replaces `path` by a copy of its target, if it is a link.
fn detach(path: &Path) -> io::Result<()> {
    if !path.is_symlink() {
        return Ok(());
    }
    // Another thread may be reading the file, so the copy gets its name when it is complete.
    let unfinished = path.with_added_extension("copy");
    copy(path, &unfinished)?;
    fs::rename(unfinished, path)
}

/// Journal files that are links until they are written.
struct LinkedJournal {
    links: OsFolder,
    /// Keeps nodes from changing the targets of the links.
    _lock: Option<Lock>,
}

impl Folder for LinkedJournal {
    fn names(&self) -> io::Result<Vec<String>> {
        self.links.names()
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        self.links.size(name)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<Box<dyn File>> {
        let path = self.links.0.join(name);
        if access != Access::Replace && path.is_symlink() {
            return Ok(Box::new(LinkedFile(path)));
        }
        detach(&path)?;
        self.links.open(name, access)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.links.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.links.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn space(&self) -> io::Result<Space> {
        self.links.space()
    }

    fn page_size(&self) -> u64 {
        self.links.page_size()
    }

    fn salt(&self) -> u64 {
        self.links.salt()
    }

    fn open_files_max(&self) -> NonZeroUsize {
        self.links.open_files_max()
    }
}

/// Journal file that was a link when it was opened. It keeps no descriptor, which would miss the writes to a later copy.
struct LinkedFile(PathBuf);

impl LinkedFile {
    fn writable(&self) -> io::Result<OsFile> {
        detach(&self.0)?;
        private().open(&self.0).map(OsFile)
    }
}

impl File for LinkedFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        OsFile(fs::File::open(&self.0)?).read_exact_at(bytes, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.writable()?.write_all_at(bytes, offset)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.writable()?.set_len(size)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        self.writable()?.allocate(size)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Files beside the store that are links until they are written.
struct LinkedFiles(Directory);

impl Files for LinkedFiles {
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        self.0.size(name)
    }

    fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        self.0.read(name, offset, length)
    }

    fn create(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)?;
        self.0.create(name)
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        detach(&self.0.path(name)?)?;
        self.0.write(name, offset, bytes)
    }

    fn sync(&self, _name: &str) -> BoxFuture<io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn sync_directory(&self) -> BoxFuture<io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn space(&self) -> io::Result<Space> {
        self.0.space()
    }
}
