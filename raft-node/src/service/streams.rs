//! Order of appends. A leader has several of them in flight, and openraft receives them in the order in which
//! they were sent.
//!
//! These are not the streams of `rpc_core`. Each append is a call of its own, with an answer and a deadline,
//! which an item of a stream does not have. All that both have in common is a map of what arrives early.

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// Current stream of each leader that sends appends.
#[derive(Default)]
pub(super) struct Streams(Mutex<BTreeMap<u64, Current>>);

struct Current {
    /// Process of the sender. After a restart, it numbers its streams from the beginning.
    process: u128,
    stream: u64,
    positions: Arc<Mutex<Positions>>,
}

/// Identification of a stream of appends in the protocol.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamName {
    pub(super) node: u64,
    pub(super) process: u128,
    pub(super) stream: u64,
    /// The sender last heard from an earlier process of this node. If this node does not know the stream, it
    /// began there.
    pub(super) is_inherited: bool,
}

/// Positions of the appends of one stream.
#[derive(Default)]
struct Positions {
    /// Position of the append whose turn it is.
    next: u64,
    /// Appends that wait for an earlier one, by position.
    early: BTreeMap<u64, oneshot::Sender<AppendTurn>>,
}

/// Turn of an append. Dropping it begins the turn of the next one.
pub(super) struct AppendTurn {
    positions: Arc<Mutex<Positions>>,
    sequence: u64,
}

impl Streams {
    /// Waits for the turn of an append in its stream. The first append of a newer stream ends the older one
    /// of the same node. Returns `None` if the stream has ended, if too many of its appends wait, or if its
    /// first ones went to an earlier process of this node. The sender then starts a new stream.
    pub(super) async fn turn(&self, name: StreamName, sequence: u64) -> Option<AppendTurn> {
        let turn = {
            // Not kept while this call waits: the stream would not end when a newer one begins.
            let stream = self.find(name, sequence)?;
            let mut positions = lock(&stream);
            if sequence == positions.next {
                drop(positions);
                return Some(AppendTurn { positions: stream, sequence });
            }
            if sequence < positions.next || positions.early.len() >= EARLY_MAX {
                return None;
            }
            let (sender, turn) = oneshot::channel();
            positions.early.insert(sequence, sender);
            turn
        };
        turn.await.ok()
    }

    /// Returns the positions of a stream, unless it has ended.
    fn find(&self, name: StreamName, sequence: u64) -> Option<Arc<Mutex<Positions>>> {
        let mut streams = lock(&self.0);
        if let Some(known) = streams.get(&name.node)
            && known.process == name.process
            && known.stream >= name.stream
        {
            return (known.stream == name.stream).then(|| Arc::clone(&known.positions));
        }
        if name.is_inherited && sequence > 0 {
            return None;
        }
        if streams.len() >= STREAMS_MAX {
            // A cluster has far fewer members. If this one still sends, its calls time out, and it starts a
            // new stream.
            streams.pop_first();
        }
        let positions = Arc::default();
        let (process, stream) = (name.process, name.stream);
        streams.insert(name.node, Current { process, stream, positions: Arc::clone(&positions) });
        Some(positions)
    }
}

impl AppendTurn {
    /// Returns the result of `append`. The turn ends when `append` was polled once: openraft has received it
    /// then, but not answered it.
    pub(super) async fn pass<T>(self, append: impl Future<Output = T>) -> T {
        let (mut turn, mut append) = (Some(self), pin!(append));
        poll_fn(|cx| {
            let answer = append.as_mut().poll(cx);
            drop(turn.take());
            answer
        })
        .await
    }
}

impl Drop for AppendTurn {
    fn drop(&mut self) {
        let sequence = self.sequence + 1;
        let mut positions = lock(&self.positions);
        positions.next = sequence;
        let next = positions.early.remove(&sequence);
        drop(positions);
        if let Some(next) = next {
            // If that call was given up, its turn ends here.
            let _ = next.send(Self { positions: Arc::clone(&self.positions), sequence });
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Maximum number of nodes whose streams are known.
const STREAMS_MAX: usize = 64;
/// Maximum number of appends of one stream that wait for an earlier one.
const EARLY_MAX: usize = 64;

#[cfg(test)]
mod tests;
