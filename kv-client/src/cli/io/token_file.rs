//! Token file of a write. It is written before the write is sent, so that the outcome can be resolved after a
//! crash.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use kv_client::{Token, TokenError, ownership};
use rpc_core::driver::text_file;

use super::input;
use super::staged::{Kind, Staged};
use crate::cli::Exit;

/// Token file of the write that this command sends.
///
/// It contains the token and a newline. A second newline is added when the outcome is received: the next
/// write with this file may then close the session. Without it, each write would leave a session on the
/// servers until it expires.
pub(crate) struct TokenFile {
    path: PathBuf,
    file: Option<File>,
    /// Owner and mode of the file that was removed, which the new one gets.
    replaced: Option<Metadata>,
}

impl TokenFile {
    /// Takes over `path`: removes the token of the previous write, and returns it if its outcome was
    /// received. The file therefore never names an older write than the last one that was attempted.
    ///
    /// # Errors
    /// Fails if the file cannot be read or removed, or holds anything but a token: the user may have named a
    /// key file or a document by mistake.
    pub(crate) fn take_over(path: &Path) -> io::Result<(Self, Option<Token>)> {
        // Keep a symbolic link, and replace only its target, which may not exist yet.
        let target = fs::read_link(path).map(|target| path.parent().unwrap_or(path).join(target));
        let path = fs::canonicalize(path).or(target).unwrap_or_else(|_| path.to_owned());
        let mut new = Self { path, file: None, replaced: None };
        let found = match fs::metadata(&new.path) {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((new, None)),
            Err(error) => return Err(error),
        };
        if !found.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut bytes = Vec::new();
        File::open(&new.path)?.take(TOKEN_FILE_SIZE_MAX).read_to_end(&mut bytes)?;
        let no_token = || io::Error::other("the file holds something else than a token, and is not replaced");
        let text = text_file::decode(&bytes, None).map_err(|_| no_token())?;
        let word = text.trim();
        if !word.is_empty() && word.parse::<Token>() == Err(TokenError::Prefix) {
            return Err(no_token());
        }
        let token = text.strip_suffix("\n\n").and_then(|token| token.parse().ok());
        fs::remove_file(&new.path)?;
        new.sync_folder()?;
        new.replaced = Some(found);
        Ok((new, token))
    }

    /// Saves the token atomically and durably.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub(crate) fn save(&mut self, token: &Token, random: u64) -> io::Result<()> {
        let staged = Staged::create(&self.path, Kind::AnyFile, 0o666, random).map_err(io::Error::other)?;
        let mut file = staged.file().try_clone()?;
        if let Some(replaced) = &self.replaced {
            ownership::inherit(&file, replaced)?;
        }
        writeln!(file, "{token}")?;
        staged.publish().map_err(io::Error::other)?;
        self.file = Some(file);
        Ok(())
    }

    /// Marks the outcome as received. Writes to the open file, since another command may have taken over its
    /// name.
    pub(crate) fn mark_received(&mut self) {
        if let Some(file) = &mut self.file {
            // Without the mark, the session expires later.
            let _ = file.write_all(b"\n");
        }
    }

    fn sync_folder(&self) -> io::Result<()> {
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or_else(|| Path::new(".")))?.sync_all()
    }
}

/// Reads the token of the last write sent with this file.
pub(crate) fn load(path: &Path) -> Result<Token, Exit> {
    let name = path.display();
    // If it is not known whether there is one, reading it tells why.
    if path.try_exists().is_ok_and(|exists| !exists) {
        return Err(
            Exit::Usage.because(format_args!("there is no token file `{name}`: no write was sent with it"))
        );
    }
    let text = input::text(path, TOKEN_FILE_SIZE_MAX)?;
    text.trim()
        .parse()
        .map_err(|error| Exit::Usage.because(format_args!("the token file `{name}` holds no token: {error}")))
}

/// Maximum number of bytes read from a token file.
const TOKEN_FILE_SIZE_MAX: u64 = 4_096;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const TOKEN: Token = Token { cluster: 1, session: 2, sequence: 3, expires_ms: 4 };

    #[test]
    fn a_token_file_names_the_last_write_and_gives_back_only_a_settled_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let take_over = || TokenFile::take_over(&path).unwrap();

        let (mut file, previous) = take_over();
        assert_eq!(previous, None);
        file.save(&TOKEN, 7).unwrap();
        assert_eq!(load(&path), Ok(TOKEN));
        let (mut next, previous) = take_over();
        assert_eq!(previous, None, "the outcome may be unknown");
        assert!(!path.exists());

        next.save(&TOKEN, 8).unwrap();
        file.mark_received();
        assert_eq!(take_over().1, None, "the mark went to the file that was replaced");
        next.save(&TOKEN, 9).unwrap();
        next.mark_received();
        assert_eq!(load(&path), Ok(TOKEN));
        assert_eq!(take_over().1, Some(TOKEN));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0, "nothing else is left");
    }

    #[test]
    fn a_file_that_was_named_by_mistake_stays() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        for content in [&b"rpc-core shared key 1\n"[..], b"\xff\xd8\0"] {
            fs::write(&path, content).unwrap();
            assert!(TokenFile::take_over(&path).is_err());
            assert_eq!(fs::read(&path).unwrap(), content);
        }
        fs::write(&path, "kv1-cut").unwrap();
        assert!(TokenFile::take_over(&path).is_ok(), "a token that an editor damaged");
    }

    #[test]
    fn a_token_file_keeps_its_mode() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o660)).unwrap();
        TokenFile::take_over(&path).unwrap().0.save(&TOKEN, 7).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
    }

    #[test]
    fn a_device_is_not_replaced_by_a_file() {
        assert!(TokenFile::take_over(Path::new("/dev/null")).is_err());
        let folder = tempfile::tempdir().unwrap();
        let (link, target) = (folder.path().join("link"), folder.path().join("target"));
        std::os::unix::fs::symlink("target", &link).unwrap();
        let (mut file, _) = TokenFile::take_over(&link).unwrap();
        file.save(&TOKEN, 7).unwrap();
        assert_eq!((load(&link), load(&target)), (Ok(TOKEN), Ok(TOKEN)));
    }
}
