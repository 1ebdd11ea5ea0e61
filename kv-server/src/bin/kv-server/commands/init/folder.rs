//! Folder with all files of a cluster. New subfolders appear complete or not at all, and no file is ever lost.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use kv_client::calendar;
use rpc_core::driver::key_file;
use rpc_core::security::{KeySet, SharedKey};

use super::host::Host;
use crate::credentials::text_file::{self, Content};
use crate::process::exit::Exit;

/// Default of `--dir`.
pub(super) const DEFAULT: &str = "kv-cluster";
/// Subfolder of the administrator.
pub(super) const ADMIN: &str = "admin";
/// Subfolder with a folder for each client certificate.
pub(super) const CLIENTS: &str = "clients";
/// Subfolder with the certificates that were renewed.
pub(super) const REPLACED: &str = "replaced";

/// Open folder. The paths that its methods take are relative to it.
pub(super) struct Folder {
    path: PathBuf,
    /// Keeps a second `init` waiting.
    _lock: File,
}

impl Folder {
    /// Opens an empty folder, which is created if it is missing.
    pub(super) fn create(path: &Path) -> Result<Self, Exit> {
        if path.exists() && !path.is_dir() {
            return Err(refusal(path, "it is not a directory"));
        }
        create_private(path).map_err(at(path))?;
        let folder = Self::lock(path)?;
        if path.join(ADMIN).exists() {
            let problem = "it has a cluster already, and nothing is overwritten: use --add, --client or --renew, \
                           or --dir for another cluster";
            return Err(refusal(path, problem));
        }
        for entry in fs::read_dir(path).map_err(at(path))? {
            if entry.map_err(at(path))?.file_name() != UNFINISHED {
                return Err(refusal(
                    path,
                    "it is not empty, and nothing is overwritten: name a new directory with --dir",
                ));
            }
        }
        Ok(folder)
    }

    /// Opens the folder of an earlier run.
    pub(super) fn open(path: &Path) -> Result<Self, Exit> {
        match fs::metadata(path.join(ADMIN)) {
            Ok(_) => Self::lock(path),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(refusal(
                path,
                "it has no cluster: name the directory that `kv-server init` wrote with --dir",
            )),
            Err(error) => Err(at(path)(error)),
        }
    }

