//! [`Subscription`] over a client: each watch is a chain of long polls.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{AbortHandle, Abortable, BoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use kv_client::api::{
    At, Change, ChangesReply, ChangesRequest, Consistency, Item, KeyRange, KvError, ReadRequest, Wanted,
};
use kv_port::watch::{ITEM_OVERHEAD, PAGE_SIZE_MAX, Page, Position, Subscription, Update, Watch};
use kv_port::{Answer, Error, Node, RequestContext};
use rpc_core::runtime::Runtime;

use super::previous;

/// Maximum number of watches of a port. Each has an open call to the node, and reads and writes need some too.
pub(super) const WATCHES_MAX: usize = kv_client::CALLS_MAX as usize - 512;

/// Function that requests changes for the client of a subscription.
pub(super) type Changes = Arc<dyn Fn(ChangesRequest) -> Answer<ChangesReply> + Send + Sync>;

/// Watches of one stream.
pub(super) struct LongPolls {
    node: Arc<dyn Node>,
    context: RequestContext,
    changes: Changes,
    runtime: Runtime,
    /// Last number that the port has given to the changes of a revision.
    last_feed: Arc<AtomicU64>,
    /// Highest revision that the node has named.
    present: Arc<AtomicU64>,
    watches: BTreeMap<i64, Polled>,
    calls: FuturesUnordered<Abortable<Call>>,
    /// Revision for which progress was requested. No watch goes beyond it until that is answered.
    progress: Option<u64>,
    /// Changes that have arrived, by watch and revision.
    received: VecDeque<(i64, Vec<Change>)>,
    /// Changes of the last update.
    reported: Vec<Change>,
}

type Call = BoxFuture<'static, (i64, Result<ChangesReply, Error>)>;

struct Polled {
    watch: Watch,
    /// Revision up to which its changes have arrived.
    at: At,
    call: Option<AbortHandle>,
}

impl LongPolls {
    pub(super) fn new(
        node: Arc<dyn Node>,
        context: RequestContext,
        changes: Changes,
        runtime: Runtime,
        last_feed: Arc<AtomicU64>,
    ) -> Self {
        Self {
            node,
            context,
            changes,
            runtime,
            last_feed,
            present: Arc::default(),
            watches: BTreeMap::new(),
            calls: FuturesUnordered::new(),
            progress: None,
            received: VecDeque::new(),
            reported: Vec::new(),
        }
    }

    /// Reads the present revision.
    fn read_present(&self) -> Answer<At> {
        let (keys, consistency) = (KeyRange::of_key(&[0][..]), Consistency::Linearizable);
        let request = ReadRequest { keys, at: None, limit: 1, what: Wanted::Count, consistency };
        let (reply, present) = (self.node.read(RequestContext::port(), request), Arc::clone(&self.present));
        Box::pin(async move {
            let reply = reply.await?;
            present.fetch_max(reply.revision, Ordering::Relaxed);
            Ok(At { cluster: Some(reply.cluster), revision: reply.revision })
        })
    }

    /// Replaces the call of a watch by one that begins after `pause`. It gets none while it waits for the others to reach
    /// the revision of a request for progress.
    fn call(&mut self, id: i64, pause: Duration) {
        let Some(polled) = self.watches.get_mut(&id) else { return };
        if let Some(call) = polled.call.take() {
            call.abort();
        }
        if self.progress.is_some_and(|progress| polled.at.revision >= progress) {
            return;
        }
        let wait_ms = if self.progress.is_some() { 0 } else { WAIT_MS };
        let Watch { keys, selection, .. } = polled.watch.clone();
        let request = ChangesRequest { keys, after: polled.at, wait_ms, previous: selection.previous };
        let (node, context, changes) =
            (Arc::clone(&self.node), self.context.clone(), Arc::clone(&self.changes));
        let paused = (!pause.is_zero()).then(|| self.runtime.sleep(pause));
        let call: Call = Box::pin(async move {
            if let Some(paused) = paused {
                paused.await;
            }
            let reply = async { previous::complete(&*node, &context, changes(request).await?).await };
            (id, reply.await)
        });
        let (call, handle) = abortable(call);
        polled.call = Some(handle);
        self.calls.push(call);
    }

    fn call_all(&mut self) {
        for id in self.watches.keys().copied().collect::<Vec<_>>() {
            self.call(id, Duration::ZERO);
        }
    }

