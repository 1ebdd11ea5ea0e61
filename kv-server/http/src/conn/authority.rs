//! Repair of an `:authority` that is no host name, before the HTTP/2 library refuses its request.
//!
//! etcd's client for Go sends its target there: version 3.5.0 `#initially=[HOST:PORT]`, and 3.4 `http://HOST:PORT`. gRPC
//! has no use for the value, so it is overwritten in the bytes of the connection with a valid one of the same encoded
//! size. That value is never longer than the decoded original. The dynamic table of HPACK (RFC 7541) therefore keeps
//! every entry that the client's has, at the same index, and no table is needed here.
//!
//! A client sends the same authority with each request. If that of the first one is valid, the rest of the connection is
//! not looked at.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use hyper::http::uri::Authority;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::http2::{FRAME_HEADER_SIZE, HEADERS, PREFACE};

#[cfg(test)]
mod tests;

/// Connection whose input has valid authorities.
pub(crate) struct Repaired<T> {
    inner: T,
    filter: Filter,
}

impl<T> Repaired<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self { inner, filter: Filter::default() }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Repaired<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { inner, filter } = &mut *self;
        while filter.checked == 0 {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut *inner).poll_read(cx, buffer))?;
            if filter.stage == Stage::Off || buffer.filled().len() == start {
                // At the end of the input, an incomplete frame is of no use.
                return Poll::Ready(Ok(()));
            }
            filter.push(&buffer.filled()[start..]);
            buffer.set_filled(start);
        }
        filter.pop(buffer);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Repaired<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// Input of a connection. It holds back at most one incomplete frame of headers.
#[derive(Default)]
struct Filter {
    input: BytesMut,
    /// Number of bytes at the start of `input` that may be passed on.
    checked: usize,
    /// Number of further bytes that belong to a frame which is not looked at.
    skipped: usize,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Preface,
    BeforeFirstRequest,
    /// The client has sent an invalid authority. It does so again whenever that has left its table.
    Repairing,
    Off,
}

impl Filter {
    fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        while let Some(size) = self.check_next() {
            self.checked += size;
        }
    }

    /// Checks the next part of the input, and returns its size. Returns `None` if more must arrive first.
    fn check_next(&mut self) -> Option<usize> {
        let rest = &mut self.input[self.checked..];
        if rest.is_empty() {
            return None;
        }
        if self.skipped > 0 {
            let size = self.skipped.min(rest.len());
            self.skipped -= size;
            return Some(size);
        }
        match self.stage {
            Stage::Off => return Some(rest.len()),
            Stage::Preface if rest.starts_with(PREFACE) => {
                self.stage = Stage::BeforeFirstRequest;
                return Some(PREFACE.len());
            }
            Stage::Preface if PREFACE.starts_with(rest) => return None,
            Stage::Preface => {
                self.stage = Stage::Off;
                return Some(0);
            }
            Stage::BeforeFirstRequest | Stage::Repairing => {}
        }
        let [high, middle, low, kind, flags, ..] = *rest.first_chunk::<FRAME_HEADER_SIZE>()?;
        let size = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind != HEADERS || size > FRAME_SIZE_MAX {
            self.skipped = size;
            return Some(FRAME_HEADER_SIZE);
        }
        let payload = rest.get_mut(FRAME_HEADER_SIZE..FRAME_HEADER_SIZE + size)?;
        if fields_of(payload, flags).and_then(repair).is_some() {
            self.stage = Stage::Repairing;
        } else if self.stage == Stage::BeforeFirstRequest {
            self.stage = Stage::Off;
        }
        Some(FRAME_HEADER_SIZE + size)
    }

    /// Moves checked bytes to `buffer`.
    fn pop(&mut self, buffer: &mut ReadBuf<'_>) {
        let size = self.checked.min(buffer.remaining());
        buffer.put_slice(&self.input[..size]);
        self.input.advance(size);
        self.checked -= size;
        if self.input.is_empty() {
            // An idle connection keeps no buffer.
            self.input = BytesMut::new();
        }
    }
}

/// Returns the encoded fields in the payload of a frame of headers (RFC 9113, section 6.2).
fn fields_of(payload: &mut [u8], flags: u8) -> Option<&mut [u8]> {
    let is_padded = flags & PADDED != 0;
    let padding = if is_padded { usize::from(*payload.first()?) } else { 0 };
    let start = usize::from(is_padded) + if flags & PRIORITY != 0 { PRIORITY_SIZE } else { 0 };
    let end = payload.len().checked_sub(padding)?;
    payload.get_mut(start..end)
}

