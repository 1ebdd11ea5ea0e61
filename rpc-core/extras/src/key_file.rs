//! Key files. They are created with safe permissions, and refused if other users can read them.
//!
//! On Windows, a key file has the permissions of its folder, and they are not checked.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use rpc_core_transport::security::{KeyError, SharedKey};

use crate::platform;
use crate::shell::quote;
use crate::text_file::{self, InvalidText};

/// Maximum number of bytes read from a file. A key is much shorter.
const SIZE_MAX: u64 = 4_096;

/// Writes `key` to a new file that only its owner can read, and syncs it.
///
/// # Errors
/// Fails if the file already exists, which protects the key of a cluster, or cannot be written.
pub fn write(path: &Path, key: &SharedKey) -> Result<(), KeyFileError> {
    write_text(path, &key.to_text())
}

/// As [`write()`], for another kind of key.
///
/// # Errors
/// As [`write()`].
pub fn write_text(path: &Path, key: &str) -> Result<(), KeyFileError> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::AlreadyExists => KeyFileError::new(path, Problem::Exists),
        _ => KeyFileError::new(path, Problem::Write(error)),
    };
    let mut file = platform::create_private(path).map_err(failed)?;
    file.write_all(key.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)
}

/// Replaces the content of a key file, so that a reader or a crash finds either the earlier keys or `key`. The file
/// keeps its owner and permissions, and a symbolic link keeps pointing to it.
///
/// # Errors
/// Fails if the file does not exist, or its folder cannot be written. The file is then unchanged.
pub fn replace_text(path: &Path, key: &str) -> Result<(), KeyFileError> {
    replace(path, key).map_err(|error| KeyFileError::new(path, Problem::Write(error)))
}

fn replace(path: &Path, key: &str) -> io::Result<()> {
    let target = fs::canonicalize(path)?;
    let before = fs::metadata(&target)?;
    let Some(folder) = target.parent().filter(|_| before.is_file()) else {
        return Err(io::Error::other("it is not a regular file"));
    };
    let mut temporary = target.clone().into_os_string();
    temporary.push(format!(".{}.new", std::process::id()));
    let mut file = platform::create_private(Path::new(&temporary))?;
    let mut put_in_place = || {
        platform::copy_access(&before, &file)?;
        file.write_all(key.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, &target)
    };
    if let Err(error) = put_in_place() {
        // The first error is the one to report.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    platform::sync_folder(folder)
}

/// Reads the key of a cluster. Of two keys, it returns the old one: [`read_as`] returns both as a
/// [`KeySet`](rpc_core_transport::security::KeySet).
///
/// # Errors
/// Fails if the file cannot be read, is readable by other users, or contains no valid key.
pub fn read(path: &Path) -> Result<SharedKey, KeyFileError> {
    read_as(path)
}

/// As [`read`], for another kind of key.
///
/// # Errors
/// As [`read`].
pub fn read_as<K: FromStr<Err = KeyError>>(path: &Path) -> Result<K, KeyFileError> {
    let failed = |error| KeyFileError::new(path, Problem::Read(error));
    let file = match File::open(path) {
        Ok(file) => file,
        Err(_) if has_key(path) => return Err(KeyFileError::new(Path::new(""), Problem::KeyAsName)),
        Err(error) => return Err(failed(error)),
    };
    // Read from the open file, since the path may be replaced in the meantime.
    let metadata = file.metadata().map_err(failed)?;
    if metadata.is_dir() {
        return Err(failed(io::ErrorKind::IsADirectory.into()));
    }
    if let Some(mode) = platform::exposing_mode(&metadata) {
        return Err(KeyFileError::new(path, Problem::Readable { mode }));
    }
    let mut bytes = Vec::new();
    file.take(SIZE_MAX).read_to_end(&mut bytes).map_err(failed)?;
    let text =
        text_file::decode(&bytes, None).map_err(|error| KeyFileError::new(path, Problem::Text(error)))?;
    text.parse().map_err(|error| KeyFileError::new(path, Problem::NoKey(error)))
}

/// Returns whether a path contains a key, as after `KV_KEY_FILE=$(cat FILE)`. No error may repeat such a path.
fn has_key(path: &Path) -> bool {
    let is_key = |word: &str| word.len() == 64 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    path.file_name().is_some_and(|name| name.to_string_lossy().split_whitespace().any(is_key))
}

/// Key file that is read again and again.
#[derive(Debug)]
pub struct Watched<K> {
    path: PathBuf,
    /// Keys that were last found, or the text of the last error.
    last: Result<K, String>,
}

impl<K: FromStr<Err = KeyError> + Clone + PartialEq> Watched<K> {
    /// Begins to watch a file from which `keys` were read. Returns `None` for a pipe or a terminal, which can be read
    /// only once.
    pub fn new(path: &Path, keys: K) -> Option<Self> {
        // The process may change its working folder. Links stay: Kubernetes replaces their targets.
        let path = std::path::absolute(path).ok()?;
        let is_special = fs::metadata(&path).is_ok_and(|metadata| !metadata.is_file());
        (!is_special).then_some(Self { path, last: Ok(keys) })
    }

    /// Reads the file.
    ///
    /// # Errors
    /// As [`read`].
    pub fn read(&mut self) -> Result<K, KeyFileError> {
        let found = read_as::<K>(&self.path);
        self.last = found.as_ref().map(K::clone).map_err(KeyFileError::to_string);
        found
    }

    /// Reads the file. Returns `None` if it has the same keys as last time, or the same problem.
    pub fn read_if_changed(&mut self) -> Option<Result<K, KeyFileError>> {
        let before = self.last.clone();
        let found = self.read();
        (self.last != before).then_some(found)
    }
}

/// Error for a key file that cannot be used. Its message says what to do.
#[derive(Debug)]
pub struct KeyFileError {
    path: PathBuf,
    problem: Problem,
}

#[derive(Debug)]
enum Problem {
    Exists,
    Write(io::Error),
    Read(io::Error),
    Readable { mode: u32 },
    KeyAsName,
    Text(InvalidText),
    NoKey(KeyError),
}

impl KeyFileError {
    fn new(path: &Path, problem: Problem) -> Self {
        Self { path: path.to_owned(), problem }
    }
}

impl fmt::Display for KeyFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        match &self.problem {
            Problem::Exists => write!(f, "key file {path} is there already and is not overwritten"),
            Problem::Write(error) => write!(f, "key file {path} cannot be written: {error}"),
            Problem::Read(error) => write!(f, "key file {path} cannot be read: {error}"),
            Problem::Readable { mode } => {
                write!(
                    f,
                    "key file {path} can be read by other users (mode {mode:03o}): give a mounted secret the mode 0440, \
                     or type: chmod 600 {}",
                    quote(&self.path.to_string_lossy())
                )
            }
            Problem::KeyAsName => {
                f.write_str("a key was given in place of a key file: name the file instead")
            }
            Problem::Text(error) => write!(f, "key file {path} holds no key: {error}"),
            Problem::NoKey(error) => write!(f, "key file {path} holds no key: {error}"),
        }
    }
}

