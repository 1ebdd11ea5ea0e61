//! Clients with several watches on one stream. Each stream lasts a few seconds, or until it breaks. The next one is at a
//! random node, and continues each watch after its last event or notice of progress, as etcd's client for Go does.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_http::testing::message::watch_create_request::FilterType;
use kv_http::testing::message::{
    Empty, Event, WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};

use super::caller::Caller;
use super::client::Stream;
use super::{has_given_up, leases};
use crate::checker::etcd::{Notice, Watched};
use crate::workload::Recorder;

pub(super) async fn run(mut caller: Caller) {
    // Each has the revision from which it continues, or 0 for the present one. The first watches all keys to the end.
    let (key, range_end) = caller.shared.folder("");
    let all = WatchCreateRequest { key, range_end, prev_kv: true, ..WatchCreateRequest::default() };
    let mut watches = vec![all, draw(&mut caller), draw(&mut caller)];
    loop {
        if let Some(target) = caller.shared.target.get() {
            watches.retain(|watch| watch.start_revision <= *target);
            let Some(behind) = watches.first() else { return };
            if has_given_up(&caller.worker) {
                let next = behind.start_revision;
                let what = format!("after the faults, a watch does not get from revision {next} to {target}");
                return caller.worker.recorder.contradiction(what);
            }
        } else if caller.worker.random.below(2) == 0 {
            watches.remove(1);
            watches.push(draw(&mut caller));
        }
        watch_at_one_node(&mut caller, &mut watches).await;
        caller.worker.rest().await;
    }
}

/// Draws a new watch.
fn draw(caller: &mut Caller) -> WatchCreateRequest {
    let Caller { worker, shared, .. } = caller;
    let random = &mut worker.random;
    let mut keys = shared.keys();
    let (key, range_end) = match random.below(4) {
        0 => shared.folder(""),
        1 => shared.folder(leases::FOLDER),
        2 => (keys[1].clone(), keys[keys.len() - 1].clone()),
        _ => (keys.remove(0), Bytes::new()),
    };
    let past = shared.past(random);
    WatchCreateRequest {
        key,
        range_end,
        start_revision: if random.below(3) == 0 { 0 } else { past },
        progress_notify: random.below(2) == 0,
        filters: match random.below(8) {
            0 => vec![FilterType::Noput.into()],
            1 => vec![FilterType::Nodelete.into()],
            _ => Vec::new(),
        },
        prev_kv: random.below(2) == 0,
        watch_id: 0,
        fragment: random.below(2) == 0,
    }
}

/// Runs `watches` in one stream, and advances their first revisions.
async fn watch_at_one_node(caller: &mut Caller, watches: &mut [WatchCreateRequest]) {
    let node = caller.any_node();
    let Caller { worker, shared, ports, .. } = caller;
    let (clock, random) = (worker.recorder.clock(), &mut worker.random);
    let metadata: &[_] = if random.below(2) == 0 { &[("hasleader", "true")] } else { &[] };
    let Ok(stream) = ports.open(node, "Watch/Watch", metadata).await else { return };
    let recorder = worker.recorder.clone();
    let mut session = Session { node, stream, recorder, watches, live: BTreeMap::new(), last_id: 0 };
    for index in 0..session.watches.len() {
        session.create(index);
    }
    let end = clock.now() + Duration::from_millis(random.between(STREAM_MS_MIN, STREAM_MS_MAX));
    // Half of the streams act while their watches still catch up.
    let mut act_at = clock.now() + Duration::from_millis(random.below(2) * ACTION_PAUSE_MS_MAX);
    while clock.now() < end && !shared.target.get().is_some_and(|target| session.has_reached(*target)) {
        match clock.timeout_at(act_at.min(end), session.stream.next()).await {
            Ok(Ok(response)) => {
                session.receive(response);
                continue;
            }
            Ok(Err(_)) => break,
            Err(_) => {}
        }
        match random.below(8) {
            0 => session.recreate(random.below(session.watches.len() as u64) as usize),
            1 => {
                // The answer to the request must wait for the events that the port could not send meanwhile.
                clock.sleep(Duration::from_millis(random.below(STALL_MS_MAX))).await;
                session.request_progress();
            }
            2..5 => session.request_progress(),
            _ => {}
        }
        act_at = clock.now() + Duration::from_millis(random.between(1, ACTION_PAUSE_MS_MAX));
    }
    while let Some(id) = session.live.keys().next().copied() {
        session.close(id);
    }
}

