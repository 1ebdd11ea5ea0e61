//! Tag that binds an answer to its request (rpc-core/PROTOCOL.md, section 9.7).
//!
//! Copies of one process share a connection and its call numbers, so a number does not show whose request was answered.
//! The tag is the first entry of the metadata, in a request and in its answer:
//! ```text
//! | head of the map | 0x04 0x4c | nonce u64 | CRC-32 u32 of the rest of the request | other entries | body |
//! ```
//! Its place is fixed, so that neither side decodes a map for it.

use bytes::Bytes;
use rpc_core_transport::endpoint::Form;

/// Nonce and checksum of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallTag([u8; SIZE]);

impl CallTag {
    /// Returns the tag for a request. `nonce` must be drawn for it from the system, which copies do not share.
    pub fn new(nonce: u64, form: Form, message: &[u8]) -> Self {
        let mut tag = [0; SIZE];
        tag[..NONCE_SIZE].copy_from_slice(&nonce.to_be_bytes());
        tag[NONCE_SIZE..].copy_from_slice(&checksum(split_head(form, message).1));
        Self(tag)
    }

    /// Returns the tag of a message, if it has one.
    #[inline]
    pub fn of(form: Form, message: &[u8]) -> Option<Self> {
        let (head, entries) = split_head(form, message);
        if !(EMPTY_MAP + 1..=LARGEST_MAP).contains(&head) {
            return None;
        }
        entries.strip_prefix(ENTRY_HEAD)?.first_chunk().copied().map(Self)
    }

    /// Returns a message with this tag. One with too many entries in its metadata stays as it is.
    pub fn attach(self, form: Form, message: Bytes) -> (Form, Bytes) {
        let (head, rest) = split_head(form, &message);
        if head >= LARGEST_MAP {
            return (form, message);
        }
        (Form { meta: true, ..form }, [&[head + 1], ENTRY_HEAD, &self.0, rest].concat().into())
    }

    /// Returns whether the request that has this tag is of one piece. A large one can consist of parts from two copies.
    pub fn covers(self, request: &[u8]) -> bool {
        request.get(END..).is_some_and(|rest| checksum(rest) == self.0[NONCE_SIZE..])
    }

    /// Returns the body of a message whose metadata is only a tag.
    #[inline]
    pub(crate) fn bare_body(form: Form, message: &Bytes) -> Option<Bytes> {
        Self::of(form, message)?;
        (message[0] == EMPTY_MAP + 1).then(|| message.slice(END..))
    }
}

/// Returns the first byte of the metadata, and the rest of the message.
fn split_head(form: Form, message: &[u8]) -> (u8, &[u8]) {
    match message.split_first() {
        Some((head, rest)) if form.meta => (*head, rest),
        _ => (EMPTY_MAP, message),
    }
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(bytes).to_be_bytes()
}

const NONCE_SIZE: usize = 8;
const SIZE: usize = NONCE_SIZE + 4;
/// CBOR of the key 4, and the head of a string of [`SIZE`] bytes.
const ENTRY_HEAD: &[u8] = b"\x04\x4c";
/// Offset of the first byte after the tag.
const END: usize = 1 + ENTRY_HEAD.len() + SIZE;
/// CBOR of a map without entries. Each entry adds one, up to [`LARGEST_MAP`].
const EMPTY_MAP: u8 = 0xa0;
const LARGEST_MAP: u8 = 0xb7;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::{Space, pack, unpack};
    use crate::meta::Meta;

    #[test]
    fn a_tag_leaves_the_message_readable_and_notices_a_part_of_another_request() {
        let with_entry = Meta { extra: [(64, Bytes::from_static(b"x"))].into(), ..Meta::default() };
        for meta in [Meta::default(), with_entry] {
            let (form, message) = pack(Some(&meta), Bytes::from_static(b"body"), false).unwrap();
            assert_eq!(CallTag::of(form, &message), None);
            let tag = CallTag::new(7, form, &message);
            let (form, message) = tag.attach(form, message);

            assert_eq!(CallTag::of(form, &message), Some(tag));
            assert!(tag.covers(&message));
            assert!(!tag.covers(&[&message[..message.len() - 1], b"!"].concat()));
            assert_eq!(
                Meta::read(&message),
                Ok((meta, message.len() - 4)),
                "as a peer without tags reads it"
            );
            assert_eq!(unpack(form, message, &Space::new(100)).unwrap().body, "body");
        }
    }
}