    fn lock(path: &Path) -> Result<Self, Exit> {
        let lock = File::open(path).map_err(at(path))?;
        // Some network file systems cannot lock a folder. Existing files are safe without the lock, too.
        let _ = lock.lock();
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads and parses a text file. The error of `parse` continues a sentence about the file.
    pub(super) fn parse<T>(
        &self,
        file: &Path,
        content: Content,
        parse: impl FnOnce(&str) -> anyhow::Result<T>,
    ) -> Result<T, Exit> {
        let file = self.path.join(file);
        let text = text_file::read(&file, content);
        text.and_then(|text| parse(&text)).map_err(|problem| refusal(&file, &format!("it {problem:#}")))
    }

    /// Returns the text of a key file, which has two keys while they are being changed.
    pub(super) fn read_key(&self, file: &Path) -> Result<String, Exit> {
        let keys: KeySet<SharedKey> = key_file::read_as(&self.path.join(file)).map_err(Exit::KeyFile)?;
        Ok(keys.to_text())
    }

    /// Returns the sorted names of the folders in `parent`, without hidden ones. `parent` may be missing.
    pub(super) fn subfolders(&self, parent: &Path) -> Result<Vec<String>, Exit> {
        let parent = self.path.join(parent);
        if !parent.exists() {
            return Ok(Vec::new());
        }
        let mut names = Vec::new();
        for entry in fs::read_dir(&parent).map_err(at(&parent))? {
            let entry = entry.map_err(at(&parent))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.path().is_dir() && !name.starts_with('.') {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    /// Returns the values that `--tls-name` had in earlier runs.
    pub(super) fn tls_names(&self) -> Result<Vec<Host>, Exit> {
        if !self.path.join(TLS_NAMES).exists() {
            return Ok(Vec::new());
        }
        let host = |name: &str| name.parse::<Host>().context("has a wrong name");
        self.parse(Path::new(TLS_NAMES), Content::Public, |text| text.split_whitespace().map(host).collect())
    }

    /// Records values of `--tls-name` for later runs.
    pub(super) fn add_tls_names(&self, names: &[Host]) -> Result<(), Exit> {
        let known = self.tls_names()?;
        let path = self.path.join(TLS_NAMES);
        for name in names.iter().filter(|name| !known.contains(name)) {
            let mut file = OpenOptions::new().create(true).append(true).open(&path).map_err(at(&path))?;
            // An editor may have left the last line without its end.
            write!(file, "\n{name}\n").and_then(|()| file.sync_all()).map_err(at(&path))?;
        }
        Ok(())
    }

    /// Writes new subfolders. If one of them exists, none is written.
    pub(super) fn add(&self, drafts: &[Draft]) -> Result<(), Exit> {
        for draft in drafts {
            let target = self.path.join(&draft.place);
            if target.symlink_metadata().is_ok() {
                return Err(refusal(&target, "it exists already, and is not overwritten"));
            }
        }
        let staging = self.staging()?;
        for draft in drafts {
            for DraftFile { name, text, content } in &draft.files {
                staging.write(&draft.place.join(name), text, *content)?;
            }
        }
        for draft in drafts {
            staging.publish(&draft.place, &self.path)?;
        }
        Ok(())
    }

    /// Replaces public files with these texts. Each keeps its owner and mode. Returns the folder that keeps the old ones.
    pub(super) fn replace(&self, files: &[(PathBuf, String)], now_ms: u64) -> Result<PathBuf, Exit> {
        let kept = Path::new(REPLACED).join(calendar::rfc3339(now_ms).replace(':', ""));
        let staging = self.staging()?;
        for (file, text) in files {
            staging.write(file, text, Content::Public)?;
            if self.path.join(file).exists() {
                let old = self.parse(file, Content::Public, |text| Ok(text.to_owned()))?;
                staging.write(&kept.join(file), &old, Content::Public)?;
                staging.inherit(file, &self.path)?;
            }
        }
        // The copies come first, so that an interruption loses nothing.
        if staging.0.join(&kept).exists() {
            staging.publish(&kept, &self.path)?;
        }
        for (file, _) in files {
            staging.publish(file, &self.path)?;
        }
        Ok(self.path.join(kept))
    }

    /// Returns an empty staging folder. It removes what an interrupted run has left there.
    fn staging(&self) -> Result<Staging, Exit> {
        let path = self.path.join(UNFINISHED);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(at(&path)(error)),
            _ => Ok(Staging(path)),
        }
    }
}

/// Subfolder that is not written yet.
pub(super) struct Draft {
    place: PathBuf,
    files: Vec<DraftFile>,
}

struct DraftFile {
    name: &'static str,
    text: String,
    content: Content,
}

impl Draft {
    pub(super) fn new(place: &Path) -> Self {
        Self { place: place.to_owned(), files: Vec::new() }
    }

    pub(super) fn add(&mut self, name: &'static str, text: String, content: Content) {
        self.files.push(DraftFile { name, text, content });
    }
}

/// Hidden folder in which files are written before they move to their place. It is removed when it is dropped.
struct Staging(PathBuf);

impl Staging {
    fn write(&self, file: &Path, text: &str, content: Content) -> Result<(), Exit> {
        let path = self.0.join(file);
        let mode = match content {
            Content::Public => 0o644,
            Content::Secret => 0o600,
        };
        let write = || {
            let parent = path.parent().unwrap_or(&self.0);
            create_private(parent)?;
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
            // Whatever the umask is, the user of the service must be able to read the public files that root copies.
            file.set_permissions(Permissions::from_mode(mode))?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            File::open(parent)?.sync_all()
        };
        write().map_err(at(&path))
    }

    /// Gives a file the owner and mode of the one at the same place in `folder`.
    fn inherit(&self, file: &Path, folder: &Path) -> Result<(), Exit> {
        let replaced = folder.join(file);
        let inherit =
            || kv_client::ownership::inherit(&File::open(self.0.join(file))?, &fs::metadata(&replaced)?);
        inherit().map_err(at(&replaced))
    }

    /// Moves a file or a folder to the same place in `folder`.
    fn publish(&self, place: &Path, folder: &Path) -> Result<(), Exit> {
        let target = folder.join(place);
        let publish = || {
            let parent = target.parent().unwrap_or(folder);
            create_private(parent)?;
            fs::rename(self.0.join(place), &target)?;
            File::open(parent)?.sync_all()
        };
        publish().map_err(at(&target))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The next run tries again.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Creates the missing folders of a path, for their owner only.
fn create_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Returns the error that a file or folder has this problem.
pub(super) fn refusal(path: &Path, problem: &str) -> Exit {
    at(path)(io::Error::other(problem))
}

fn at(path: &Path) -> impl Fn(io::Error) -> Exit {
    move |error| Exit::File { file: path.to_owned(), error }
}

const UNFINISHED: &str = ".unfinished";
const TLS_NAMES: &str = "admin/tls-names";
