//! Watches: a stream of requests for them, and a stream of their changes.

mod answers;
mod requests;
pub(super) mod watcher;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use futures_util::stream;
use hyper::body::Frame;
use kv_client::api::KvError;
use kv_server_node::types::Error;
use kv_server_node::types::watch::Update;
use rpc_core::runtime::BoxFuture;

use self::answers::Answers;
use self::requests::{Request, Requests};
use self::watcher::Watcher;
use super::call::identity;
use super::message::{WatchRequest, WatchResponse};
use super::wire::convert::int;
use super::wire::encoding::Encoding;
use super::wire::fault::{Code, Fault};
use super::wire::inbox::Inbox;
use crate::request::events::{fragments, lines};
use crate::request::gateway::{Gateway, WatchPermit};
use crate::request::reply::{self, HttpReply, Type};

/// Id in answers that belong to no watch.
const NO_WATCH: i64 = -1;

/// Answers with the changes of the requested watches, until `ending` completes.
pub(crate) async fn watch(
    gateway: &Arc<Gateway>,
    encoding: Encoding,
    mut inbox: Inbox<WatchRequest>,
    ending: BoxFuture<Fault>,
) -> Result<HttpReply, Fault> {
    let identity = identity(gateway).await?;
    let first = Request::of(inbox.first(&gateway.runtime).await?, gateway, encoding)?;
    let mut stream = Box::new(Watches {
        gateway: Arc::clone(gateway),
        requests: Requests::new(inbox, encoding),
        answers: Answers::new(gateway, gateway.subscribe().await?, encoding, identity),
        ending,
        live: BTreeMap::new(),
        next_id: 0,
        awaits_progress: false,
        notice_timer: None,
        quiet: Vec::new(),
    });
    // A client that has the headers of the answer relies on being told of its next write.
    if first.needs_catching_up() {
        stream.answers.subscription().catch_up().await;
    }
    stream.perform(first).await?;
    let chunks = stream::unfold(stream, |mut stream| async { Some((stream.next().await?, stream)) });
    Ok(match encoding {
        Encoding::Json => reply::frames(Type::Json, lines(gateway.answer_memory(), chunks)),
        Encoding::Grpc => reply::frames(Type::Grpc, fragments(gateway.answer_memory(), chunks)),
    })
}

/// All watches of one stream.
struct Watches {
    gateway: Arc<Gateway>,
    requests: Requests,
    answers: Answers,
    ending: BoxFuture<Fault>,
    /// Watches by their ids.
    live: BTreeMap<i64, Live>,
    /// Id for the next watch whose request has none. As in etcd, ids are not used again.
    next_id: i64,
    /// A request for progress is not answered yet. The next request waits, so that answers have their order.
    awaits_progress: bool,
    /// Time until the next notices of progress; `None` if no watch wants them.
    notice_timer: Option<BoxFuture<()>>,
    /// Watches whose notices are due.
    quiet: Vec<i64>,
}

struct Live {
    notify: bool,
    fragment: bool,
    /// It has reported changes since the last notices, so it gets none with the next ones.
    was_active: bool,
    _permit: WatchPermit,
}

impl Watches {
    /// Returns the next bytes of the answer, or its trailers.
    async fn next(&mut self) -> Option<io::Result<Frame<Bytes>>> {
        loop {
            if let Some(chunk) = self.answers.next_chunk().await {
                return Some(chunk);
            }
            if self.answers.have_ended() {
                return None;
            }
            if self.requests.are_done() && self.live.is_empty() && !self.awaits_progress {
                self.answers.end(None);
            } else if let Err(fault) = self.step().await {
                self.answers.end(Some(fault));
            }
        }
    }

    /// Waits for the next thing to do, and does it. An error ends the stream.
    async fn step(&mut self) -> Result<(), Fault> {
        if let Some(id) = self.quiet.pop() {
            if let Some(revision) = self.answers.subscription().progress_of(id) {
                self.answers.add(id, revision, WatchResponse::default()).await;
            }
            return Ok(());
        }
        if !self.awaits_progress
            && let Some(request) = self.requests.take()
        {
            return self.perform(request).await;
        }
        self.requests.prepare(self.answers.subscription());
        tokio::select! {
            biased;
            fault = &mut self.ending => return Err(fault),
            received = self.requests.receive(&self.gateway) => received?,
            Some(()) = OptionFuture::from(self.notice_timer.as_mut()) => self.list_quiet(),
            update = self.answers.subscription().update() => self.report(update).await?,
        }
        Ok(())
    }

    async fn perform(&mut self, request: Request) -> Result<(), Fault> {
        match request {
            Request::Create(watcher, permit) => self.create(*watcher, permit).await?,
            Request::Cancel(id) => {
                if self.live.contains_key(&id) {
                    self.cancel(id, WatchResponse::default()).await;
                }
            }
            Request::Progress => self.awaits_progress = self.answers.subscription().request_progress(),
            Request::Refused(fault) => self.refuse(*fault).await,
            Request::Unknown => {}
        }
        Ok(())
    }

