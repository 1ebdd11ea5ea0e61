//! Pieces of an answer that the HTTP library gets. It keeps them until the client takes them.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use hyper::body::Frame;
use kv_server_node::types::answers::{Reader, Reservation, SMALL_SIZE_MAX};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum size in bytes of the parts of which pieces are made, and the size at which a piece is full while memory is
/// short.
pub(crate) const CHUNK_SIZE_MAX: usize = 2 << 10;
/// Size in bytes at which a piece is full.
const FRAGMENT_SIZE_FULL: usize = 14 << 10;
/// Maximum number of pieces of one stream that have not left yet.
const UNSENT_MAX: usize = 2;

type Chunk = io::Result<Frame<Bytes>>;

/// Returns the same answer in pieces, which share no memory with `chunks`. Chunks that are ready together become one
/// piece, and none is taken while the earlier pieces wait for the client.
pub(crate) fn fragments(
    reader: Reader,
    chunks: impl Stream<Item = Chunk> + Send + 'static,
) -> impl Stream<Item = Chunk> + Send + 'static {
    stream::unfold(Fragments::new(reader, chunks), |mut fragments| async {
        Some((fragments.next().await?, fragments))
    })
}

/// As [`fragments`], but each line is one piece, as long as there is memory for it. Clients such as etcd3gw parse each chunk
/// of HTTP as one message.
pub(crate) fn lines(
    reader: Reader,
    chunks: impl Stream<Item = Chunk> + Send + 'static,
) -> impl Stream<Item = Chunk> + Send + 'static {
    stream::unfold(Fragments::new(reader, chunks), |mut fragments| async {
        Some((fragments.next_line().await?, fragments))
    })
}

struct Fragments {
    reader: Reader,
    chunks: BoxStream<'static, Chunk>,
    unsent: Arc<Semaphore>,
    /// Trailers or error that came after the data of the last piece.
    last: Option<Box<Chunk>>,
}

impl Fragments {
    fn new(reader: Reader, chunks: impl Stream<Item = Chunk> + Send + 'static) -> Self {
        Self {
            reader,
            chunks: chunks.fuse().boxed(),
            unsent: Arc::new(Semaphore::new(UNSENT_MAX)),
            last: None,
        }
    }

    async fn next_line(&mut self) -> Option<Chunk> {
        if let Some(last) = self.last.take() {
            return Some(*last);
        }
        // The semaphore is never closed.
        let place = Arc::clone(&self.unsent).acquire_owned().await.ok()?;
        let mut bytes = Vec::new();
        // Memory for a line that is larger than a piece. The port charges the finished piece itself.
        let mut reservation: Option<Reservation> = None;
        while let Some(next) = self.chunks.next().await {
            let Some(data) = next.as_ref().ok().and_then(Frame::data_ref) else {
                self.last = Some(Box::new(next));
                break;
            };
            bytes.extend_from_slice(data);
            if bytes.ends_with(b"\n") {
                break;
            }
            let may_grow = match &mut reservation {
                Some(reservation) => reservation.try_grow(data.len()),
                None if bytes.len() < FRAGMENT_SIZE_FULL => true,
                None => {
                    reservation = self.reader.try_reserve(bytes.len() + SMALL_SIZE_MAX);
                    reservation.is_some()
                }
            };
            if !may_grow {
                break;
            }
        }
        self.fragment(bytes, place)
    }

    async fn next(&mut self) -> Option<Chunk> {
        if let Some(last) = self.last.take() {
            return Some(*last);
        }
        // The semaphore is never closed.
        let place = Arc::clone(&self.unsent).acquire_owned().await.ok()?;
        let mut bytes = Vec::new();
        let mut has_room = None;
        let mut chunk = self.chunks.next().await;
        while let Some(next) = chunk.take() {
            let Some(data) = next.as_ref().ok().and_then(Frame::data_ref) else {
                self.last = Some(Box::new(next));
                break;
            };
            bytes.extend_from_slice(data);
            drop(next);
            let is_full = bytes.len() >= FRAGMENT_SIZE_FULL
                || bytes.len() >= CHUNK_SIZE_MAX && !*has_room.get_or_insert_with(|| self.has_room());
            if !is_full
                && let Poll::Ready(next) = poll_fn(|cx| Poll::Ready(self.chunks.poll_next_unpin(cx))).await
            {
                chunk = next;
            }
        }
        self.fragment(bytes, place)
    }

    /// Returns a piece, or the end of the answer if there are no bytes before it.
    fn fragment(&mut self, bytes: Vec<u8>, place: OwnedSemaphorePermit) -> Option<Chunk> {
        if bytes.is_empty() {
            return self.last.take().map(|last| *last);
        }
        Some(Ok(Frame::data(Bytes::from_owner(Fragment { bytes, _place: place }))))
    }

    /// Returns whether the memory for answers has more than what is kept for small ones.
    fn has_room(&self) -> bool {
        self.reader.try_reserve(SMALL_SIZE_MAX + 1).is_some()
    }
}

struct Fragment {
    bytes: Vec<u8>,
    _place: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Fragment {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;
    use rpc_core::sim::World;

    use super::*;

    #[test]
    fn each_line_is_one_piece() {
        let long = "x".repeat(CHUNK_SIZE_MAX);
        let chunks = [vec!["a", "b\n", "c\n"], vec![&long[..]; 100], vec!["\n"]].concat();
        let chunks: Vec<_> = chunks.into_iter().map(|it| Ok(Frame::data(it.to_owned().into()))).collect();
        let lines = lines(Reader::unlimited(World::new(1).observer()), stream::iter(chunks));
        let sizes = lines.map(|line| line.unwrap().into_data().unwrap().len()).collect::<Vec<_>>();
        assert_eq!(sizes.now_or_never().unwrap(), [3, 2, 100 * CHUNK_SIZE_MAX + 1]);
    }

    #[test]
    fn a_client_that_takes_nothing_holds_two_pieces() {
        let made = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&made);
        let chunks = stream::repeat_with(move || {
            counted.fetch_add(1_024, Ordering::Relaxed);
            Ok(Frame::data(Bytes::from_static(&[7; 1_024])))
        });
        let mut fragments = pin!(fragments(Reader::unlimited(World::new(1).observer()), chunks));
        let mut next = || fragments.next().now_or_never();
        let [first, _second] = [next().unwrap(), next().unwrap()];
        assert!(next().is_none());
        assert_eq!(made.load(Ordering::Relaxed), 2 * FRAGMENT_SIZE_FULL);
        drop(first);
        assert_eq!(next().unwrap().unwrap().unwrap().into_data().unwrap().len(), FRAGMENT_SIZE_FULL);
    }
}