/// Overwrites the authority in encoded fields. Returns `None` if they have none that is invalid and can be replaced.
fn repair(fields: &mut [u8]) -> Option<()> {
    let value = find_authority(fields)?;
    let text = value.decode(fields)?;
    if value.bytes.is_empty() || text.len() < value.bytes.len() || Authority::try_from(&text[..]).is_ok() {
        return None;
    }
    fields[value.head] &= !HUFFMAN;
    for (byte, character) in fields[value.bytes].iter_mut().zip(text) {
        *byte = if character.is_ascii_alphanumeric() { character } else { b'-' };
    }
    Some(())
}

/// Returns the value of the first literal field with the name `:authority` (RFC 7541, section 6).
fn find_authority(fields: &[u8]) -> Option<Literal> {
    let mut cursor = Cursor { fields, at: 0 };
    loop {
        let name_index = match *fields.get(cursor.at)? {
            // A field of a table.
            0x80.. => {
                cursor.integer(7)?;
                continue;
            }
            0x40.. => cursor.integer(6)?,
            // A new size of the dynamic table.
            0x20.. => {
                cursor.integer(5)?;
                continue;
            }
            _ => cursor.integer(4)?,
        };
        let is_authority = match name_index {
            0 => cursor.literal()?.decode(fields).is_some_and(|name| name == b":authority"),
            index => index == AUTHORITY_INDEX,
        };
        let value = cursor.literal()?;
        if is_authority {
            return Some(value);
        }
    }
}

/// Position in encoded fields.
struct Cursor<'a> {
    fields: &'a [u8],
    at: usize,
}

impl Cursor<'_> {
    fn byte(&mut self) -> Option<u8> {
        self.at += 1;
        self.fields.get(self.at - 1).copied()
    }

    /// Reads an integer that begins in the low `bits` of a byte (RFC 7541, section 5.1).
    fn integer(&mut self, bits: u32) -> Option<usize> {
        let prefix_max = (1 << bits) - 1;
        let mut value = usize::from(self.byte()?) & prefix_max;
        if value < prefix_max {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Reads a string (RFC 7541, section 5.2).
    fn literal(&mut self) -> Option<Literal> {
        let head = self.at;
        let size = self.integer(7)?;
        let bytes = self.at..self.at + size;
        self.at = bytes.end;
        (bytes.end <= self.fields.len()).then_some(Literal { head, bytes })
    }
}

/// Place of a string in encoded fields.
struct Literal {
    /// Byte with the flag [`HUFFMAN`].
    head: usize,
    bytes: Range<usize>,
}

impl Literal {
    fn decode(&self, fields: &[u8]) -> Option<Vec<u8>> {
        let bytes = &fields[self.bytes.clone()];
        if fields[self.head] & HUFFMAN == 0 { Some(bytes.to_vec()) } else { decode_huffman(bytes) }
    }
}

/// Decodes a string. Returns `None` if it has a character that is not in [`CHARACTERS`].
fn decode_huffman(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    // Number of bits that were read of the next code, and its distance from the first code of this length.
    let mut length = 0;
    let mut offset = 0;
    for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| byte >> at & 1)) {
        length += 1;
        offset = 2 * offset + usize::from(bit);
        let characters = CHARACTERS.get(length)?;
        if let Some(character) = characters.get(offset) {
            text.push(*character);
            length = 0;
            offset = 0;
        } else {
            offset -= characters.len();
        }
    }
    // The remaining bits are padding.
    Some(text)
}

/// Characters by the length of their Huffman code, up to 15 bits (RFC 7541, appendix B). The code is canonical: the
/// codes of one length are consecutive numbers in this order.
const CHARACTERS: [&[u8]; 16] = [
    b"",
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// Index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;
/// Flag of a string that has the Huffman code.
const HUFFMAN: u8 = 0x80;
/// Flags of a frame of headers, and the size of its priority in bytes.
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_SIZE: usize = 5;
/// Maximum size of a frame's payload in bytes. The library refuses larger ones.
const FRAME_SIZE_MAX: usize = 16 * 1024;