    async fn create(&mut self, watcher: Watcher, permit: WatchPermit) -> Result<(), Fault> {
        let Watcher { id: chosen, watch, notify, fragment } = watcher;
        let id =
            chosen.or_else(|| (self.next_id..).find(|id| !self.live.contains_key(id))).unwrap_or_default();
        if self.live.contains_key(&id) {
            self.refuse(Fault::invalid("mvcc: duplicate watch ID provided on the WatchStream")).await;
            return Ok(());
        }
        let (revision, compacted) = match self.answers.subscription().add(id, watch).await {
            Ok(revision) => (revision, None),
            // etcd creates such a watch, and cancels it at once.
            Err(error @ Error::Store(KvError::Compacted { .. })) => {
                (self.answers.subscription().revision(), Some(error))
            }
            Err(error) if error.is_final() => {
                self.refuse(error.into()).await;
                return Ok(());
            }
            // Clients give a canceled watch up for good, but open a stream again.
            Err(error) => return Err(error.into()),
        };
        if chosen.is_none() {
            self.next_id = id + 1;
        }
        self.live.insert(id, Live { notify, fragment, was_active: false, _permit: permit });
        self.answers.add(id, revision, WatchResponse { created: true, ..WatchResponse::default() }).await;
        if let Some(error) = compacted {
            self.fail(id, error).await?;
        } else if notify && self.notice_timer.is_none() {
            self.notice_timer = Some(self.gateway.runtime.sleep(self.gateway.site.progress_interval));
        }
        Ok(())
    }

    async fn report(&mut self, update: Update) -> Result<(), Fault> {
        match update {
            Update::Changes { id, revision, pages } => {
                let Some(live) = self.live.get_mut(&id) else { return Ok(()) };
                live.was_active = true;
                let added = match self.answers.small_page(&pages) {
                    Some(page) => self.answers.add_small_changes(id, revision, page).await,
                    None => self
                        .answers
                        .add_changes(id, revision, &pages, live.fragment)
                        .await
                        .map(|()| Vec::new()),
                };
                match added {
                    Ok(others) => self.note_activity(&others),
                    Err(error) => self.fail(id, error).await?,
                }
            }
            Update::Progress(revision) => {
                self.awaits_progress = false;
                self.answers.add(NO_WATCH, revision, WatchResponse::default()).await;
            }
            Update::Ended { id, error } => self.fail(id, error).await?,
        }
        Ok(())
    }

    fn note_activity(&mut self, ids: &[i64]) {
        for id in ids {
            if let Some(live) = self.live.get_mut(id) {
                live.was_active = true;
            }
        }
    }

    /// Cancels a watch that no node can continue. An error of this node, such as a failed disk, ends the stream instead,
    /// so that the client continues all its watches elsewhere.
    async fn fail(&mut self, id: i64, error: Error) -> Result<(), Fault> {
        if !error.is_final() {
            return Err(error.into());
        }
        let current = self.answers.subscription().revision();
        self.cancel(id, reason_of(error, current)).await;
        Ok(())
    }

    /// Finds the watches whose notices of progress are due.
    fn list_quiet(&mut self) {
        let mut is_wanted = false;
        for (id, live) in self.live.iter_mut().rev().filter(|(_, live)| live.notify) {
            is_wanted = true;
            if !live.was_active {
                self.quiet.push(*id);
            }
            live.was_active = false;
        }
        self.notice_timer =
            is_wanted.then(|| self.gateway.runtime.sleep(self.gateway.site.progress_interval));
    }

    /// Ends a watch, and answers with `reason`.
    async fn cancel(&mut self, id: i64, reason: WatchResponse) {
        self.live.remove(&id);
        self.answers.subscription().remove(id);
        let revision = self.answers.subscription().revision();
        self.answers.add(id, revision, WatchResponse { canceled: true, ..reason }).await;
    }

    /// Answers that a watch could not be created. The others of the stream are not concerned.
    async fn refuse(&mut self, fault: Fault) {
        let cancel_reason = cancel_reason(fault);
        let refused =
            WatchResponse { created: true, canceled: true, cancel_reason, ..WatchResponse::default() };
        let revision = self.answers.subscription().revision();
        self.answers.add(NO_WATCH, revision, refused).await;
    }
}

/// Returns the fields that say why a watch is canceled, on a node at the revision `current`.
fn reason_of(error: Error, current: u64) -> WatchResponse {
    match error {
        // The first revision from which a new watch can begin. Clients also read there, so it must exist.
        Error::Store(KvError::Compacted { after }) => {
            let first = after.saturating_add(1).min(current.max(1));
            WatchResponse { compact_revision: int(first), ..WatchResponse::default() }
        }
        error => WatchResponse { cancel_reason: cancel_reason(error.into()), ..WatchResponse::default() },
    }
}

fn cancel_reason(fault: Fault) -> String {
    match fault.code {
        // etcd has the whole text of the error here if a user is the reason.
        Code::PermissionDenied => format!("rpc error: code = PermissionDenied desc = {}", fault.message),
        // Its client for Go then logs in again.
        Code::Unauthenticated => format!("rpc error: code = Unauthenticated desc = {}", fault.message),
        _ => fault.message,
    }
}
