//! Files that users write with an editor: settings, tokens, certificates and keys.
//!
//! Errors continue a sentence that begins with the file's name.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context as _, bail};
use rpc_core::driver::text_file::{decode, decode_pem, is_private};

/// Maximum number of bytes read from a file.
const SIZE_MAX: u64 = 1 << 20;

/// Content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Public,
    /// As a key file, the file must not be readable by other users.
    Secret,
}

/// Reads the text of a file.
pub(crate) fn read(path: &Path, content: Content) -> anyhow::Result<String> {
    let bytes = read_bytes(path, content)?;
    Ok(decode(&bytes, None).context("cannot be read")?.into_owned())
}

/// Reads a file of certificates, keys or revocations.
#[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only the TCP ports have certificates"))]
pub(crate) fn read_pem(path: &Path, content: Content) -> anyhow::Result<Vec<u8>> {
    read_bytes(path, content).map(decode_pem)
}

fn read_bytes(path: &Path, content: Content) -> anyhow::Result<Vec<u8>> {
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
        for saved in [&b"a\r\n"[..], b"\xef\xbb\xbfa\r\n", b"\xff\xfea\0\r\0\n\0"] {
            assert_eq!(read_back(saved).unwrap(), "a\r\n");
        }
        let invalid = format!("{:#}", read_back(b"\xe9").unwrap_err());
        assert_eq!(invalid, "cannot be read: it is not valid UTF-8: save it as UTF-8");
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
