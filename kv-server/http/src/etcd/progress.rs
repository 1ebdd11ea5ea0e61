//! Request for progress on a stream of watches: up to which revision was the client told everything?
//!
//! All watches are brought up to the present revision for it, and not beyond. So the answer comes at once,
//! and neither before an event of its revision nor after one of a later revision. While a list waits for its
//! answer, an apiserver sends such a request every 100 ms.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kv_client::api::{ChangesReply, ChangesRequest, ReadReply};
use kv_port::Error;

use crate::gateway::Gateway;
use crate::previous;

/// Maximum number of watches that are brought up to date at the same time. Each may receive a page of
/// changes.
const CALLS_MAX: usize = 16;
/// Pause before a node that is behind the leader is asked again.
const BEHIND_PAUSE: Duration = Duration::from_millis(5);

/// Request for progress that is being answered.
pub(super) struct Progress {
    gateway: Arc<Gateway>,
    /// Present revision, once it is known.
    present: Option<u64>,
    /// Watches that may be behind it, by their ids, with the requests for their next changes.
    behind: Vec<(i64, ChangesRequest)>,
    calls: FuturesUnordered<Pin<Box<dyn Future<Output = Answer> + Send>>>,
}

enum Answer {
    Present(Result<ReadReply, Error>),
    Watch(i64, ChangesRequest, Result<ChangesReply, Error>),
}

/// Next thing to tell the client.
pub(super) enum Step {
    /// Changes of a watch. It may have got some of them meanwhile.
    Changes(i64, ChangesReply),
    /// The client was told everything up to this revision.
    Reached(u64),
    /// The store did not answer. Clients repeat the request, and need no answer.
    Failed,
}

impl Progress {
    /// Begins with the ids of all watches and the requests for their next changes, which must not wait.
    pub(super) fn new(gateway: &Arc<Gateway>, watches: Vec<(i64, ChangesRequest)>) -> Self {
        let calls = FuturesUnordered::new();
        let asked = Arc::clone(gateway);
        calls.push(Box::pin(async move { Answer::Present(asked.present().await) }) as Pin<Box<_>>);
        Self { gateway: Arc::clone(gateway), present: None, behind: watches, calls }
    }

    /// Returns the next step. The last one is not [`Step::Changes`]. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> Step {
        loop {
            if let Some(present) = self.present {
                self.call(present);
            }
            match (self.calls.next().await, self.present) {
                (Some(Answer::Present(Ok(reply))), _) => self.present = Some(reply.revision),
                (Some(Answer::Watch(id, mut request, Ok(mut reply))), Some(present)) => {
                    reply.changes.retain(|change| change.revision <= present);
                    reply.revision = reply.revision.min(present);
                    request.after.revision = request.after.revision.max(reply.revision);
                    self.behind.push((id, request));
                    return Step::Changes(id, reply);
                }
                (None, Some(present)) => return Step::Reached(present),
                _ => return Step::Failed,
            }
        }
    }

    /// Requests the changes of watches that are behind.
    fn call(&mut self, present: u64) {
        self.behind.retain(|(_, request)| request.after.revision < present);
        let free = CALLS_MAX - self.calls.len();
        for (id, request) in self.behind.drain(..free.min(self.behind.len())) {
            let gateway = Arc::clone(&self.gateway);
            self.calls.push(Box::pin(async move {
                let changes = previous::changes(&*gateway.node, &gateway.asker(), request.clone()).await;
                if changes.as_ref().is_ok_and(|reply| reply.revision <= request.after.revision) {
                    gateway.runtime.sleep(BEHIND_PAUSE).await;
                }
                Answer::Watch(id, request, changes)
            }));
        }
    }
}
