//! Time limits of a connection that HTTP itself does not have: for its first byte, and for a peer that does
//! not take what is sent to it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rpc_core::runtime::{BoxFuture, Runtime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::memory::sockets::SocketCharge;

/// Connection that fails with [`io::ErrorKind::TimedOut`] if its peer is too slow.
pub(crate) struct Paced<T> {
    inner: T,
    runtime: Runtime,
    socket: Option<Arc<SocketCharge>>,
    /// Ends the time for the first byte; `None` once it has arrived.
    start: Option<BoxFuture<()>>,
    /// Ends the time for the write that waits; `None` if none does.
    stall: Option<BoxFuture<()>>,
}

/// Maximum time from the start of a connection to its first byte.
const START_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum time in which a peer must take some of the data that is sent to it.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);
/// Time between two checks whether it has.
const STALL_STEP: Duration = Duration::from_secs(5);

impl<T> Paced<T> {
    pub(crate) fn new(inner: T, runtime: Runtime, socket: Option<Arc<SocketCharge>>) -> Self {
        let start = Some(runtime.sleep(START_TIME_MAX));
        Self { inner, runtime, socket, start, stall: None }
    }

    /// Returns the result of a write, or an error if writes have been waiting for too long.
    fn limit<R>(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<R>>) -> Poll<io::Result<R>> {
        if written.is_ready() {
            self.stall = None;
            return written;
        }
        let stall =
            self.stall.get_or_insert_with(|| Box::pin(stalled(self.runtime.clone(), self.socket.clone())));
        ready!(stall.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

/// Completes when the peer has taken nothing for too long. A write waits until the kernel has sent half of its queue, so that
/// alone says little about a slow peer.
async fn stalled(runtime: Runtime, socket: Option<Arc<SocketCharge>>) {
    let mut delivered = None;
    let mut time = Duration::ZERO;
    while time < STALL_TIME_MAX {
        runtime.sleep(STALL_STEP).await;
        let now = socket.as_ref().map(|socket| socket.delivery().size);
        time = if delivered.is_some() && now > delivered { Duration::ZERO } else { time + STALL_STEP };
        delivered = now;
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Paced<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        match (Pin::new(&mut this.inner).poll_read(cx, buffer), &mut this.start) {
            (Poll::Pending, Some(start)) => {
                ready!(start.as_mut().poll(cx));
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
            (read, start) => {
                if read.is_ready() {
                    *start = None;
                }
                read
            }
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Paced<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.limit(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, parts);
        self.limit(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.inner).poll_flush(cx);
        self.limit(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = Pin::new(&mut self.inner).poll_shutdown(cx);
        self.limit(cx, shut)
    }
}

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;
    use crate::memory::budget::Budget;
    use crate::memory::sockets::{Buffers, SocketMemory};

    /// Runs `test` in virtual time, with a connection that buffers 4 bytes.
    fn run<F>(test: impl FnOnce(Paced<DuplexStream>, DuplexStream, Runtime) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (world, (near, far)) = (World::new(1), duplex(4));
        world.run(test(Paced::new(near, world.observer(), None), far, world.observer()));
    }

    #[test]
    fn the_first_byte_must_arrive_in_time() {
        run(|mut near, mut far, runtime| async move {
            let error = near.read_u8().await.unwrap_err();
            assert_eq!((error.kind(), runtime.now().as_micros()), (io::ErrorKind::TimedOut, 10_000_000));
            far.write_u8(1).await.unwrap();
        });
        run(|mut near, mut far, runtime| async move {
            far.write_u8(1).await.unwrap();
            near.read_u8().await.unwrap();
            let later = runtime.timeout(Duration::from_secs(3_600), near.read_u8()).await;
            assert!(later.is_err(), "a client may be silent between two requests");
        });
    }

    #[test]
    fn a_write_may_wait_as_long_as_the_kernel_delivers_something() {
        let world = World::new(1);
        let runtime = world.observer();
        world.run(async move {
            let clock = runtime.clone();
            let queued = move || 100usize.saturating_sub(clock.now().as_micros() as usize / 1_000_000);
            let memory = SocketMemory::new(Budget::new(runtime.clone(), 1 << 20));
            let socket = memory.add(Box::new(move || Buffers { queued: queued(), ..Buffers::default() }));
            socket.note_written(100);

            let (near, _far) = duplex(4);
            let written = Paced::new(near, runtime.clone(), Some(socket)).write_all(&[0; 9]).await;
            assert_eq!(written.unwrap_err().kind(), io::ErrorKind::TimedOut);
            assert_eq!(runtime.now().as_micros(), (100 + 30) * 1_000_000);
        });
    }

    #[test]
    fn a_peer_must_take_what_is_sent() {
        run(|mut near, mut far, runtime| async move {
            let taken = async {
                for _ in 0..4 {
                    runtime.sleep(Duration::from_secs(29)).await;
                    far.read_u8().await.unwrap();
                }
            };
            let (written, ()) = tokio::join!(near.write_all(&[0; 9]), taken);
            assert_eq!(written.unwrap_err().kind(), io::ErrorKind::TimedOut);
            assert_eq!(runtime.now().as_micros(), (4 * 29 + 30) * 1_000_000, "each byte gives it more time");
        });
    }
}
