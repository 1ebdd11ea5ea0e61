//! Watches: a stream of requests for them, and a stream of their changes.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, FuturesUnordered};
use kv_client::api::{At, ChangesReply, ChangesRequest, KvError, ReadReply};
use kv_port::Error;
use rpc_core::runtime::Instant;
use tokio::sync::OwnedSemaphorePermit;

use super::call::{Identity, identity};
use super::convert::int;
use super::exchange::Answers;
use super::fault::{Code, Fault};
use super::inbox::Inbox;
use super::message::{WatchCreateRequest, WatchRequest, WatchResponse};
use super::progress::{Progress, Step};
use super::watcher::Watcher;
use crate::gateway::{Gateway, RETRY_PAUSE, WAIT_MS};
use crate::previous;

/// Time without changes after which a watch that asked for it is told the revision.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(25);
// Proxies end an answer that is silent for 60 s, and some after 30 s. The notice may be late by one request.
const _: () = assert!(PROGRESS_INTERVAL.as_millis() + (WAIT_MS as u128) < 30_000);
/// Time for the store to reach the revision at which a watch begins.
const START_WAIT: Duration = Duration::from_secs(3);
/// Id in answers that belong to no watch.
const NO_WATCH: i64 = -1;

/// Answers with the changes of the requested watches.
pub(crate) async fn watch(
    gateway: &Arc<Gateway>,
    requests: Inbox<WatchRequest>,
) -> Result<Answers<WatchResponse>, Fault> {
    let identity = identity(gateway).await?;
    let mut watches = Watches {
        gateway: Arc::clone(gateway),
        identity,
        requests,
        live: BTreeMap::new(),
        calls: FuturesUnordered::new(),
        next_id: 0,
        is_opening: false,
        progress: None,
        serial: 0,
        answers: VecDeque::new(),
    };
    let first = watches.requests.first(&gateway.runtime).await?;
    watches.accept(first)?;
    // A client that has the headers of the answer relies on being told of its next write.
    let (first, watches) = watches.next().await.unzip();
    let later = stream::unfold(watches, |watches| async move {
        let (answer, watches) = watches?.next().await?;
        Some((answer, Some(watches)))
    });
    Ok(Box::pin(stream::iter(first).chain(later)))
}

/// Call for the next changes of one watch: its id, the number of the call, and the answer.
type Waiting = Pin<Box<dyn Future<Output = (i64, u64, StoreAnswer)> + Send>>;

/// All watches of one stream.
struct Watches {
    gateway: Arc<Gateway>,
    identity: Identity,
    requests: Inbox<WatchRequest>,
    /// Watches by their ids.
    live: BTreeMap<i64, Watch>,
    /// Open requests to the store, one for each watch, and some of canceled ones.
    calls: FuturesUnordered<Waiting>,
    /// Id for the next watch whose request has none. As in etcd, ids are not used again.
    next_id: i64,
    /// A watch is being opened. The next request waits, so that answers have the order of the requests.
    is_opening: bool,
    /// Request for progress that is being answered. Later requests and changes wait for it.
    progress: Option<Progress>,
    /// Serial number of the last watch. It distinguishes watches that had the same id.
    serial: u64,
    answers: VecDeque<Result<WatchResponse, Fault>>,
}

struct Watch {
    serial: u64,
    watcher: Watcher,
    /// Revision up to which all changes were told.
    at: At,
    /// The store has confirmed that it knows all changes after that revision. Until then, the watch shares no
    /// request with others, because theirs may begin after an earlier revision that is known.
    is_confirmed: bool,
    sent_at: Instant,
    /// Each open request keeps the place too.
    place: Arc<OwnedSemaphorePermit>,
}

impl Watch {
    /// Returns the request for its next changes.
    fn request(&self, wait_ms: u32) -> ChangesRequest {
        let (keys, previous) = (self.watcher.keys.clone(), self.watcher.previous);
        ChangesRequest { keys, after: self.at, wait_ms, previous }
    }
}

enum StoreAnswer {
    Opened(Result<ReadReply, Error>),
    Changes(Result<ChangesReply, Error>),
    /// Present revision at the time at which a watch should have begun.
    Begun(Result<ReadReply, Error>),
}