impl std::error::Error for KeyFileError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match &self.problem {
            Problem::Write(error) | Problem::Read(error) => Some(error),
            Problem::NoKey(error) => Some(error),
            Problem::Text(error) => Some(error),
            Problem::Exists | Problem::Readable { .. } | Problem::KeyAsName => None,
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_key_file_is_written_once_and_only_read_when_it_is_private() {
        let folder = std::env::temp_dir().join(format!("rpc-core-key-file-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let path = folder.join("key");
        let key = SharedKey::new([9; 32]);
        write(&path, &key).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(read(&path).unwrap(), key);
        let again = write(&path, &SharedKey::new([8; 32])).unwrap_err().to_string();
        assert!(again.contains("is not overwritten"), "{again}");
        assert_eq!(read(&path).unwrap(), key);

        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let refused = read(&path).unwrap_err().to_string();
        assert!(refused.contains("(mode 644)"), "{refused}");
        assert!(refused.ends_with(&format!("chmod 600 {}", path.display())), "{refused}");

        let other = folder.join("other");
        platform::create_private(&other).unwrap();
        assert!(read(&other).unwrap_err().to_string().contains("holds no key"));
        fs::write(&other, [0xff; 32]).unwrap();
        assert!(read(&other).unwrap_err().to_string().contains("holds no key"));
        let saved = format!("\u{feff}{}", key.to_text());
        let utf16: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&other, utf16).unwrap();
        assert_eq!(read(&other).unwrap(), key);
        for name in [key.to_text(), "09".repeat(32)] {
            let error = read(Path::new(&name)).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("0909"), "{error}");
        }
        assert!(read(&folder.join("none")).unwrap_err().to_string().contains("cannot be read"));
        assert!(read(&folder).unwrap_err().to_string().ends_with("cannot be read: is a directory"));
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn a_replaced_file_keeps_its_mode_and_links_and_each_change_is_found_once() {
        let folder = std::env::temp_dir().join(format!("rpc-core-key-watch-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let (file, link) = (folder.join("key"), folder.join("link"));
        let (old, new) = (SharedKey::new([1; 32]), SharedKey::new([2; 32]));
        write(&file, &old).unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o400)).unwrap();
        symlink("key", &link).unwrap();
        let mut watched = Watched::new(&link, old).unwrap();
        assert!(watched.read_if_changed().is_none());

        replace_text(&link, "broken").unwrap();
        assert!(watched.read_if_changed().unwrap().is_err());
        assert!(watched.read_if_changed().is_none());
        replace_text(&link, &new.to_text()).unwrap();
        assert_eq!(watched.read_if_changed().unwrap().unwrap(), new);
        assert!(link.is_symlink());
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o400);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 2);
        assert!(Watched::new(Path::new("/dev/null"), new).is_none());
        fs::remove_dir_all(&folder).unwrap();
    }

    /// As in a Kubernetes volume: the path leads through `..data` to a folder that is replaced as a whole.
    #[test]
    fn a_key_is_read_through_symlinks_and_after_a_byte_order_mark() {
        let folder = std::env::temp_dir().join(format!("rpc-core-key-links-{}", std::process::id()));
        fs::create_dir_all(folder.join("..2026")).unwrap();
        let key = SharedKey::new([9; 32]);
        let file = folder.join("..2026/key");
        fs::write(&file, format!("\u{feff}{}", key.to_text().replace('\n', "\r\n"))).unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o400)).unwrap();
        symlink("..2026", folder.join("..data")).unwrap();
        symlink("..data/key", folder.join("key")).unwrap();
        assert_eq!(read(&folder.join("key")).unwrap(), key);
        fs::remove_dir_all(&folder).unwrap();
    }
}
