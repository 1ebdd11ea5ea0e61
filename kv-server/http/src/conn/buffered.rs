//! Socket whose buffers in the kernel are charged, by the rules of [`crate::memory::sockets`].

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rpc_core::runtime::{BoxFuture, Runtime};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::{Handle, Id};

use crate::memory::sockets::SocketCharge;

/// Bounds of the pause before a long queue is measured again. The kernel has no event for its end.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Connection whose writes wait while the sockets take too much memory.
pub(crate) struct Buffered {
    stream: TcpStream,
    /// The tokio runtime that has last read the stream.
    reader: Id,
    /// `None` if the kernel does not report the buffers of this socket.
    charge: Option<Arc<SocketCharge>>,
    runtime: Runtime,
    pause: Option<BoxFuture<()>>,
    next_pause: Duration,
    /// The last write has had to wait, so the peer lacks a part of an answer in any case.
    is_blocked: bool,
    is_shut_down: bool,
}

impl Buffered {
    pub(crate) fn new(stream: TcpStream, charge: Option<Arc<SocketCharge>>, runtime: Runtime) -> Self {
        Self {
            stream,
            reader: Handle::current().id(),
            charge,
            runtime,
            pause: None,
            next_pause: PAUSE_MIN,
            is_blocked: false,
            is_shut_down: false,
        }
    }

    /// Lets this tokio runtime watch the socket, if the task has come from another one. If that fails, the other one goes on
    /// watching it.
    fn follow_task(&mut self, cx: &Context<'_>) {
        let current = Handle::current().id();
        if std::mem::replace(&mut self.reader, current) == current {
            return;
        }
        let copy = SockRef::from(&self.stream).try_clone().and_then(|copy| TcpStream::from_std(copy.into()));
        if let Ok(copy) = copy {
            self.stream = copy;
            // A write may have been waiting for the old stream.
            cx.waker().wake_by_ref();
        }
    }

    /// Calls `attempt` with growing pauses until it has a result.
    fn poll_until<T>(&mut self, cx: &mut Context<'_>, attempt: impl Fn(&Self) -> Option<T>) -> Poll<T> {
        loop {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(cx));
                self.pause = None;
            }
            if let Some(result) = attempt(self) {
                self.next_pause = PAUSE_MIN;
                return Poll::Ready(result);
            }
            self.pause = Some(self.runtime.sleep(self.next_pause));
            self.next_pause = PAUSE_MAX.min(2 * self.next_pause);
        }
    }

    fn allowance(&self) -> Option<usize> {
        Some(self.charge.as_ref().map_or(usize::MAX, |charge| charge.allowance())).filter(|size| *size > 0)
    }

    fn note_written(&mut self, size: usize) -> Poll<io::Result<usize>> {
        self.is_blocked = false;
        if let Some(charge) = &self.charge {
            charge.note_written(size);
        }
        Poll::Ready(Ok(size))
    }
}

impl AsyncRead for Buffered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.follow_task(cx);
        let start = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if let Some(charge) = &self.charge {
            charge.note_read(read.is_ready().then(|| buffer.filled().len() - start));
        }
        read
    }
}

impl AsyncWrite for Buffered {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.is_blocked = true;
        let allowance = ready!(self.poll_until(cx, Self::allowance));
        let size = ready!(Pin::new(&mut self.stream).poll_write(cx, &bytes[..bytes.len().min(allowance)]))?;
        self.note_written(size)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.is_blocked = true;
        let allowance = ready!(self.poll_until(cx, Self::allowance));
        let stream = Pin::new(&mut self.stream);
        let written = if allowance == usize::MAX {
            stream.poll_write_vectored(cx, parts)
        } else {
            let first = parts.iter().find(|part| !part.is_empty()).map_or(&[][..], |part| part);
            stream.poll_write(cx, &first[..first.len().min(allowance)])
        };
        let size = ready!(written)?;
        self.note_written(size)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Also waits for the end of a long queue. The kernel would keep it after the socket is closed, without a charge.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_shut_down {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            self.is_shut_down = true;
        }
        let is_sent = |this: &Self| this.charge.as_ref().is_none_or(|charge| !charge.has_long_queue());
        self.poll_until(cx, |this| is_sent(this).then_some(Ok(())))
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        // Only a reset frees the buffers at once. After a plain close, the kernel tries to deliver them for minutes.
        if self.is_blocked || self.charge.as_ref().is_some_and(|charge| charge.is_needed()) {
            let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use rpc_core::sim::World;
    use tokio::io::AsyncReadExt;
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn a_connection_that_has_moved_no_longer_needs_its_first_runtime() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let runtime = || Builder::new_current_thread().enable_io().build().unwrap();
        let (first, second) = (runtime(), runtime());
        let mut connection = first.block_on(async {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            Buffered::new(stream, None, World::new(1).observer())
        });
        drop(first);

        listener.accept().unwrap().0.write_all(&[7]).unwrap();
        assert_eq!(second.block_on(connection.read_u8()).unwrap(), 7);
    }
}
