//! Charges for the input that the HTTP library holds before a request sees it: unfinished headers, and the
//! bookkeeping for frames that wait. The library does not report either, so they are measured in the byte
//! stream. So is the progress with which the client takes its answers.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use rpc_core::runtime::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::http2::{CONTINUATION, DATA, END_HEADERS, FRAME_HEADER_SIZE, HEADERS, PREFACE, PUSH_PROMISE};
use super::link::Link;
use crate::memory::budget::{Charge, Share};
use crate::memory::limits::{FRAME_COST, LARGE_HEAD_COST, SMALL_HEAD_SIZE_MAX};

/// Maximum size of one read in bytes. hyper doubles the buffer of a connection whenever a read fills it.
const READ_SIZE_MAX: u64 = 16 * 1024 - 1;
/// Number of bytes after which a connection lets its requests run, so that they charge what has arrived.
const TURN_SIZE_MAX: usize = 64 * 1024;

/// Connection that fails with [`io::ErrorKind::OutOfMemory`] if the budget has no room for its input.
pub(crate) struct Metered<T> {
    inner: T,
    link: Arc<Link>,
    frames: Frames,
    /// Number of bytes that were read since the connection last waited.
    turn_size: usize,
    large_head: Charge,
    unread_frames: Charge,
    /// Completes when unfinished large headers must give way; `None` if there are none.
    stalled: Option<BoxFuture<()>>,
}

impl<T> Metered<T> {
    pub(crate) fn new(inner: T, link: Arc<Link>) -> Self {
        Self {
            inner,
            frames: Frames::new(),
            turn_size: 0,
            large_head: link.empty(Share::Backlog),
            unread_frames: link.empty(Share::Backlog),
            stalled: None,
            link,
        }
    }

