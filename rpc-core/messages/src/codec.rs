//! Typed bodies as CBOR (RFC 8949).
//!
//! The encoding is the one of ciborium, which remains the reference: tests compare both in both directions.
//! This codec exists for its speed. With ciborium, three nodes execute 1.7 times the instructions for a native put, and
//! 1.25 times for a get. Through gRPC, it is 1.4 times for a put, and the same for a get (`cost --at leader --callers 64`
//! in kv-client/benches/peers).
//!
//! It reads the same input, with three differences. An array with more elements than the type is an error, instead of
//! leaving the rest unread. A text or byte string may have any length, whatever it is read into. Tags other
//! than those of big integers are dropped, even if the type accepts any value (`ciborium::Value`).
//!
//! Byte strings must be `bytes::Bytes` or marked with `serde_bytes`. A plain `Vec<u8>` becomes an array of
//! numbers, which is nearly twice as long and hundreds of times slower to read.

mod diagnostic;
mod float;
mod notation;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::any::Any;
use std::fmt;

use bytes::Bytes;
pub use ciborium::Value;
use serde::Serialize;
use serde::de::{DeserializeOwned, Expected, Unexpected};

pub use self::diagnostic::{Diagnostic, SHOWN_MAX, diagnostic};
pub use self::notation::{NotationError, from_diagnostic};
use self::read::Reader;
use self::write::Writer;

/// Maximum nesting depth when decoding.
pub const DEPTH_MAX: usize = 64;

/// Encoding of null.
pub const NULL_ITEM: &[u8] = &[0xf6];

/// Encodes a body.
///
/// # Errors
/// Fails if the type refuses to be serialized, which plain data never does.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, CodecError> {
    let mut bytes = Vec::new();
    encode_onto(value, &mut bytes)?;
    Ok(bytes.into())
}

/// Appends an encoded item to `bytes`.
///
/// # Errors
/// As [`encode`].
pub fn encode_onto<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
    value.serialize(&mut Writer(bytes))
}

/// Decodes a body, which must be exactly one CBOR item.
///
/// # Errors
/// Fails if the bytes are not one item of type `T`, or are nested deeper than [`DEPTH_MAX`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (value, size) = decode_first(bytes)?;
    if size < bytes.len() {
        return Err(CodecError::new(format_args!("{} bytes after the body", bytes.len() - size)));
    }
    Ok(value)
}

/// Decodes a body as [`decode`] does. A body that is a single byte string and is decoded as [`Bytes`] is not
/// copied: the result shares the memory of the body.
pub fn decode_shared<T: DeserializeOwned + 'static>(body: &Bytes) -> Result<T, CodecError> {
    let mut shared = None::<T>;
    if let Some(shared) = (&mut shared as &mut dyn Any).downcast_mut::<Option<Bytes>>()
        && body.len() >= SHARED_FROM
    {
        *shared = byte_string(body);
    }
    shared.map_or_else(|| decode(body), Ok)
}

/// Returns the content of an item that is one byte string of a stated length. It shares the memory of the item.
pub fn byte_string(item: &Bytes) -> Option<Bytes> {
    read::byte_string_head(item).map(|head| item.slice(head..))
}

/// Minimum size in bytes for sharing. Below it copying is cheaper, and the shared packet would be much larger
/// than the body.
const SHARED_FROM: usize = 1_000;

/// Decodes the first item of a CBOR sequence (RFC 8742). Also returns its size in bytes.
///
/// # Errors
/// As [`decode`], but bytes after the item are allowed.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, usize), CodecError> {
    let mut reader = Reader { remaining: bytes, depth: DEPTH_MAX };
    let value = T::deserialize(&mut reader)?;
    Ok((value, bytes.len() - reader.remaining.len()))
}

/// Reason why a body could not be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CodecError(
    #[expect(
        clippy::box_collection,
        reason = "each field of each type returns one: a word takes the least code"
    )]
    Box<String>,
);

impl CodecError {
    #[cold]
    #[inline(never)]
    fn new(message: impl fmt::Display) -> Self {
        Self(Box::new(message.to_string()))
    }
}

impl serde::ser::Error for CodecError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(message)
    }
}

impl serde::de::Error for CodecError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(message)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(format_args!("invalid type: {}, expected {expected}", kind_of(found)))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(format_args!("invalid value: {}, expected {expected}", kind_of(found)))
    }
}

/// Returns the kind of an item. serde would also print its value, which may be a secret.
fn kind_of(found: Unexpected<'_>) -> Unexpected<'_> {
    match found {
        Unexpected::Bool(_) => Unexpected::Other("boolean"),
        Unexpected::Unsigned(_) | Unexpected::Signed(_) => Unexpected::Other("integer"),
        Unexpected::Float(_) => Unexpected::Other("floating point"),
        Unexpected::Char(_) | Unexpected::Str(_) => Unexpected::Other("string"),
        other => other,
    }
}

// Major types: the three highest bits of an item's first byte.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const SIMPLE: u8 = 7;

/// Value of the five lower bits for an item that ends with a break.
const INDEFINITE: u8 = 31;
const BREAK: u8 = 0xff;

// Simple values.
const FALSE: u8 = 20;
const TRUE: u8 = 21;
const NULL: u8 = 22;
const UNDEFINED: u8 = 23;

// Tags of integers that need more than 64 bits (RFC 8949 section 3.4.3).
const TAG_BIG_POSITIVE: u64 = 2;
const TAG_BIG_NEGATIVE: u64 = 3;
