//! File or folder of an export. It is written under a temporary name, and gets its own only when it is complete.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

use super::platform::sync_files;

/// Incomplete file or folder. It is removed with this value, also if a signal ends the command.
pub(crate) struct Staged {
    path: PathBuf,
    part: PathBuf,
    /// The file, or the folder itself.
    handle: File,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    NewFile,
    /// File that takes the place of an existing one.
    AnyFile,
    Folder,
}

impl Staged {
    /// Creates the temporary file or folder beside `path`. Only its owner may read it, since values can be secrets.
    pub(crate) fn create(path: &Path, kind: Kind, random: u64) -> anyhow::Result<Self> {
        // This drops a slash at the end, with which the system would follow a link.
        let path: PathBuf = path.components().collect();
        ensure!(path.file_name().is_some(), "name a new file or directory");
        match (fs::symlink_metadata(&path), kind) {
            (Err(error), _) if error.kind() == io::ErrorKind::NotFound => {}
            (Err(error), _) => return Err(error.into()),
            (Ok(found), Kind::Folder) => {
                let is_empty = found.is_dir() && fs::read_dir(&path)?.next().is_none();
                ensure!(is_empty, "it exists already; name a new or an empty directory");
            }
            // A rename would replace the link or the device itself.
            (Ok(found), _) if !found.is_file() => bail!("it exists already, and is not a regular file"),
            (Ok(_), Kind::NewFile) => bail!("it exists already; --force replaces it"),
            (Ok(_), Kind::AnyFile) => {}
        }
        let part = path.with_file_name(format!(".kv-export-{random:016x}.part"));
        let handle = match kind {
            Kind::Folder => DirBuilder::new().mode(0o700).create(&part).and_then(|()| File::open(&part))?,
            _ => OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part)?,
        };
        Ok(Self { path, part, handle, kind })
    }

    pub(crate) fn file(&self) -> &File {
        &self.handle
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.part
    }

    /// Makes the content durable, and then gives it its name.
    pub(crate) fn publish(self) -> anyhow::Result<()> {
        match self.kind {
            Kind::Folder => sync_files(&self.part, &self.handle)?,
            _ => self.handle.sync_all()?,
        }
        // Unlike a rename, a link fails if the file was created meanwhile. Some file systems have no links.
        if self.kind != Kind::NewFile || fs::hard_link(&self.part, &self.path).is_err() {
            ensure!(
                self.kind != Kind::NewFile || fs::symlink_metadata(&self.path).is_err(),
                "it exists already"
            );
            fs::rename(&self.part, &self.path)?;
        }
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let parent = File::open(parent.unwrap_or_else(|| Path::new(".")));
        drop(self);
        parent
            .and_then(|parent| parent.sync_all())
            .context("it is complete, but its directory cannot be synced")
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let _ = match self.kind {
            Kind::Folder => fs::remove_dir_all(&self.part),
            _ => fs::remove_file(&self.part),
        };
    }
}
