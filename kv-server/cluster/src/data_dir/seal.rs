//! Checksums of the marker files. Releases before format level 10 wrote none.

const LABEL: &str = "crc32c ";

/// Appends a line with the checksum of `text`.
pub(super) fn close(text: &str) -> String {
    format!("{text}{LABEL}{:08x}\n", crc32c::crc32c(text.as_bytes()))
}

/// Returns the text without that line, or `None` if the checksum is wrong.
pub(super) fn open(sealed: &str) -> Option<&str> {
    let Some((text, _)) = sealed.split_once(LABEL) else { return Some(sealed) };
    (close(text) == sealed).then_some(text)
}
