//! End of a stream whose client takes nothing of it. With HTTP/2, the connection and its other streams go on.

use std::io;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{Stream, stream};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::oneshot;

/// Maximum time in which a client must take the next part.
const STALL_TIME_MAX: Duration = Duration::from_secs(60);

/// Returns a stream of the same parts. None is made ahead, so a client that takes nothing holds only what it was
/// given. If it does not ask for the next one in time, `parts` is dropped with all that it has open. The client gets
/// an error once it takes something again.
pub(crate) fn limit<T: Send + 'static>(
    runtime: &Runtime,
    parts: impl Stream<Item = io::Result<T>> + Send + 'static,
) -> impl Stream<Item = io::Result<T>> + Send + 'static {
    let (is_open, closed) = oneshot::channel();
    let state = State::Open { parts: Box::pin(parts), unasked_since: Some(runtime.now()), _is_open: is_open };
    let state = Arc::new(Mutex::new(state));
    runtime.spawn("http stream", end_if_stalled(runtime.clone(), Arc::downgrade(&state), closed));
    let runtime = runtime.clone();
    stream::poll_fn(move |cx| {
        let mut state = lock(&state);
        match &mut *state {
            State::Open { parts, unasked_since, .. } => {
                let part = parts.as_mut().poll_next(cx);
                *unasked_since = part.is_ready().then(|| runtime.now());
                part
            }
            State::Stalled => {
                *state = State::Ended;
                Poll::Ready(Some(Err(io::ErrorKind::TimedOut.into())))
            }
            State::Ended => Poll::Ready(None),
        }
    })
}

enum State<T> {
    Open {
        parts: BoxStream<'static, io::Result<T>>,
        /// `None` while the client waits for a part.
        unasked_since: Option<Instant>,
        /// Dropping it ends the task that watches the stream.
        _is_open: oneshot::Sender<()>,
    },
    /// The parts were dropped, and the client does not know it yet.
    Stalled,
    Ended,
}

async fn end_if_stalled<T>(
    runtime: Runtime,
    state: Weak<Mutex<State<T>>>,
    mut closed: oneshot::Receiver<()>,
) {
    let mut look_at = runtime.now() + STALL_TIME_MAX;
    while runtime.timeout_at(look_at, &mut closed).await.is_err() {
        let Some(state) = state.upgrade() else { return };
        let mut state = lock(&state);
        let State::Open { unasked_since, .. } = *state else { return };
        let now = runtime.now();
        look_at = unasked_since.unwrap_or(now) + STALL_TIME_MAX;
        if look_at <= now {
            *state = State::Stalled;
            return;
        }
    }
}

fn lock<T>(state: &Mutex<State<T>>) -> MutexGuard<'_, State<T>> {
    state.lock()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::StreamExt;
    use rpc_core::sim::World;
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn a_client_that_takes_nothing_loses_the_stream() {
        let world = World::new(1);
        let runtime = world.observer();
        world.run(async move {
            let (held, mut is_held) = mpsc::channel::<()>(1);
            let parts = stream::iter(1..).map(move |part| {
                let _ = &held;
                io::Result::Ok(part)
            });
            let mut taken = pin!(limit(&runtime, parts));
            for part in 1..4 {
                runtime.sleep(Duration::from_secs(59)).await;
                assert_eq!(taken.next().await.unwrap().unwrap(), part, "a slow client gets everything");
            }
            assert_eq!(is_held.recv().await, None, "what the stream held is free");
            assert_eq!(runtime.now().as_micros(), (3 * 59 + 60) * 1_000_000);
            assert_eq!(taken.next().await.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
            assert!(taken.next().await.is_none());
        });
    }

    #[test]
    fn a_stream_may_be_silent_for_ever() {
        let world = World::new(1);
        let runtime = world.observer();
        world.run(async move {
            let late = runtime.sleep(Duration::from_secs(3_600));
            let parts = limit(&runtime, stream::once(late).map(Ok));
            assert_eq!(parts.map(Result::unwrap).count().await, 1);
        });
    }

    #[test]
    fn a_stream_ends_with_its_last_part() {
        let world = World::new(1);
        let runtime = world.observer();
        world.run(async move {
            let parts = limit(&runtime, stream::iter([Ok(1), Ok(2)]));
            assert_eq!(parts.map(Result::unwrap).collect::<Vec<_>>().await, [1, 2]);
        });
    }
}
