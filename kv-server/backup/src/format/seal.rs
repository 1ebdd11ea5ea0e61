//! Compression and encryption of one object. This is a durable format.
//!
//! ```text
//! | "kvbackup" | format: 1 | salt: 32 bytes | ChaCha20-Poly1305 of ( size u32, little-endian | LZ4 block ) |
//! ```
//! Each object has a key of its own: HKDF-SHA256 of the backup key and the salt. So the nonce can be 0. The object's
//! name is authenticated with it, so nothing can be renamed, reordered or moved to another cluster unnoticed.
//! A later format must also authenticate its number, so that this version can tell it from damage.

use std::fmt;

use bytes::Bytes;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use rpc_core::security::{KeySet, SharedKey};

use crate::error::Error;
use crate::target::OBJECT_SIZE_MAX;

/// Keys in a backup key file. The newest one encrypts, and each one decrypts.
#[derive(Clone)]
pub struct Keys(KeySet<Key>);

#[derive(Clone)]
struct Key {
    /// Public name, as `keygen --show` prints it.
    id: String,
    /// The hex digits of the key file.
    secret: String,
}

impl Keys {
    /// Takes the keys of a key file.
    pub fn new(keys: &KeySet<SharedKey>) -> Self {
        Self(keys.map(|key| {
            let secret = key.to_text().split_whitespace().last().expect("a key has a text").to_owned();
            assert_eq!(secret.len(), 64, "the text of a key ends with its hex digits");
            Key { id: key.id().to_string(), secret }
        }))
    }

    /// Returns the public name of the key that encrypts.
    pub fn id(&self) -> &str {
        &self.0.newest().id
    }

    /// Returns whether one of the keys has this public name.
    pub fn has(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id == id)
    }

    /// Returns the object with this name and content. `salt` must be random.
    pub(crate) fn seal(&self, name: &str, salt: &[u8; SALT_SIZE], content: &[u8]) -> Bytes {
        let mut body = vec![0; 4 + lz4_flex::block::get_maximum_output_size(content.len())];
        body[..4].copy_from_slice(&(content.len() as u32).to_le_bytes());
        let size =
            lz4_flex::block::compress_into(content, &mut body[4..]).expect("the buffer has the maximum size");
        body.truncate(4 + size);
        let sealed =
            self.0.newest().of_object(salt).seal_in_place_append_tag(nonce(), Aad::from(name), &mut body);
        sealed.expect("an object is far below the limit of the cipher");
        [MAGIC, &[FORMAT], salt, &body].concat().into()
    }

    /// Returns the content of an object that was sealed with the key `id`.
    pub(crate) fn open(&self, name: &str, id: &str, object: &[u8]) -> Result<Bytes, Error> {
        let Some(key) = self.0.iter().find(|key| key.id == id) else {
            let reason = format!("needs the backup key {id}, but the key file has {}", self.id());
            return Err(Error::damaged(name, reason));
        };
        let damaged = || Error::damaged(name, "is damaged");
        let (&format, rest) = object.strip_prefix(MAGIC).and_then(<[u8]>::split_first).ok_or_else(damaged)?;
        let (salt, body) = rest.split_first_chunk().ok_or_else(damaged)?;
        let mut body = body.to_vec();
        let opened = key.of_object(salt).open_in_place(nonce(), Aad::from(name), &mut body);
        // Format 1 does not authenticate its number. If the object opens under another one, only that byte has changed.
        if format > FORMAT && opened.is_err() {
            return Err(Error::newer(name, &format!("backup format {format}")));
        }
        if format != FORMAT {
            return Err(damaged());
        }
        let (size, block) = opened.map_err(|_| damaged())?.split_first_chunk().ok_or_else(damaged)?;
        let mut content = vec![0; (u32::from_le_bytes(*size) as usize).min(OBJECT_SIZE_MAX)];
        match lz4_flex::block::decompress_into(block, &mut content) {
            Ok(size) if size == content.len() => Ok(content.into()),
            _ => Err(damaged()),
        }
    }
}

/// Shows no secret.
impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Keys").field(&self.id()).finish()
    }
}

impl Key {
    fn of_object(&self, salt: &[u8; SALT_SIZE]) -> LessSafeKey {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(self.secret.as_bytes());
        let expanded =
            extracted.expand(&[MAGIC], &CHACHA20_POLY1305).expect("one key is within the limit of HKDF");
        LessSafeKey::new(UnboundKey::from(expanded))
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

const MAGIC: &[u8] = b"kvbackup";
const FORMAT: u8 = 1;
pub(crate) const SALT_SIZE: usize = 32;
