//! File or folder that is written under a temporary name, and gets its own only when it is complete.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use kv_client::ownership;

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
    /// File that may take the place of an existing one.
    AnyFile,
    /// Folder that may take the place of an empty one.
    Folder,
}

impl Staged {
    /// Creates the temporary file or folder beside `path`, or beside its target if it is a symbolic link.
    ///
    /// It has the owner, group and mode of the one that it will replace. A new one gets `mode`, less the umask.
    pub(crate) fn create(path: &Path, kind: Kind, mode: u32, random: u64) -> anyhow::Result<Self> {
        // This drops a slash at the end.
        let mut path: PathBuf = path.components().collect();
        ensure!(path.file_name().is_some(), "name a new file or directory");
        let replaced = match fs::metadata(&path) {
            Ok(found) => Some(found),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error.into()),
        };
        // The system has followed the link first, because it refuses a stranger's link in a directory such as `/tmp`.
        if path.is_symlink() {
            path = fs::canonicalize(&path).context("cannot follow the link")?;
        }
        match (&replaced, kind) {
            (Some(found), Kind::Folder) => {
                let is_empty = found.is_dir() && fs::read_dir(&path)?.next().is_none();
                ensure!(is_empty, "it exists already; name a new or an empty directory");
            }
            // A rename would replace the device itself.
            (Some(found), _) if !found.is_file() => bail!("it exists already, and is not a regular file"),
            (Some(_), Kind::NewFile) => bail!("it exists already; --force replaces it"),
            (Some(_), Kind::AnyFile) | (None, _) => {}
        }

        let part = path.with_file_name(format!(".kv-client-{random:016x}.part"));
        let handle = match kind {
            Kind::Folder => DirBuilder::new().mode(mode).create(&part).and_then(|()| File::open(&part))?,
            _ => OpenOptions::new().write(true).create_new(true).mode(mode).open(&part)?,
        };
        let staged = Self { path, part, handle, kind };
        if let Some(replaced) = &replaced {
            ownership::inherit(&staged.handle, replaced)?;
        }
        Ok(staged)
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

/// Returns whether a file or a folder has the name that it has until it is complete.
pub(crate) fn is_unfinished(name: &[u8]) -> bool {
    name.starts_with(b".kv-client-") && name.ends_with(b".part")
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};

    use super::*;

    fn access(path: &Path) -> (u32, u32, u32) {
        let found = fs::metadata(path).unwrap();
        (found.uid(), found.gid(), found.mode())
    }

    #[test]
    fn a_replacement_keeps_the_owner_the_mode_and_a_link() {
        let folder = tempfile::tempdir().unwrap();
        for kind in [Kind::AnyFile, Kind::Folder] {
            let path = folder.path().join(format!("{kind:?}"));
            let link = path.with_extension("link");
            symlink(&path, &link).unwrap();
            if kind == Kind::Folder { fs::create_dir(&path) } else { fs::write(&path, "old") }.unwrap();
            // Only root can give a file away. For other users, this tests the mode.
            let _ = chown(&path, Some(1234), Some(5678));
            fs::set_permissions(&path, fs::Permissions::from_mode(0o750)).unwrap();
            let before = access(&path);

            let staged = Staged::create(&link, kind, 0o700, 7).unwrap();
            if kind == Kind::AnyFile {
                staged.file().write_all(b"new").unwrap();
            }
            staged.publish().unwrap();
            assert_eq!(access(&path), before);
            assert!(link.is_symlink());
        }
        assert_eq!(fs::read(folder.path().join("AnyFile")).unwrap(), b"new");
    }
}