    fn receive(&mut self, id: i64, reply: ChangesReply) {
        let Some(Polled { watch, at, .. }) = self.watches.get_mut(&id) else { return };
        self.present.fetch_max(reply.revision, Ordering::Relaxed);
        let end = reply.revision.min(self.progress.unwrap_or(u64::MAX));
        let wanted = watch.start.unwrap_or(0)..=end;
        let mut changes = reply.changes;
        changes
            .retain(|change| wanted.contains(&change.revision) && watch.selection.has(change.item.is_none()));
        let revisions = changes.chunk_by(|one, other| one.revision == other.revision);
        self.received.extend(revisions.map(|changes| (id, changes.to_vec())));
        // A node that is behind the leader answers a request for progress at once.
        let is_stuck = self.progress.is_some() && end <= at.revision;
        at.revision = at.revision.max(end);
        self.call(id, if is_stuck { BEHIND_PAUSE } else { Duration::ZERO });
    }

    /// Returns the update for the changes of one revision.
    fn report(&mut self, id: i64, changes: Vec<Change>) -> Update {
        let feed = self.last_feed.fetch_add(1, Ordering::Relaxed) + 1;
        let revision = changes.first().map_or(0, |change| change.revision);
        let size_of = |item: &Item| item.key.len() + item.value.as_ref().map_or(0, |value| value.len());
        let mut pages: Vec<Page> = Vec::new();
        for (offset, change) in changes.iter().enumerate() {
            let from = Position { revision, offset };
            let items = change.item.iter().chain(&change.previous).map(size_of);
            let size = ITEM_OVERHEAD + change.key.len() + items.sum::<usize>();
            match pages.last_mut().filter(|page| page.size + size <= PAGE_SIZE_MAX) {
                Some(page) => *page = Page { end: from.next(), size: page.size + size, ..*page },
                None => {
                    pages.push(Page { feed, selection: Default::default(), from, end: from.next(), size })
                }
            }
        }
        self.reported = changes;
        Update::Changes { id, revision, pages: pages.into() }
    }
}

impl Subscription for LongPolls {
    fn catch_up(&self) -> BoxFuture<'static, bool> {
        let present = self.read_present();
        Box::pin(async { present.await.is_ok() })
    }

    fn revision(&self) -> u64 {
        self.present.load(Ordering::Relaxed)
    }

    fn add(&mut self, id: i64, watch: Watch) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            let present = self.read_present().await?;
            let after = watch.start.map_or(present.revision, |start| start.saturating_sub(1));
            let at = At { revision: after.min(present.revision), ..present };
            // The node checks the rights, and that it has the changes.
            (self.changes)(ChangesRequest {
                keys: watch.keys.clone(),
                after: at,
                wait_ms: 0,
                previous: false,
            })
            .await?;
            let allowed = self.node.compacted().saturating_sub(1);
            if after < allowed {
                return Err(KvError::Compacted { after: allowed }.into());
            }
            self.watches.insert(id, Polled { watch, at, call: None });
            self.call(id, Duration::ZERO);
            Ok(present.revision)
        })
    }

    fn remove(&mut self, id: i64) {
        if let Some(call) = self.watches.remove(&id).and_then(|polled| polled.call) {
            call.abort();
        }
        self.received.retain(|(watch, _)| *watch != id);
    }

    fn progress_of(&self, id: i64) -> Option<u64> {
        let polled = self.watches.get(&id).filter(|_| self.received.is_empty())?;
        Some(polled.at.revision).filter(|revision| polled.watch.start.unwrap_or(0) <= revision + 1)
    }

    fn request_progress(&mut self) -> bool {
        let present = self.revision();
        let is_early = |polled: &Polled| polled.watch.start.unwrap_or(0) > present + 1;
        if self.watches.is_empty() || self.watches.values().any(is_early) {
            return false;
        }
        self.progress = Some(present);
        self.call_all();
        true
    }

    fn poll_update(&mut self, cx: &mut Context<'_>) -> Poll<Update> {
        drop(mem::take(&mut self.reported));
        loop {
            if let Some((id, changes)) = self.received.pop_front() {
                return Poll::Ready(self.report(id, changes));
            }
            match self.calls.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok((id, Ok(reply))))) => self.receive(id, reply),
                Poll::Ready(Some(Ok((id, Err(error))))) if error.is_final() => {
                    self.remove(id);
                    return Poll::Ready(Update::Ended { id, error });
                }
                Poll::Ready(Some(Ok((id, Err(_))))) => self.call(id, RETRY_PAUSE),
                Poll::Ready(Some(Err(_aborted))) => {}
                // During a request for progress, only the watches that are behind have calls.
                Poll::Ready(None) => {
                    let Some(revision) = self.progress.take() else { return Poll::Pending };
                    self.call_all();
                    return Poll::Ready(Update::Progress(revision));
                }
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    fn read(&self, page: &Page) -> Answer<Vec<Change>> {
        Box::pin(std::future::ready(Ok(self.reported[page.from.offset..page.end.offset].to_vec())))
    }
}

/// Maximum time for which a node may hold a request for changes.
const WAIT_MS: u32 = 2_500;
/// Pause before a request that was not answered is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Pause before a node that is behind the leader is asked again.
const BEHIND_PAUSE: Duration = Duration::from_millis(5);
