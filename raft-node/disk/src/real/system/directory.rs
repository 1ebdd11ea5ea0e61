//! Files beside the store, in a plain directory.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rpc_core::runtime::BoxFuture;

use super::bad_blocks;
use super::folder::{private, space, sync_new};
use super::os::OsFile;
use crate::plant;
use crate::{Files, Space};

/// Files of one folder.
pub(crate) struct Directory {
    pub(crate) folder: PathBuf,
    /// Space in bytes that must stay free, and is not reported as available.
    pub(crate) kept_free: u64,
}

impl Directory {
    pub(crate) fn path(&self, name: &str) -> io::Result<PathBuf> {
        if name.is_empty() || name.contains(['/', '\\']) || name == "." || name == ".." {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("`{name}` is no file name")));
        }
        Ok(self.folder.join(name))
    }
}

/// Removes the unfinished files in the data folder `folder`, which each start removes later.
pub(crate) fn remove_unfinished(folder: &Path) -> io::Result<()> {
    let Ok(files) = fs::read_dir(folder.join("files")) else { return Ok(()) };
    for file in files {
        let path = file?.path();
        if path.extension().is_some_and(|ending| ending == "tmp") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

impl Files for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        let names =
            fs::read_dir(&self.folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names: Vec<String> = names.collect::<io::Result<_>>()?;
        names.sort_unstable();
        Ok(names)
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        Ok(fs::metadata(self.path(name)?)?.len())
    }

    fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        let file = File::open(self.path(name)?)?;
        let remaining = file.metadata()?.len().saturating_sub(offset);
        let mut bytes = vec![0; length.min(usize::try_from(remaining).unwrap_or(usize::MAX))];
        bad_blocks::read(&OsFile(file), &mut bytes, offset)?;
        Ok(bytes.into())
    }

    fn create(&self, name: &str) -> io::Result<()> {
        private().truncate(true).open(self.path(name)?).map(drop)
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        OpenOptions::new().write(true).open(self.path(name)?)?.write_all_at(bytes, offset)
    }

    fn sync(&self, name: &str) -> BoxFuture<io::Result<()>> {
        let path = self.path(name);
        Box::pin(async move {
            if plant::NO_FILE_SYNC.is_planted() {
                return Ok(());
            }
            File::open(path?)?.sync_all()
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from)?, self.path(to)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path(name)?) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn sync_directory(&self) -> BoxFuture<io::Result<()>> {
        let folder = self.folder.clone();
        Box::pin(async move { sync_new(&[&folder]) })
    }

    fn space(&self) -> io::Result<Space> {
        let Space { free, total } = space(&self.folder)?;
        Ok(Space { free: free.saturating_sub(self.kept_free), total })
    }
}
