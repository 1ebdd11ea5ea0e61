//! Text files that users save or type: keys, settings, tokens and imports.

use std::borrow::Cow;

pub use encoding_rs::Encoding;

/// Bytes that are not valid in their encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is not valid {}: save it as UTF-8", .0.name())]
pub struct InvalidText(&'static Encoding);

/// Returns the text of a file, without its byte-order mark.
///
/// The mark overrides `encoding`, and without either the file is UTF-8.
pub fn decode<'a>(bytes: &'a [u8], encoding: Option<&'static Encoding>) -> Result<Cow<'a, str>, InvalidText> {
    let (text, used, has_errors) = encoding.unwrap_or(encoding_rs::UTF_8).decode(bytes);
    if has_errors { Err(InvalidText(used)) } else { Ok(text) }
}

/// Returns whether only the user `owner` can read a file with the permissions `mode`, or also its group if
/// the owner is root.
///
/// Root chose that group: this is how systemd (since 254, with an ACL) and Kubernetes (`fsGroup`) pass a
/// secret to a service. The group of another user is refused, because on many systems all users share one.
pub fn is_private(mode: u32, owner: u32) -> bool {
    let allowed = if owner == 0 { 0o640 } else { 0o600 };
    mode & 0o077 & !allowed == 0
}

/// Returns whether a text begins with the byte-order mark of UTF-16, or with an ASCII character in UTF-16.
pub fn is_utf16(text: &[u8]) -> bool {
    match *text {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => true,
        [first, second, ..] => (first == 0) != (second == 0),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_may_read_a_secret_that_root_handed_out() {
        const ROOT: u32 = 0;
        const USER: u32 = 1000;
        for (mode, owner, accepted) in [
            (0o400, USER, true),
            (0o600, USER, true),
            (0o640, USER, false),
            (0o440, ROOT, true),
            (0o640, ROOT, true),
            (0o660, ROOT, false),
            (0o444, ROOT, false),
            (0o604, ROOT, false),
        ] {
            assert_eq!(is_private(mode, owner), accepted, "mode {mode:o} of user {owner}");
        }
    }

    #[test]
    fn a_byte_order_mark_or_the_caller_names_the_encoding() {
        let latin = Encoding::for_label(b"latin1");
        for bytes in [&b"\xc3\xa9"[..], b"\xef\xbb\xbf\xc3\xa9", b"\xff\xfe\xe9\0", b"\xfe\xff\0\xe9"] {
            assert_eq!(decode(bytes, None).unwrap(), "é", "{bytes:?}");
        }
        assert_eq!(decode(b"\xe9\x80", latin).unwrap(), "é€");
        assert_eq!(decode(b"\xef\xbb\xbf\xc3\xa9", latin).unwrap(), "é");
        assert_eq!(decode(b"\xe9", None).unwrap_err().to_string(), "it is not valid UTF-8: save it as UTF-8");
    }

    #[test]
    fn utf16_is_recognized_with_and_without_a_byte_order_mark() {
        for text in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a", b"a\0b\0", b"\0a\0b"] {
            assert!(is_utf16(text), "{text:?}");
        }
        for text in [&b""[..], b"a", b"ab", b"\xef\xbb\xbfa", b"\0\0"] {
            assert!(!is_utf16(text), "{text:?}");
        }
    }
}
