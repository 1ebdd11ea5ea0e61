//! Folder with a file for each key. The key is the file's path below the folder, and the value its exact bytes.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use kv_client::api::VALUE_SIZE_MAX;

use super::budget::Budget;
use super::content::{Content, Pair, quoted};
use crate::cli::io::staged;

/// Reads all files below a folder.
pub(crate) fn read(folder: &Path, budget: Budget) -> anyhow::Result<Content> {
    let root = fs::canonicalize(folder)?;
    ensure!(
        !root.file_name().is_some_and(|name| staged::is_unfinished(name.as_bytes())),
        "it is what an unfinished export has left behind"
    );
    let mut walk =
        Walk { root: root.clone(), open: Vec::new(), linked_count: 0, content: Content::new(budget) };
    walk.read_folder(root, Path::new(""))?;
    Ok(walk.content)
}

struct Walk {
    root: PathBuf,
    /// Real paths of the folders that are being read, outermost first.
    open: Vec<PathBuf>,
    /// Number of links to folders that were followed.
    linked_count: usize,
    content: Content,
}

impl Walk {
    /// Reads the folder with the real path `folder`, whose files have keys below `key`.
    fn read_folder(&mut self, folder: PathBuf, key: &Path) -> anyhow::Result<()> {
        let entries = fs::read_dir(&folder).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut entries = entries.with_context(|| format!("cannot read {}", shown(&folder)))?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        self.open.push(folder);
        for entry in entries {
            let key = key.join(entry.file_name());
            if is_left_out(entry.file_name().as_bytes()) {
                continue;
            }
            let is_link = entry.file_type()?.is_symlink();
            let path = if is_link { self.follow(&entry.path(), &key)? } else { entry.path() };
            let metadata = fs::metadata(&path).with_context(|| format!("cannot read {}", shown(&key)))?;
            if metadata.is_dir() {
                self.read_folder(path, &key)?;
            } else {
                ensure!(metadata.is_file(), "{} is not a regular file", shown(&key));
                let value = read_file(&path).with_context(|| format!("cannot read {}", shown(&key)))?;
                self.content.add(Pair::new(0, key.as_os_str().as_bytes().to_vec(), value))?;
            }
        }
        self.open.pop();
        Ok(())
    }

    /// Returns the real path of a link. A folder from someone else must not put other files into the store.
    fn follow(&mut self, link: &Path, key: &Path) -> anyhow::Result<PathBuf> {
        let path =
            fs::canonicalize(link).with_context(|| format!("cannot follow the link {}", shown(key)))?;
        ensure!(path.starts_with(&self.root), "the link {} leads out of the directory", shown(key));
        ensure!(!self.open.contains(&path), "the link {} leads in a circle", shown(key));
        self.linked_count += usize::from(path.is_dir());
        ensure!(self.linked_count <= LINKED_MAX, "more than {LINKED_MAX} links lead to directories");
        Ok(path)
    }
}

fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut value = Vec::new();
    File::open(path)?.take(VALUE_SIZE_MAX as u64 + 1).read_to_end(&mut value)?;
    ensure!(value.len() <= VALUE_SIZE_MAX, "it is larger than the limit of {VALUE_SIZE_MAX} bytes");
    value.shrink_to_fit();
    Ok(value)
}

/// Returns whether a name belongs to a tool: Git, the Finder, an unfinished export, or Kubernetes, which keeps the files of a
/// volume in `..data` and links to them.
fn is_left_out(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b".git")
        || matches!(name, b".gitkeep" | b".DS_Store" | [b'.', b'.', ..])
        || staged::is_unfinished(name)
}

fn shown(path: &Path) -> String {
    quoted(path.as_os_str().as_bytes())
}

/// Checks that each key is a path inside a folder, and that [`read`] finds it. The keys must be in ascending order.
pub(crate) fn check(pairs: &[Pair]) -> anyhow::Result<()> {
    for Pair { key, .. } in pairs {
        ensure!(
            !key.starts_with(b"/"),
            "the key {} begins with `/` (--strip-prefix removes the prefix)",
            quoted(key)
        );
        let mut end = 0;
        for name in key.split(|byte| *byte == b'/') {
            let is_name = !matches!(name, b"" | b".") && name.len() <= NAME_SIZE_MAX && !name.contains(&0);
            if !is_name || is_left_out(name) {
                bail!("the key {} has the part {}, which cannot name a file", quoted(key), quoted(name));
            }
            end += name.len();
            let path = &key[..end];
            if end < key.len() && pairs.binary_search_by(|other| other.key[..].cmp(path)).is_ok() {
                bail!("{} would be both a file and the directory of {}", quoted(path), quoted(key));
            }
            end += 1;
        }
    }
    Ok(())
}

/// Writer of the files in a new folder.
pub(crate) struct Files<'a> {
    root: &'a Path,
    /// Folder of the last file, below the root.
    last: PathBuf,
}

impl<'a> Files<'a> {
    pub(crate) fn new(root: &'a Path) -> Self {
        Self { root, last: PathBuf::new() }
    }

    /// Writes the file of a key that has passed [`check`]. The keys must come in ascending order.
    pub(crate) fn write(&mut self, pair: &Pair) -> io::Result<()> {
        let key = Path::new(OsStr::from_bytes(&pair.key));
        let parent = key.parent().unwrap_or_else(|| Path::new(""));
        // The keys of a folder are adjacent, so each folder and file is new. If one exists, the file system takes two
        // names for the same, such as `a` and `A`, and that must fail.
        let mut folder = PathBuf::new();
        for name in parent {
            folder.push(name);
            if !self.last.starts_with(&folder) {
                DirBuilder::new().mode(0o700).create(self.root.join(&folder))?;
            }
        }
        self.last = folder;
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(self.root.join(key))?;
        file.write_all(&pair.value)
    }
}

/// Maximum size of a file's name in bytes, on the usual file systems.
const NAME_SIZE_MAX: usize = 255;
/// Maximum number of links to folders. Links to folders with links multiply the keys.
const LINKED_MAX: usize = 10_000;
