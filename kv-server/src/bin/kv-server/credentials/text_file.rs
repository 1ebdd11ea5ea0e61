//! Files that users write with an editor: settings, tokens, certificates and keys.
//!
//! Errors continue a sentence that begins with the file's name.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context as _, bail};
use rpc_core::driver::text_file::{is_private, is_utf16};

/// Maximum number of bytes read from a file.
const SIZE_MAX: u64 = 1 << 20;
/// UTF-8 form of the character that some editors write at the beginning.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Public,
    /// As a key file, the file must not be readable by other users.
    Secret,
}

/// Reads a file, without its byte-order mark. Refuses UTF-16, which its parser would call a wrong character.
pub(crate) fn read(path: &Path, content: Content) -> anyhow::Result<Vec<u8>> {
    let file = File::open(path).context("cannot be read")?;
    let metadata = file.metadata().context("cannot be read")?;
    if metadata.is_dir() {
        bail!("is a directory: name a file in it");
    }
    let mode = metadata.mode() & 0o777;
    if content == Content::Secret && !is_private(mode, metadata.uid()) {
        bail!("can be read by other users (mode {mode:03o}): set its mode to 0600");
    }
    let mut bytes = Vec::new();
    file.take(SIZE_MAX + 1).read_to_end(&mut bytes).context("cannot be read")?;
    if bytes.len() as u64 > SIZE_MAX {
        bail!("is larger than {SIZE_MAX} bytes");
    }
    if is_utf16(&bytes) {
        bail!("is UTF-16 text: save it as UTF-8");
    }
    if bytes.starts_with(BYTE_ORDER_MARK) {
        bytes.drain(..BYTE_ORDER_MARK.len());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn text_is_read_as_editors_save_it_and_anything_else_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let read_back = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            read(&path, Content::Public)
        };
        for (saved, text) in [(&b""[..], &b""[..]), (b"a\r\n", b"a\r\n"), (b"\xef\xbb\xbfa", b"a")] {
            assert_eq!(read_back(saved).unwrap(), text);
        }
        assert_eq!(read_back(b"a\0b\0").unwrap_err().to_string(), "is UTF-16 text: save it as UTF-8");
        let endless = read(Path::new("/dev/zero"), Content::Public).unwrap_err().to_string();
        assert_eq!(endless, "is larger than 1048576 bytes");
        for content in [Content::Public, Content::Secret] {
            assert_eq!(
                read(folder.path(), content).unwrap_err().to_string(),
                "is a directory: name a file in it"
            );
        }
    }
}
