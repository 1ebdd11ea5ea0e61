//! Charges for the input that the HTTP library holds before a request sees it: unfinished headers, and the
//! bookkeeping for frames that wait. The library does not report either, so they are measured in the byte
//! stream. So is the progress with which the client takes its answers.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use rpc_core::runtime::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::frames::{Frames, Position};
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
