//! Long poll: a subscription that lasts for one answer.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;

use kv_client_protocol::api::{KeyRange, KvError};
use raft_node::machine::VersionsRead;
use rpc_core::runtime::{Instant, Runtime};

use crate::service::admit::admission::Client;
use crate::service::admit::labels::Sender;
use crate::service::watches::Watches;
use crate::service::watches::subscriptions::{Changed, Source, Subscriber};
use crate::service::{aside, hook};
use crate::types::Error;
use crate::types::watch::{Page, Position, Selection, Update};

/// Call that waits for changes.
pub(crate) struct LongPoll<'a> {
    pub(super) watches: Watches<'a>,
    pub(super) client: Client,
    pub(super) sender: Sender,
    pub(super) keys: KeyRange,
    pub(super) from: Position,
    pub(super) previous: bool,
    /// Time at which it stops waiting for new changes.
    pub(super) end: Instant,
    pub(super) deadline: Instant,
}

/// Answer to a long poll.
pub(crate) struct Found<T> {
    pub(crate) changes: Vec<T>,
    /// Position at which the next call continues.
    pub(crate) next: Position,
}

/// What a call does if the next revision has too many changes for one answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfLarge {
    /// It fails with `Compacted`, since its client expects whole revisions.
    Refuse,
    Divide,
}

/// Function that converts a change. It takes the size of the previous value that it reads from its last argument.
pub(crate) type Read<T> = fn(Changed, &dyn VersionsRead, &mut usize) -> io::Result<T>;

/// Changes of an answer, before their values are read.
struct Planned {
    pages: Option<(Source, Arc<[Page]>)>,
    next: Position,
}

impl LongPoll<'_> {
    /// Returns the next changes from the history, or waits for one.
    pub(crate) async fn answer<T: Send + 'static>(
        &self,
        if_large: IfLarge,
        read: Read<T>,
    ) -> Result<Found<T>, Error> {
        let Watches { running, runtime, workers, admission, .. } = self.watches;
        let Planned { pages, next } = self.plan().await?;
        let Some((source, pages)) = pages else {
            hook::check_readable(&running.node)?;
            // A node that is cut off must not report forever that there are no changes.
            if !running.node.hears_leader() {
                return Err(KvError::NoQuorum.into());
            }
            return Ok(Found { changes: Vec::new(), next });
        };
        if if_large == IfLarge::Refuse && pages[0].from.revision == next.revision {
            return Err(KvError::Compacted { after: next.revision }.into());
        }
        let size = pages.iter().map(|page| page.size).sum();
        if !admission.turns.begin(size) {
            admission.turns.wait(size, self.deadline).await?;
        }
        let loaded = runtime.timeout_at(self.deadline, aside(workers, load(source, pages, read)));
        Ok(Found { changes: loaded.await.map_err(|_| KvError::Deadline)??, next })
    }

    async fn plan(&self) -> Result<Planned, Error> {
        let Watches { state, runtime, workers, draining, .. } = self.watches;
        let bounds_size = self.keys.from.len() + self.keys.to.as_ref().map_or(0, |to| to.len());
        let _slot = state.long_polls.take(self.client, 1, POLL_MEMORY + 3 * bounds_size).ok_or(FULL)?;
        let hub = self.watches.hub();
        let mut subscriber = Subscriber::of_call(Arc::clone(hub), self.client, self.sender);
        let selection = Selection { previous: self.previous, ..Selection::default() };
        subscriber.add_from(ID, &self.keys, selection, self.from)?;
        tokio::select! {
            biased;
            planned = aside(workers, wait(subscriber, runtime.clone(), self.end, self.deadline)) => planned,
            _ = draining.wait() => Err(KvError::Draining.into()),
            () = hub.leaderless.notified() => Err(KvError::NoQuorum.into()),
        }
    }
}

/// Waits for changes until `end`. Then it looks through those that there are, until `deadline`.
async fn wait(
    mut subscriber: Subscriber,
    runtime: Runtime,
    end: Instant,
    deadline: Instant,
) -> Result<Planned, Error> {
    let mut update = runtime.timeout_at(end, poll_fn(|cx| subscriber.poll_update(cx))).await;
    if update.is_err() && subscriber.request_progress() {
        update = runtime.timeout_at(deadline, poll_fn(|cx| subscriber.poll_update(cx))).await;
    }
    match update {
        Ok(Update::Changes { pages, revision, .. }) => {
            let end = pages[pages.len() - 1].end;
            Ok(Planned {
                next: end.max(Position::after(revision)),
                pages: Some((subscriber.source(), pages)),
            })
        }
        Ok(Update::Ended { error, .. }) => Err(error),
        Ok(Update::Progress(_)) | Err(_) => Ok(Planned { pages: None, next: subscriber.position_of(ID) }),
    }
}

async fn load<T: Send>(mut source: Source, pages: Arc<[Page]>, read: Read<T>) -> Result<Vec<T>, Error> {
    let mut changes = Vec::new();
    let mut previous_left = PREVIOUS_SIZE_MAX;
    for page in pages.iter() {
        let read_page = |rows: &dyn VersionsRead, found: Vec<Changed>| {
            let mut left = previous_left;
            let read: io::Result<Vec<T>> =
                found.into_iter().map(|changed| read(changed, rows, &mut left)).collect();
            Ok((read?, left))
        };
        let (read, left) = source.load(page, read_page).await?;
        changes.extend(read);
        previous_left = left;
    }
    Ok(changes)
}

/// Id of the only watch.
const ID: i64 = 0;
/// Refusal when there are too many watches. A slot becomes free only when another watch ends.
const FULL: KvError = KvError::Busy { retry_after_ms: 1_000 };
/// Maximum size in bytes of the previous values in an answer. One revision can remove thousands of large values.
const PREVIOUS_SIZE_MAX: usize = 4 << 20;
/// Memory in bytes of a waiting call with its task, besides the copies of its bounds.
const POLL_MEMORY: usize = 11 << 10;
