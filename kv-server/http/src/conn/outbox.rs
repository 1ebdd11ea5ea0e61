//! Writes of a connection, of which several share one system call.
//!
//! HTTP/2 flushes the beginning of an answer before its end is added, although both are ready. Here, a flush
//! only says that something is to be sent. It is sent when the connection has nothing more to add, at the end
//! of its poll.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::bdp_ping::{BDP_ACK, BdpAcks};

/// Maximum size in bytes of what is collected. Larger writes are not copied.
const COLLECTED_SIZE_MAX: usize = 16 << 10;
/// Maximum size in bytes of an empty buffer that is kept.
const KEPT_SIZE_MAX: usize = 1 << 10;

/// Connection whose writes are collected. Clones share it: one is for the connection, and one for
/// [`Outbox::run`].
pub(crate) struct Outbox<T>(Arc<Mutex<Inner<T>>>);

struct Inner<T> {
    stream: T,
    collected: Vec<u8>,
    /// Number of collected bytes that are already sent.
    sent: usize,
    acks: BdpAcks,
}

impl<T> Clone for Outbox<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: AsyncWrite + Unpin> Outbox<T> {
    pub(crate) fn new(stream: T) -> Self {
        Self(Arc::new(Mutex::new(Inner { stream, collected: Vec::new(), sent: 0, acks: BdpAcks::default() })))
    }

    /// Runs the future of the connection, and sends what it has written after each of its polls.
    ///
    /// # Errors
    /// Fails if that cannot be sent. The connection must then be dropped.
    pub(crate) async fn run<F: Future>(&self, mut connection: Pin<&mut F>) -> io::Result<F::Output> {
        std::future::poll_fn(|cx| {
            let polled = connection.as_mut().poll(cx);
            match self.lock().send(cx) {
                Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                _ => polled.map(Ok),
            }
        })
        .await
    }
}

impl<T> Outbox<T> {
    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        self.0.lock()
    }
}

impl<T: AsyncWrite + Unpin> Inner<T> {
    /// Collects `size` bytes, or sends some of them if they are many.
    fn write(&mut self, cx: &mut Context<'_>, parts: &[IoSlice<'_>], size: usize) -> Poll<io::Result<usize>> {
        if self.collected.len() + size > COLLECTED_SIZE_MAX {
            ready!(self.send(cx))?;
            if size > COLLECTED_SIZE_MAX {
                return Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
            }
        }
        for part in parts {
            self.collected.extend_from_slice(part);
        }
        Poll::Ready(Ok(size))
    }

    /// Sends what was collected.
    fn send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.collected.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.collected[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        self.sent = 0;
        self.collected.clear();
        self.collected.shrink_to(KEPT_SIZE_MAX);
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Outbox<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().stream).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Outbox<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.lock();
        if inner.acks.hold(parts) {
            return Poll::Ready(Ok(BDP_ACK.len()));
        }
        let size = parts.iter().map(|part| part.len()).sum::<usize>();
        if inner.acks.release(size) {
            inner.collected.extend_from_slice(&BDP_ACK);
        }
        let written = ready!(inner.write(cx, parts, size))?;
        inner.acks.note_written(parts, written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Has no effect: [`Outbox::run`] sends what was written.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.lock();
        ready!(inner.send(cx))?;
        Pin::new(&mut inner.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use rpc_core::sim::World;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;
    use crate::conn::bdp_ping::HELD_SIZE_MAX;

    /// Stream that records the size of each write, until it is closed.
    #[derive(Clone, Default)]
    struct Recorded(Arc<Mutex<(Vec<usize>, bool)>>);

    impl AsyncWrite for Recorded {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let mut recorded = self.0.lock();
            if recorded.1 {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            recorded.0.push(bytes.len());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn what_is_written_in_one_poll_is_sent_at_once() {
        let stream = Recorded::default();
        let outbox = Outbox::new(stream.clone());
        let mut writer = outbox.clone();
        World::new(1).run(async move {
            let connection = pin!(async move {
                writer.write_all(b"head").await.unwrap();
                writer.flush().await.unwrap();
                writer.write_all(b"tail").await.unwrap();
                writer.flush().await.unwrap();
                tokio::task::yield_now().await;
                writer.write_all(b"next").await.unwrap();
                writer.write_all(&[b'.'; COLLECTED_SIZE_MAX + 1]).await.unwrap();
                writer.write_all(b"end").await.unwrap();
            });
            outbox.run(connection).await.unwrap();
        });
        assert_eq!(stream.0.lock().0, [8, 4, COLLECTED_SIZE_MAX + 1, 3]);
    }

    /// Returns what a peer receives of these writes, if its socket takes `room` bytes at a time.
    fn received(writes: &[&[u8]], room: usize) -> Vec<u8> {
        let writes: Vec<Vec<u8>> = writes.iter().map(|write| write.to_vec()).collect();
        let (near, mut far) = duplex(room);
        let outbox = Outbox::new(near);
        let mut writer = outbox.clone();
        World::new(1).run(async move {
            let connection = pin!(async move {
                for write in writes {
                    writer.write_all(&write).await.unwrap();
                }
                writer.shutdown().await.unwrap();
            });
            let mut bytes = Vec::new();
            let (sent, read) = tokio::join!(outbox.run(connection), far.read_to_end(&mut bytes));
            sent.and(read).unwrap();
            bytes
        })
    }

    fn data(payload: &[u8]) -> Vec<u8> {
        [&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..], &[0, 0, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn small_answers_overtake_the_acknowledgement_of_a_bdp_ping_and_large_ones_do_not() {
        let small = data(b"small");
        let large = data(&[7; HELD_SIZE_MAX]);
        let keepalive_ack = [&BDP_ACK[..9], &[0; 8]].concat();
        for room in [10, 1 << 20] {
            let writes: [&[u8]; 5] =
                [&small, &[&BDP_ACK[..], &small].concat(), &keepalive_ack, &large, &small];
            let expected: [&[u8]; 6] = [&small, &small, &keepalive_ack, &BDP_ACK, &large, &small];
            assert!(received(&writes, room) == expected.concat(), "room for {room}");
        }
    }

    #[test]
    fn the_acknowledgement_never_lands_within_a_frame() {
        let large = data(&[7; HELD_SIZE_MAX]);
        let (head, payload) = large.split_at(9);
        let expected: [&[u8]; 4] = [&large, &large, &BDP_ACK, &data(b"")];
        assert!(received(&[&large, &BDP_ACK, head, payload, &data(b"")], 100) == expected.concat());
    }

    #[test]
    fn a_value_with_the_bytes_of_the_acknowledgement_is_sent() {
        for head in [&data(&BDP_ACK)[..9], b"HTTP/1.1 200 OK\r\n\r\n"] {
            assert_eq!(received(&[head, &BDP_ACK], 100), [head, &BDP_ACK].concat());
        }
    }

    #[test]
    fn a_connection_that_cannot_be_written_ends() {
        let stream = Recorded::default();
        let outbox = Outbox::new(stream.clone());
        let mut writer = outbox.clone();
        World::new(1).run(async move {
            let connection = pin!(async move {
                writer.write_all(b"lost").await.unwrap();
                std::future::pending::<()>().await;
            });
            stream.0.lock().1 = true;
            assert_eq!(outbox.run(connection).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        });
    }
}
