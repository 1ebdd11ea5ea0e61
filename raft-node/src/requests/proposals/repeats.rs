//! Writes that are being proposed on this node. A repeated write waits for the answer to the first one,
//! instead of being logged again.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::Future;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::SetOnce;

use crate::command::Reply;
use crate::requests::propose_error::ProposeError;

/// Permanent identification of a write: session and sequence.
type Name = (u64, u64);

/// Writes that are being proposed, each with the reply that its repeats wait for, if there are any.
#[derive(Debug, Default)]
pub(crate) struct Repeats(Mutex<BTreeMap<Name, Option<Arc<Settled>>>>);

/// Reply that settled the first call; `None` if there was none.
type Settled = SetOnce<Option<Reply>>;

impl Repeats {
    /// Returns the answer of `propose`, or that of an earlier call for the same write if that call settles
    /// it. If the earlier call is still open at `deadline`, the outcome is unknown.
    pub(crate) async fn share(
        &self,
        name: Name,
        runtime: &Runtime,
        deadline: Instant,
        propose: impl Future<Output = Result<Reply, ProposeError>>,
    ) -> Result<Reply, ProposeError> {
        loop {
            let first = match self.lock().entry(name) {
                Entry::Occupied(first) => Arc::clone(first.into_mut().get_or_insert_default()),
                Entry::Vacant(place) => {
                    place.insert(None);
                    break;
                }
            };
            match runtime.timeout_at(deadline, first.wait()).await {
                Ok(Some(settled)) => return Ok(settled.clone()),
                Ok(None) => {}
                Err(_) => return Err(ProposeError::Lost),
            }
        }
        let mut first = First { repeats: self, name, settled: None };
        let answer = propose.await;
        first.settled = answer.as_ref().ok().filter(|reply| matches!(reply, Reply::Settled(_))).cloned();
        answer
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Name, Option<Arc<Settled>>>> {
        self.0.lock()
    }
}

/// Call that proposes the write. Dropping it notifies the waiting calls.
struct First<'a> {
    repeats: &'a Repeats,
    name: Name,
    settled: Option<Reply>,
}

impl Drop for First<'_> {
    fn drop(&mut self) {
        if let Some(Some(waiting)) = self.repeats.lock().remove(&self.name) {
            // No other call sets it.
            let _ = waiting.set(self.settled.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use bytes::Bytes;
    use rpc_core::runtime::BoxFuture;
    use rpc_core::sim::World;
    use tokio::sync::oneshot;

    use super::*;
    use crate::command::{Record, Verdict};

    fn settled(revision: u64) -> Result<Reply, ProposeError> {
        Ok(Reply::Settled(Record { verdict: Verdict::Applied, revision, detail: Bytes::new() }))
    }

    #[test]
    fn a_repeat_is_proposed_only_if_the_first_ends_unsettled() {
        let (repeats, mut cx) = (Repeats::default(), Context::from_waker(Waker::noop()));
        let runtime = World::new(1).observer();
        let deadline = runtime.now() + Duration::from_secs(1);
        let share = |sequence, propose: BoxFuture<Result<Reply, ProposeError>>| {
            Box::pin(repeats.share((1, sequence), &runtime, deadline, propose))
        };
        let (answer, first) = oneshot::channel();
        let mut first = share(1, Box::pin(async { first.await.unwrap() }));
        let mut repeat = share(1, Box::pin(async { unreachable!("the first was settled") }));
        assert!(first.as_mut().poll(&mut cx).is_pending() && repeat.as_mut().poll(&mut cx).is_pending());
        let mut other = share(2, Box::pin(ready(settled(5))));
        assert_eq!(other.as_mut().poll(&mut cx), Poll::Ready(settled(5)));
        answer.send(settled(7)).unwrap();
        assert_eq!(first.as_mut().poll(&mut cx), Poll::Ready(settled(7)));
        assert_eq!(repeat.as_mut().poll(&mut cx), Poll::Ready(settled(7)));

        let mut given_up = share(3, Box::pin(pending()));
        let mut repeat = share(3, Box::pin(ready(settled(9))));
        assert!(given_up.as_mut().poll(&mut cx).is_pending() && repeat.as_mut().poll(&mut cx).is_pending());
        drop(given_up);
        assert_eq!(repeat.as_mut().poll(&mut cx), Poll::Ready(settled(9)));
        assert!(repeats.lock().is_empty());
    }
}