impl Watches {
    /// Returns the next answer; `None` if there will be no more.
    async fn next(mut self) -> Option<(Result<WatchResponse, Fault>, Self)> {
        loop {
            if let Some(answer) = self.answers.pop_front() {
                return Some((answer, self));
            }
            if self.requests.is_closed() && self.live.is_empty() {
                return None;
            }
            if let Some(progress) = &mut self.progress {
                let step = progress.next().await;
                self.identity = self.identity.renewed(&self.gateway).await;
                match step {
                    Step::Changes(id, reply) => self.advance(id, reply),
                    Step::Reached(revision) => {
                        self.progress = None;
                        self.tell(NO_WATCH, revision, WatchResponse::default());
                    }
                    Step::Failed => self.progress = None,
                }
                continue;
            }
            let takes_request = !self.is_opening && !self.requests.is_closed();
            tokio::select! {
                biased;
                request = self.requests.next(), if takes_request => match request {
                    Some(Ok(request)) => {
                        if let Err(fault) = self.accept(request) {
                            self.refuse(fault);
                        }
                    }
                    Some(Err(fault)) => {
                        self.live.clear();
                        self.answers.push_back(Err(fault));
                    }
                    None => {}
                },
                Some((id, serial, answer)) = self.calls.next(), if !self.calls.is_empty() => {
                    if self.live.get(&id).is_some_and(|watch| watch.serial == serial) {
                        // Clients compare the term in the header to notice a node that is behind.
                        self.identity = self.identity.renewed(&self.gateway).await;
                        self.handle(id, answer);
                    }
                }
            }
        }
    }

    fn accept(&mut self, request: WatchRequest) -> Result<(), Fault> {
        if let Some(create) = request.create_request {
            return match self.create(create) {
                // This request is refused for what it says. Others of the stream are not concerned.
                Err(fault) if fault.code != Code::ResourceExhausted => {
                    self.refuse(fault);
                    Ok(())
                }
                created => created,
            };
        }
        if let Some(cancel) = request.cancel_request {
            if let Some(watch) = self.live.remove(&cancel.watch_id) {
                let canceled = WatchResponse { canceled: true, ..WatchResponse::default() };
                self.tell(cancel.watch_id, watch.at.revision, canceled);
            }
            return Ok(());
        }
        if request.progress_request.is_none() {
            return Err(Fault::invalid(
                "a watch request needs create_request, cancel_request or progress_request",
            ));
        }
        if !self.live.is_empty() {
            let watches = self.live.iter().map(|(id, watch)| (*id, watch.request(0))).collect();
            self.progress = Some(Progress::new(&self.gateway, watches));
        }
        Ok(())
    }

    /// Tells the changes of a watch that were not told yet.
    fn advance(&mut self, id: i64, mut reply: ChangesReply) {
        let Some(watch) = self.live.get_mut(&id) else { return };
        let now = self.gateway.runtime.now();
        reply.changes.retain(|change| change.revision > watch.at.revision);
        watch.at.revision = watch.at.revision.max(reply.revision);
        watch.is_confirmed = true;
        let events = watch.watcher.events(reply.changes);
        let is_due = watch.watcher.notify && now - watch.sent_at >= PROGRESS_INTERVAL;
        if events.is_empty() && !is_due {
            return;
        }
        watch.sent_at = now;
        let (revision, parts) = (watch.at.revision, watch.watcher.parts(events));
        let last = parts.len() - 1;
        for (index, events) in parts.into_iter().enumerate() {
            let fragment = index < last;
            self.tell(id, revision, WatchResponse { events, fragment, ..WatchResponse::default() });
        }
    }

    fn create(&mut self, request: WatchCreateRequest) -> Result<(), Fault> {
        let requested_id = request.watch_id;
        let watcher = Watcher::try_from(request)?;
        let id = match requested_id {
            0 => {
                let id = (self.next_id..).find(|id| !self.live.contains_key(id)).unwrap_or_default();
                self.next_id = id + 1;
                id
            }
            id if self.live.contains_key(&id) => {
                return Err(Fault::invalid("mvcc: duplicate watch ID provided on the WatchStream"));
            }
            id => id,
        };
        let Some(place) = self.gateway.reserve_watch() else {
            return Err(Fault::new(Code::ResourceExhausted, "etcdserver: too many watches; try again later"));
        };
        self.serial += 1;
        let (serial, place) = (self.serial, Arc::new(place));
        let (at, sent_at) = (At { cluster: None, revision: 0 }, self.gateway.runtime.now());
        let known = At { cluster: Some(self.identity.cluster), revision: self.gateway.node.revision() };
        // A user must be allowed to watch before the watch is created.
        let begins_at_known = !self.gateway.is_user() && watcher.begins_by(known.revision);
        let keys = watcher.keys.clone();
        let watch = Watch { serial, watcher, at, is_confirmed: false, sent_at, place: Arc::clone(&place) };
        self.live.insert(id, watch);
        if begins_at_known {
            self.opened(id, known);
            return Ok(());
        }
        self.is_opening = true;
        let gateway = Arc::clone(&self.gateway);
        self.calls.push(Box::pin(async move {
            let opened = gateway.open_watch(keys).await;
            drop(place);
            (id, serial, StoreAnswer::Opened(opened))
        }));
        Ok(())
    }

