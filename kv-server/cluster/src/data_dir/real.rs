//! A data directory on a real file system.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use raft_node::disk::real::{self, NewFolder, OpenError};
use raft_node::disk::{Disk, Files};

use super::names::{DATABASE, FILES, TEMPORARY, WAL};
use super::volume::{DiskSpace, Volume};

/// Data directory at a path.
#[derive(Clone, Debug)]
pub struct Directory {
    /// Path of the directory.
    pub path: PathBuf,
    /// Directory in which etcd has its write-ahead log.
    pub wal: PathBuf,
}

impl Directory {
    /// Returns the directory at `path`, with etcd's log in its default place.
    pub fn at(path: &Path) -> Self {
        Self { path: path.to_owned(), wal: path.join(WAL) }
    }
}

impl Volume for Directory {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in if_present(fs::read_dir(self.path.join(dir)))?.into_iter().flatten() {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn size(&self, file: &str) -> Option<u64> {
        self.path.join(file).metadata().ok().filter(fs::Metadata::is_file).map(|file| file.len())
    }

    fn modified(&self, path: &str) -> Option<Duration> {
        let time = self.path.join(path).metadata().ok()?.modified().ok()?;
        Some(time.duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    fn read(&self, file: &str) -> io::Result<Option<String>> {
        let bytes = if_present(fs::read(self.path.join(file))).map_err(|error| named(file, &error))?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    fn write(&self, file: &str, text: &str) -> io::Result<()> {
        write(&self.path.join(file), text).map_err(|error| named(file, &error))
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        create_dir(&self.path.join(dir)).map_err(|error| named(dir, &error))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to)).map_err(|error| named(from, &error))?;
        sync_parent(&self.path.join(to))?;
        sync_parent(&self.path.join(from))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        let Some(found) = if_present(path.symlink_metadata())? else { return Ok(()) };
        let removed = if found.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(|error| named(name, &error))?;
        sync_parent(&path)
    }

    fn lock(&self) -> Result<Box<dyn Send>, OpenError> {
        Ok(Box::new(real::lock(&self.path)?))
    }

    fn files(&self, dir: &str) -> Option<Arc<dyn Files>> {
        Some(real::files(&self.path.join(dir).join(FILES)))
    }

    fn open(&self, dir: &str) -> Result<Disk, OpenError> {
        real::open_existing(&self.path.join(dir))
    }

    fn create(&self) -> Result<Disk, OpenError> {
        Ok(NewFolder::make_among_others(&self.path)?.disk().clone())
    }

    fn usage(&self, dir: &str) -> io::Result<u64> {
        usage(&self.path.join(dir))
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let (free, empty_node) = real::space_for_new(&self.path, 1)?;
        Ok(DiskSpace { free, empty_node })
    }

    fn etcd_version(&self) -> Option<String> {
        kv_etcd_file::folder::version(&self.path.join(DATABASE)).ok()
    }

    fn etcd_contents(&self) -> Option<String> {
        kv_etcd_file::folder::contents(&self.path.join(DATABASE), &self.wal).ok()
    }

    fn is_etcd_restored(&self) -> bool {
        kv_etcd_file::folder::is_restored(&self.wal)
    }
}

/// Returns the number of bytes that the files in a directory take.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn usage(dir: &Path) -> io::Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let taken = entry.metadata().and_then(|metadata| match metadata.is_dir() {
            true => usage(&entry.path()),
            false => Ok(metadata.blocks() * BLOCK_SIZE),
        });
        match taken {
            // The node has removed it meanwhile, or it is the `lost+found` of a volume.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {}
            taken => sum += taken?,
        }
    }
    Ok(sum)
}

/// Creates or replaces a file that only its owner can read.
fn write(file: &Path, text: &str) -> io::Result<()> {
    create_dir(parent(file))?;
    let temporary = file.with_extension(TEMPORARY);
    let mut written = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    written.write_all(text.as_bytes())?;
    written.sync_all()?;
    fs::rename(temporary, file)?;
    sync_parent(file)
}

fn create_dir(dir: &Path) -> io::Result<()> {
    let missing: Vec<&Path> =
        dir.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.exists()).collect();
    // The directories above a new data directory must stay open to the user who will own it.
    fs::create_dir_all(parent(dir))?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    missing.into_iter().try_for_each(sync_parent)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

/// Returns `None` for a path that does not exist. One that cannot become a data directory is reported when it is opened.
fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

fn named(path: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path}: {error}"))
}

/// Unit of the blocks that the system counts for a file, in bytes.
const BLOCK_SIZE: u64 = 512;