/// One stream with its watches.
struct Session<'a> {
    node: u64,
    stream: Stream,
    recorder: Recorder,
    watches: &'a mut [WatchCreateRequest],
    /// Watches by their ids in this stream.
    live: BTreeMap<i64, Live>,
    last_id: i64,
}

struct Live {
    /// Position in [`Session::watches`].
    index: usize,
    /// Answers; `None` until the port says that the watch is created.
    watched: Option<Watched>,
    /// Events of an answer whose last fragment is missing.
    fragments: Vec<Event>,
}

impl Session<'_> {
    fn create(&mut self, index: usize) {
        self.last_id += 1;
        let create = WatchCreateRequest { watch_id: self.last_id, ..self.watches[index].clone() };
        self.stream.send(&WatchRequest { create_request: Some(create), ..WatchRequest::default() });
        self.live.insert(self.last_id, Live { index, watched: None, fragments: Vec::new() });
    }

    /// Cancels a watch, and continues it under a new id.
    fn recreate(&mut self, index: usize) {
        if let Some(watch_id) = self.live.iter().find(|(_, live)| live.index == index).map(|(id, _)| *id) {
            let cancel_request = Some(WatchCancelRequest { watch_id });
            self.stream.send(&WatchRequest { cancel_request, ..WatchRequest::default() });
            self.close(watch_id);
        }
        self.create(index);
    }

    fn request_progress(&self) {
        self.stream.send(&WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() });
    }

    fn has_reached(&self, revision: i64) -> bool {
        self.watches.iter().all(|watch| watch.start_revision > revision)
    }

    fn receive(&mut self, response: WatchResponse) {
        let WatchResponse { watch_id: id, created, canceled, .. } = response;
        let revision = response.header.unwrap_or_default().revision;
        self.recorder.clock().trace(|| {
            let revisions =
                Vec::from_iter(response.events.iter().flat_map(|it| &it.kv).map(|kv| kv.mod_revision));
            format!(
                "grpc watch {id} at node {}, revision {revision}: {created} {canceled} {revisions:?}",
                self.node
            )
        });
        if id == WHOLE_STREAM && !created && !canceled {
            for id in Vec::from_iter(self.live.keys().copied()) {
                self.note(id, Notice::Progress(revision), revision + 1);
            }
            return;
        }
        // Answers may still arrive for a watch that the client has canceled. One that could not be created has no id.
        let Some(live) = self.live.get_mut(&id) else { return };
        if created {
            let watch = &mut self.watches[live.index];
            let request = watch.clone();
            if watch.start_revision == 0 {
                watch.start_revision = revision + 1;
            }
            live.watched =
                Some(Watched { node: self.node, request, first: watch.start_revision, notices: Vec::new() });
        } else if live.watched.is_none() {
            return self
                .recorder
                .contradiction(format!("node {} answers a watch before it is created", self.node));
        }
        live.fragments.extend(response.events);
        if canceled {
            let notice = match response.compact_revision {
                0 => Notice::Canceled(response.cancel_reason),
                _ => Notice::Compacted(self.recorder.now()),
            };
            self.note(id, notice, 0);
            self.close(id);
        } else if !created && !response.fragment {
            let events = std::mem::take(&mut live.fragments);
            match events.last().and_then(|event| event.kv.as_ref()).map(|kv| kv.mod_revision) {
                Some(last) => self.note(id, Notice::Events(events), last + 1),
                None => self.note(id, Notice::Progress(revision), revision + 1),
            }
        }
    }

    /// Records an answer to a watch that is created, which then continues from revision `next`.
    fn note(&mut self, id: i64, notice: Notice, next: i64) {
        if let Some(Live { index, watched: Some(watched), .. }) = self.live.get_mut(&id) {
            watched.notices.push(notice);
            self.watches[*index].start_revision = next;
        }
    }

    /// Hands a watch to the checker.
    fn close(&mut self, id: i64) {
        let watched = self.live.remove(&id).and_then(|live| live.watched);
        self.recorder.observe(|observed| observed.etcd.watches.extend(watched));
    }
}

/// Id in an answer to a request for progress.
const WHOLE_STREAM: i64 = -1;
/// Shortest and longest life of a stream. Some are long enough for the notices that the port sends by itself.
const STREAM_MS_MIN: u64 = 300;
const STREAM_MS_MAX: u64 = 6_500;
/// Maximum time between two actions of the client.
const ACTION_PAUSE_MS_MAX: u64 = 600;
/// Maximum time for which the client does not read.
const STALL_MS_MAX: u64 = 2_000;