    /// Handles the answer to a call of a watch that is still live.
    fn handle(&mut self, id: i64, answer: StoreAnswer) {
        let refusal = match answer {
            StoreAnswer::Opened(Ok(present)) => {
                self.is_opening = false;
                let present = At { cluster: Some(present.cluster), revision: present.revision };
                return self.opened(id, present);
            }
            StoreAnswer::Opened(Err(refusal)) => {
                self.is_opening = false;
                self.live.remove(&id);
                return self.refuse(refusal.into());
            }
            StoreAnswer::Changes(Ok(reply)) => {
                self.advance(id, reply);
                return self.follow(id, Duration::ZERO);
            }
            StoreAnswer::Changes(Err(refusal)) => refusal,
            StoreAnswer::Begun(present) => {
                let Some(watch) = self.live.get(&id) else { return };
                // A client that has seen a later revision saw another cluster.
                if let Ok(present) = present
                    && watch.watcher.after(present.revision) > present.revision
                {
                    self.forget(id, present.revision, present.revision.saturating_add(1));
                }
                return;
            }
        };
        if !refusal.is_final() {
            return self.follow(id, RETRY_PAUSE);
        }
        let Some(watch) = self.live.remove(&id) else { return };
        let compact_revision = match &refusal {
            // The first revision from which a new watch misses nothing.
            Error::Store(KvError::Compacted { after }) => int(after.saturating_add(1)),
            _ => 0,
        };
        let canceled = WatchResponse { created: false, compact_revision, ..refused(refusal.into()) };
        self.tell(id, watch.at.revision, canceled);
    }

    /// Answers that a watch was created, and requests its first changes.
    fn opened(&mut self, id: i64, present: At) {
        let Some(watch) = self.live.get_mut(&id) else { return };
        let after = watch.watcher.after(present.revision);
        watch.at = At { revision: after.min(present.revision), ..present };
        watch.is_confirmed = after >= present.revision;
        let compacted = self.gateway.compacted();
        let is_compacted = watch.watcher.begins_before(compacted);
        self.tell(id, present.revision, WatchResponse { created: true, ..WatchResponse::default() });
        if is_compacted {
            return self.forget(id, present.revision, compacted);
        }
        if after > present.revision {
            self.expect_start(id);
        }
        self.follow(id, Duration::ZERO);
    }

    /// Cancels a watch of which changes are not known. `first` is the revision from which a new one misses
    /// nothing.
    fn forget(&mut self, id: i64, revision: u64, first: u64) {
        self.live.remove(&id);
        let canceled = refused(Fault::compacted());
        let canceled = WatchResponse { created: false, compact_revision: int(first), ..canceled };
        self.tell(id, revision, canceled);
    }

    /// Looks in a while whether the store has reached the revision at which a watch begins.
    fn expect_start(&mut self, id: i64) {
        let Some(watch) = self.live.get(&id) else { return };
        let (serial, gateway) = (watch.serial, Arc::clone(&self.gateway));
        self.calls.push(Box::pin(async move {
            gateway.runtime.sleep(START_WAIT).await;
            (id, serial, StoreAnswer::Begun(gateway.present().await))
        }));
    }

    /// Requests the next changes of a watch.
    fn follow(&mut self, id: i64, pause: Duration) {
        let Some(watch) = self.live.get(&id) else { return };
        let (serial, place) = (watch.serial, Arc::clone(&watch.place));
        let is_confirmed = watch.is_confirmed;
        let request = watch.request(if is_confirmed { WAIT_MS } else { 0 });
        let gateway = Arc::clone(&self.gateway);
        self.calls.push(Box::pin(async move {
            if !pause.is_zero() {
                gateway.runtime.sleep(pause).await;
            }
            let changes = match is_confirmed {
                true => gateway.changes(request).await,
                false => previous::changes(&*gateway.node, &gateway.asker(), request).await,
            };
            drop(place);
            (id, serial, StoreAnswer::Changes(changes))
        }));
    }

    /// Answers that a watch could not be created.
    fn refuse(&mut self, fault: Fault) {
        self.tell(NO_WATCH, self.gateway.node.revision(), refused(fault));
    }

    fn tell(&mut self, id: i64, revision: u64, response: WatchResponse) {
        let header = self.identity.header(revision);
        self.answers.push_back(Ok(WatchResponse { header, watch_id: id, ..response }));
    }
}

/// Returns the answer to a watch that could not be created.
fn refused(fault: Fault) -> WatchResponse {
    let cancel_reason = match fault.code {
        // etcd has the whole text of the error here if a user is the reason.
        Code::PermissionDenied => format!("rpc error: code = PermissionDenied desc = {}", fault.message),
        // Its client for Go then logs in again.
        Code::Unauthenticated => format!("rpc error: code = Unauthenticated desc = {}", fault.message),
        _ => fault.message,
    };
    WatchResponse { created: true, canceled: true, cancel_reason, ..WatchResponse::default() }
}