    /// Updates the charges. The library has processed all earlier input, because it asks for more.
    fn charge(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let full = || io::Error::from(io::ErrorKind::OutOfMemory);
        if self.link.paused.is_zero() {
            self.link.unread_frames.store(0, Relaxed);
        }
        self.unread_frames.resize(self.link.unread_frames.load(Relaxed) * FRAME_COST).map_err(|_| full())?;

        let is_large_head = match self.frames.position {
            Position::Http1 => self.link.head_size.load(Relaxed) > SMALL_HEAD_SIZE_MAX,
            _ => self.frames.is_continued,
        };
        if !is_large_head {
            self.stalled = None;
            if !self.link.has_large_buffer() {
                self.large_head.shrink_to(0);
            }
            return Ok(());
        }
        self.large_head.resize(LARGE_HEAD_COST).map_err(|_| full())?;
        if self.frames.position == Position::Http1 {
            self.link.set_large_buffer();
        }
        let stalled = self.stalled.get_or_insert_with(|| {
            let budget = self.link.budget.clone();
            Box::pin(async move { budget.stalled(Share::Backlog).await })
        });
        if stalled.as_mut().poll(cx).is_ready() {
            self.stalled = None;
            return Err(full());
        }
        Ok(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Metered<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.charge(cx)?;
        let turn_size = std::mem::take(&mut this.turn_size);
        if turn_size >= TURN_SIZE_MAX {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let start = buffer.filled().len();
        ready!(Pin::new(&mut (&mut this.inner).take(READ_SIZE_MAX)).poll_read(cx, buffer))?;
        let bytes = &buffer.filled()[start..];
        this.turn_size = turn_size + bytes.len();

        let was_http1 = this.frames.position == Position::Http1;
        this.link.unread_frames.fetch_add(this.frames.follow(bytes), Relaxed);
        if !was_http1 && this.frames.position == Position::Http1 {
            this.link.set_http2_charge(None);
        }
        if this.link.uploads.is_zero() {
            this.link.head_size.fetch_add(bytes.len(), Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Metered<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let size = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes))?;
        self.link.reader.note_taken(size);
        Poll::Ready(Ok(size))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let size = ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, parts))?;
        self.link.reader.note_taken(size);
        Poll::Ready(Ok(size))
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

/// Boundaries of the frames of HTTP/2 in the input of a connection.
#[derive(Debug, PartialEq, Eq)]
struct Frames {
    position: Position,
    /// Header of the present frame, as far as it has arrived.
    header: [u8; FRAME_HEADER_SIZE],
    /// True within headers that take more than one frame.
    is_continued: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Preface {
        seen: usize,
    },
    Header {
        seen: usize,
    },
    Payload {
        remaining: usize,
    },
    /// The connection has no frames.
    Http1,
}

impl Frames {
    fn new() -> Self {
        Self { position: Position::Preface { seen: 0 }, header: [0; FRAME_HEADER_SIZE], is_continued: false }
    }

    /// Follows the next bytes of the input. Returns the number of DATA frames that begin in them.
    fn follow(&mut self, mut bytes: &[u8]) -> usize {
        let mut data_frames = 0;
        while let Some((&byte, rest)) = bytes.split_first() {
            match self.position {
                Position::Http1 => break,
                Position::Preface { seen } if byte != PREFACE[seen] => self.position = Position::Http1,
                Position::Preface { seen } => {
                    bytes = rest;
                    self.position = match seen + 1 {
                        seen if seen < PREFACE.len() => Position::Preface { seen },
                        _ => Position::Header { seen: 0 },
                    };
                }
                Position::Header { seen } => {
                    let end = FRAME_HEADER_SIZE.min(seen + bytes.len());
                    bytes.copy_to_slice(&mut self.header[seen..end]);
                    self.position = Position::Header { seen: end };
                    if end == FRAME_HEADER_SIZE {
                        let [high, middle, low, kind, flags, ..] = self.header;
                        let size = u32::from_be_bytes([0, high, middle, low]) as usize;
                        data_frames += usize::from(kind == DATA && size > 0);
                        self.is_continued |=
                            matches!(kind, HEADERS | PUSH_PROMISE) && flags & END_HEADERS == 0;
                        self.expect_payload(size);
                    }
                }
                Position::Payload { remaining } => {
                    let skipped = remaining.min(bytes.len());
                    bytes = &bytes[skipped..];
                    self.expect_payload(remaining - skipped);
                }
            }
        }
        data_frames
    }

    fn expect_payload(&mut self, remaining: usize) {
        if remaining > 0 {
            self.position = Position::Payload { remaining };
            return;
        }
        let [_, _, _, kind, flags, ..] = self.header;
        if kind == CONTINUATION && flags & END_HEADERS != 0 {
            self.is_continued = false;
        }
        self.position = Position::Header { seen: 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, size: u8) -> Vec<u8> {
        [&[0, 0, size, kind, flags, 0, 0, 0, 1][..], &vec![DATA; size.into()]].concat()
    }

    #[test]
    fn frames_are_followed_in_whatever_pieces_they_arrive() {
        let steps = [
            (PREFACE.to_vec(), 0, false),
            (frame(HEADERS, END_HEADERS, 20), 0, false),
            ([frame(DATA, 0, 30), frame(DATA, 0, 0), frame(DATA, 0, 1)].concat(), 2, false),
            ([frame(HEADERS, 0, 20), frame(CONTINUATION, 0, 0)].concat(), 0, true),
            (frame(CONTINUATION, END_HEADERS, 20)[..28].to_vec(), 0, true),
            (vec![0], 0, false),
        ];
        for size in 1..50 {
            let mut frames = Frames::new();
            for (bytes, data_frames, is_continued) in &steps {
                let found: usize = bytes.chunks(size).map(|piece| frames.follow(piece)).sum();
                assert_eq!((found, frames.is_continued), (*data_frames, *is_continued), "pieces of {size}");
            }
        }
        let mut frames = Frames::new();
        frames.follow(b"PUT /kv/a HTTP/1.1\r\n");
        assert_eq!(frames.position, Position::Http1);
    }
}
