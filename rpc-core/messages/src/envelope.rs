//! Encoding of messages: optional metadata before the body, and optional compression of the body
//! (rpc-core/PROTOCOL.md, sections 9.5 and 9.6).
//!
//! All decompressed bodies together have at most [`INFLATED_MAX_FACTOR`] times `message_size_max` bytes, so a
//! peer cannot use a lot of memory on this side with little traffic.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use rpc_core_transport::endpoint::Form;
use rpc_core_transport::wire::varint;

use super::call_tag::CallTag;
use super::codec;
use super::error::{Code, RpcError};
use super::meta::{META_SIZE_MAX, Meta};

/// Maximum size in bytes of bodies that are never compressed, since they share a packet anyway.
pub const COMPRESS_ABOVE: usize = 1_024;
/// Maximum number of decompressed bodies of the largest size at the same time. Above it, a request is
/// answered with SERVER_BUSY.
pub const INFLATED_MAX_FACTOR: usize = 4;
/// Maximum compression ratio of LZ4: a long sequence costs one byte for each 255 bytes.
const RATIO_MAX: usize = 255;

/// Decoded message: its metadata, if any, and its body.
#[derive(Debug, PartialEq, Eq)]
pub struct Unpacked {
    /// Metadata, if there is any.
    pub meta: Option<Arc<Meta>>,
    /// Body, decompressed.
    pub body: Bytes,
    /// Space reserved for a decompressed body, released when it is dropped.
    pub reservation: Option<Reservation>,
}

/// Combines metadata and body into one message. A body without metadata and compression is returned
/// unchanged.
///
/// # Errors
/// Fails if the metadata is larger than [`META_SIZE_MAX`]: BAD_REQUEST, not executed.
#[inline]
pub fn pack(meta: Option<&Meta>, body: Bytes, compress: bool) -> Result<(Form, Bytes), RpcError> {
    if meta.is_none() && !compress {
        return Ok((Form::default(), body));
    }
    fold(meta, body, compress)
}

fn fold(meta: Option<&Meta>, body: Bytes, compress: bool) -> Result<(Form, Bytes), RpcError> {
    let meta = meta.filter(|meta| !meta.is_empty());
    let block = if compress { deflate(&body) } else { None };
    let form = Form { meta: meta.is_some(), compressed: block.is_some() };
    let body = block.map_or(body, Bytes::from);
    let Some(meta) = meta else { return Ok((form, body)) };
    let mut message = Vec::with_capacity(64 + body.len());
    codec::encode_onto(meta, &mut message).map_err(|error| {
        RpcError::not_executed(Code::BadRequest, format!("metadata not encoded: {error}"))
    })?;
    if message.len() > META_SIZE_MAX {
        let message = format!("{} bytes of metadata: at most {META_SIZE_MAX} travel", message.len());
        return Err(RpcError::not_executed(Code::BadRequest, message));
    }
    message.extend_from_slice(&body);
    Ok((form, message.into()))
}

/// Decodes a message.
///
/// # Errors
/// Returns a code with a message: BAD_REQUEST if the message is invalid, TOO_LARGE if the body would exceed
/// the limit, SERVER_BUSY if too many decompressed bodies are in use.
pub fn unpack(form: Form, message: Bytes, space: &Space) -> Result<Unpacked, (Code, String)> {
    let (meta, mut body) = if let Some(body) = CallTag::bare_body(form, &message) {
        (None, body)
    } else if form.meta {
        let (meta, size) =
            Meta::read(&message).map_err(|error| (Code::BadRequest, format!("metadata: {error}")))?;
        (Some(Arc::new(meta)), message.slice(size..))
    } else {
        (None, message)
    };
    let mut reservation = None;
    if form.compressed {
        let (bytes, taken) = inflate(&body, space)?;
        (body, reservation) = (bytes.into(), Some(taken));
    }
    Ok(Unpacked { meta, body, reservation })
}

/// Returns `size v | block`, if the compression is worthwhile.
fn deflate(body: &[u8]) -> Option<Vec<u8>> {
    if body.len() <= COMPRESS_ABOVE {
        return None;
    }
    let mut message = Vec::new();
    varint::put(&mut message, body.len() as u64);
    let start = message.len();
    message.resize(start + lz4_flex::block::get_maximum_output_size(body.len()), 0);
    let size = lz4_flex::block::compress_into(body, &mut message[start..]).ok()?;
    message.truncate(start + size);
    // Saving less than a tenth is not worth the decompression.
    (message.len() < body.len() / 10 * 9).then_some(message)
}

fn inflate(message: &Bytes, space: &Space) -> Result<(Vec<u8>, Reservation), (Code, String)> {
    let broken = |what: &str| (Code::BadRequest, format!("compressed body: {what}"));
    let mut reader = varint::Reader::new(message);
    let size = reader.varint().map_err(|_| broken("no size"))?;
    let block = &message[reader.position()..];
    let size = usize::try_from(size).unwrap_or(usize::MAX);
    if size > space.body_max {
        return Err((
            Code::TooLarge,
            format!("a body of {size} bytes is above the limit of {}", space.body_max),
        ));
    }
    if size > block.len().saturating_mul(RATIO_MAX) {
        return Err(broken("no block of this size unfolds to so much"));
    }
    let reservation = space.take(size).ok_or_else(|| {
        (Code::ServerBusy, format!("{} bytes of compressed bodies are unfolded", space.in_use()))
    })?;
    let mut body = vec![0; size];
    match lz4_flex::block::decompress_into(block, &mut body) {
        Ok(written) if written == size => Ok((body, reservation)),
        Ok(_) => Err(broken("shorter than announced")),
        Err(_) => Err(broken("not an LZ4 block of the announced size")),
    }
}

