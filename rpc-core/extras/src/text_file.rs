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

/// Returns a file of certificates or keys for its parser: as [`decode`] returns it, or else unchanged.
///
/// Such a file need not be text. It may be DER, or PEM with remarks in any encoding between the blocks.
pub fn decode_pem(bytes: Vec<u8>) -> Vec<u8> {
    decode(&bytes, None).map(|text| text.into_owned().into_bytes()).unwrap_or(bytes)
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
    fn pem_is_decoded_and_der_is_not() {
        assert_eq!(decode_pem(b"\xff\xfe-\0-\0".to_vec()), b"--");
        assert_eq!(decode_pem(b"\x30\x82\x01".to_vec()), b"\x30\x82\x01");
    }
}
