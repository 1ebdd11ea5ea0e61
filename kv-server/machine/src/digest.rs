//! Digest of what a client has asked for, since format level 9. A command begins with it, and so does its answer in the
//! session table:
//! ```text
//! 9 | digest u64 | command with its sender, or answer
//! ```
//! A second request with the same token thereby finds out whether the record is its own. The digest covers the request,
//! because the command can differ between attempts: it has salts, ids of leases and logins.

use std::hash::Hasher;

use bytes::Bytes;
use rpc_core::rpc::codec::{self, CodecError};
use serde::Serialize;
use siphasher::sip::SipHasher13;

/// SipHash-1-3, with a key of zeros, of the CBOR of a request. It finds mistakes: only the owner of a session can use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest([u8; 8]);

impl Digest {
    /// Returns the digest of a request.
    pub fn of(request: &impl Serialize) -> Result<Self, CodecError> {
        let mut hasher = SipHasher13::new();
        let mut encoded = Vec::with_capacity(USUAL_SIZE);
        codec::encode_onto(request, &mut encoded)?;
        hasher.write(&encoded);
        Ok(Self(hasher.finish().to_be_bytes()))
    }

    /// Returns `rest` with this digest before it.
    pub fn before(self, rest: &[u8]) -> Vec<u8> {
        [&[FORMAT][..], &self.0, rest].concat()
    }

    /// Returns the digest with which a command or an answer begins, if any, and the rest of it.
    pub fn split(bytes: &Bytes) -> (Option<Self>, Bytes) {
        match bytes.strip_prefix(&[FORMAT]).and_then(<[u8]>::split_first_chunk) {
            Some((digest, rest)) => (Some(Self(*digest)), bytes.slice_ref(rest)),
            None => (None, bytes.clone()),
        }
    }
}

const FORMAT: u8 = 9;
/// Size in bytes that holds most encoded requests.
const USUAL_SIZE: usize = 512;