/// Limits on decompressed bodies.
#[derive(Debug)]
pub struct Space {
    body_max: usize,
    in_use: Arc<AtomicUsize>,
}

impl Space {
    /// Creates the limits for bodies of at most `body_max` bytes each.
    pub fn new(body_max: usize) -> Self {
        Self { body_max, in_use: Arc::default() }
    }

    fn in_use(&self) -> usize {
        self.in_use.load(Ordering::Relaxed)
    }

    fn take(&self, size: usize) -> Option<Reservation> {
        let max = self.body_max.saturating_mul(INFLATED_MAX_FACTOR);
        let fits = |in_use: usize| in_use.checked_add(size).filter(|sum| *sum <= max);
        self.in_use.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).ok()?;
        Some(Reservation { size, in_use: Arc::clone(&self.in_use) })
    }
}

/// Space reserved for a decompressed body. Dropping it releases the space.
#[derive(Debug)]
pub struct Reservation {
    size: usize,
    in_use: Arc<AtomicUsize>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.in_use.fetch_sub(self.size, Ordering::Relaxed);
    }
}

impl PartialEq for Reservation {
    fn eq(&self, other: &Self) -> bool {
        self.size == other.size
    }
}

impl Eq for Reservation {}

/// Returns a body that can be stored for longer. A small one is copied, because it would keep its whole
/// packet in memory: otherwise a peer could make this side use much more memory than it sends.
#[inline]
pub fn to_be_kept(body: Bytes) -> Bytes {
    if body.len() < COPIED_BELOW { Bytes::copy_from_slice(&body) } else { body }
}

/// Bodies below this size in bytes are copied: a sixteenth of the default maximum packet size.
const COPIED_BELOW: usize = 1_000;

#[cfg(test)]
mod tests {
    use rpc_core_runtime::random::SeededRandom;

    use super::*;

    fn space() -> Space {
        Space::new(1 << 20)
    }

    fn text(size: usize) -> Bytes {
        b"all work and no play ".iter().copied().cycle().take(size).collect()
    }

    #[test]
    fn a_plain_body_is_not_touched() {
        let body = text(5_000);
        let (form, message) = pack(None, body.clone(), false).unwrap();
        assert_eq!((form, message.as_ptr()), (Form::default(), body.as_ptr()));
    }

    #[test]
    fn a_body_is_compressed_where_that_pays() {
        let mut random = SeededRandom::new(1);
        let noise: Bytes = (0..5_000).map(|_| random.next_u64() as u8).collect();
        let barely: Bytes = [&noise[..4_700], &[0; 300]].concat().into();
        for (body, pays) in
            [(text(5_000), true), (text(COMPRESS_ABOVE), false), (noise, false), (barely, false)]
        {
            let (form, message) = pack(None, body.clone(), true).unwrap();
            assert_eq!(form.compressed, pays);
            assert_eq!(message.len() < body.len(), pays);
            assert_eq!(unpack(form, message, &space()).unwrap().body, body);
        }
    }

    #[test]
    fn metadata_and_a_compressed_body_travel_together() {
        let meta = Meta { extra: [(64, Bytes::from_static(b"x"))].into(), ..Meta::default() };
        let (form, message) = pack(Some(&meta), text(5_000), true).unwrap();
        assert!(form.meta && form.compressed);
        let unpacked = unpack(form, message, &space()).unwrap();
        assert_eq!((unpacked.meta.as_deref(), unpacked.body), (Some(&meta), text(5_000)));
        let large = Meta { extra: [(64, vec![0; META_SIZE_MAX].into())].into(), ..Meta::default() };
        assert_eq!(pack(Some(&large), text(1), false).unwrap_err().code, Code::BadRequest);
    }

    #[test]
    fn a_claimed_size_is_judged_before_memory_is_taken() {
        let compressed = Form { meta: false, compressed: true };
        let claim = |size: u64, block: usize| {
            let mut message = Vec::new();
            varint::put(&mut message, size);
            message.resize(message.len() + block, 0);
            unpack(compressed, message.into(), &space()).unwrap_err().0
        };
        assert_eq!(claim((1 << 20) + 1, 1 << 20), Code::TooLarge);
        assert_eq!(claim(1 << 20, 100), Code::BadRequest);
        assert_eq!(claim(4_000, 0), Code::BadRequest);
    }

    #[test]
    fn what_is_unfolded_at_once_is_limited() {
        let space = Space::new(5_000);
        let (form, message) = pack(None, text(5_000), true).unwrap();
        let unfold = || unpack(form, message.clone(), &space);
        let mut held: Vec<_> = (0..INFLATED_MAX_FACTOR).map(|_| unfold().unwrap()).collect();
        assert_eq!(unfold().unwrap_err().0, Code::ServerBusy);
        // An impossible size is always a bad request, however much space is free.
        let mut claim = Vec::new();
        varint::put(&mut claim, 5_000);
        claim.extend_from_slice(&[0; 10]);
        assert_eq!(unpack(form, claim.into(), &space).unwrap_err().0, Code::BadRequest);
        held.pop();
        assert!(unfold().is_ok());
    }

    #[test]
    fn a_block_that_unfolds_to_less_than_announced_is_refused() {
        let (form, message) = pack(None, text(5_000), true).unwrap();
        let mut reader = varint::Reader::new(&message);
        assert_eq!(reader.varint(), Ok(5_000));
        let mut longer = Vec::new();
        varint::put(&mut longer, 5_001);
        longer.extend_from_slice(&message[reader.position()..]);
        let space = space();
        assert_eq!(unpack(form, longer.into(), &space).unwrap_err().0, Code::BadRequest);
        assert_eq!(space.in_use(), 0);
    }
}
