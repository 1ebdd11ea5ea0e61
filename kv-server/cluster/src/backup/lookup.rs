//! Keys of a prefix as a backup has them, for `revert`.
//!
//! The node reads the chain and keeps a *window* of the keys in memory, from which it serves pages. It holds one window
//! at a time, of a bounded size. Keys beyond it need another pass over the chain.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_backup::{Archive, Error, MemoryCharge, Reader, Until, holding, prove};
use kv_client_protocol::api::{
    PAGE_KEYS_MAX, PAGE_SIZE_FULL, PastKey, PastPage, PastReply, PastRequest, Point,
};
use kv_server_machine::record::Record;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::Notify;

use super::inspector::Inspector;

/// Request for a page, with what the node knows about it.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    pub(crate) request: PastRequest,
    /// Oldest revision in the history.
    pub(crate) oldest: u64,
    /// Revision at which `follow start --replace` has given the cluster another history.
    pub(crate) replaced_at: Option<u64>,
}

pub(crate) struct Lookups {
    runtime: Runtime,
    archive: Archive,
    inspector: Inspector,
    window_size_max: usize,
    state: Mutex<State>,
    changed: Notify,
}

enum State {
    Idle,
    Reading(Question),
    Read { asked: PastRequest, window: Result<Window, String>, used: Instant },
}

/// All keys with the prefix from the first one that was asked for, and before `end`.
struct Window {
    revision: u64,
    keys: BTreeMap<Bytes, (Bytes, u64)>,
    size: usize,
    size_max: usize,
    end: Option<Bytes>,
    _memory: MemoryCharge,
}

impl Lookups {
    pub(super) fn new(inspector: Inspector, window_size_max: usize) -> Self {
        let Inspector { runtime, archive, .. } = inspector.clone();
        Self {
            runtime,
            archive,
            inspector,
            window_size_max,
            state: Mutex::new(State::Idle),
            changed: Notify::new(),
        }
    }

    /// Returns the page if it is ready by `deadline`.
    pub(crate) async fn page(&self, question: &Question, deadline: Instant) -> PastReply {
        loop {
            // Created before the look, so that no later change is missed.
            let changed = self.changed.notified();
            if let Some(reply) = self.answer_or_ask(question) {
                return reply;
            }
            if self.runtime.timeout_at(deadline, changed).await.is_err() {
                return PastReply::Reading;
            }
        }
    }

    fn answer_or_ask(&self, question: &Question) -> Option<PastReply> {
        let request = &question.request;
        let mut state = self.lock();
        match &mut *state {
            State::Reading(_) => return None,
            State::Read { asked, window: Err(reason), .. } if asked == request => {
                let reply = PastReply::Unreachable(reason.clone());
                *state = State::Idle;
                return Some(reply);
            }
            State::Read { asked, window: Ok(window), used } if window.has(asked, request) => {
                *used = self.runtime.now();
                let page = window.page(&request.from);
                if page.next == window.end {
                    *state = State::Idle;
                }
                return Some(PastReply::Page(page));
            }
            // Another client is still reading its pages.
            State::Read { used, .. } if self.runtime.now() - *used < UNUSED_TIME_MAX => return None,
            State::Read { .. } | State::Idle => {}
        }
        *state = State::Reading(question.clone());
        self.changed.notify_waiters();
        None
    }

    /// Reads the windows that clients ask for, and frees those that they have left.
    pub(super) async fn run(&self) {
        loop {
            let changed = self.changed.notified();
            let Some(question) = self.question() else {
                // Either ends the pause.
                let _ = self.runtime.timeout(UNUSED_TIME_MAX, changed).await;
                continue;
            };
            let window =
                holding(&self.archive, self.read(&question)).await.map_err(|error| error.to_string());
            *self.lock() = State::Read { asked: question.request, window, used: self.runtime.now() };
            self.changed.notify_waiters();
        }
    }

    fn question(&self) -> Option<Question> {
        let mut state = self.lock();
        match &*state {
            State::Reading(question) => return Some(question.clone()),
            State::Read { used, .. } if self.runtime.now() - *used >= UNUSED_TIME_MAX => *state = State::Idle,
            State::Read { .. } | State::Idle => {}
        }
        None
    }

    async fn read(&self, Question { request, oldest, replaced_at }: &Question) -> Result<Window, Error> {
        let until = match request.point {
            Point::Revision(revision) => Until::Revision(revision),
            Point::TimeMs(time_ms) => Until::TimeMs(time_ms),
        };
        let catalogue = self.inspector.own_artifacts().await?;
        let proof = prove(&self.archive, catalogue, until).await?;
        let revision = proof.reached.revision;
        if let Some(first) = replaced_at.filter(|first| revision < *first) {
            return Err(Error::Unreachable(format!(
                "the backups before revision {first} have the keys that `follow start --replace` has given up"
            )));
        }
        if let Until::TimeMs(time_ms) = until
            && proof.chain.last().time_ms <= time_ms
            && revision < *oldest
        {
            // The cluster was not quiet after the last upload, so that state may be older than the requested one.
            return Err(Error::Unreachable(format!(
                "the backups end at revision {revision}, before that time"
            )));
        }
        let mut window =
            Window::new(revision, self.window_size_max, self.archive.charge(self.window_size_max));
        let mut reader = Reader::new(&self.archive, &proof.chain, until)?;
        let is_wanted = |key: &Bytes| key.starts_with(&request.prefix) && *key >= request.from;
        while let Some(batch) = reader.next().await? {
            for record in batch.records {
                match record {
                    Record::Key(key) if is_wanted(&key.key) => window.set(&key.key, &key.value, key.lease),
                    Record::Deleted(key) => window.remove(&key),
                    _ => {}
                }
            }
        }
        Ok(window)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Window {
    fn new(revision: u64, size_max: usize, memory: MemoryCharge) -> Self {
        Self { revision, keys: BTreeMap::new(), size: 0, size_max, end: None, _memory: memory }
    }

    /// Returns whether the window, which was read for `asked`, has the page of `request`.
    fn has(&self, asked: &PastRequest, request: &PastRequest) -> bool {
        asked.prefix == request.prefix
            && [asked.point, Point::Revision(self.revision)].contains(&request.point)
            && asked.from <= request.from
            && self.end.as_ref().is_none_or(|end| request.from < *end)
    }

    fn set(&mut self, key: &Bytes, value: &Bytes, lease: u64) {
        if self.end.as_ref().is_some_and(|end| key >= end) {
            return;
        }
        self.remove(key);
        self.size += size_of_key(key, value);
        // The record shares the memory of its whole part.
        self.keys.insert(Bytes::copy_from_slice(key), (Bytes::copy_from_slice(value), lease));
        // One key stays whatever its size, so that each window makes progress.
        while self.size > self.size_max
            && self.keys.len() > 1
            && let Some((last, (value, _))) = self.keys.pop_last()
        {
            self.size -= size_of_key(&last, &value);
            self.end = Some(last);
        }
    }

    fn remove(&mut self, key: &Bytes) {
        if let Some((value, _)) = self.keys.remove(key) {
            self.size -= size_of_key(key, &value);
        }
    }

    fn page(&self, from: &Bytes) -> PastPage {
        let mut page = PastPage {
            revision: self.revision,
            is_from_backup: true,
            keys: Vec::new(),
            next: self.end.clone(),
        };
        let mut size = 0;
        for (key, (value, lease)) in self.keys.range(from.clone()..) {
            if size >= PAGE_SIZE_FULL || page.keys.len() == PAGE_KEYS_MAX as usize {
                page.next = Some(key.clone());
                break;
            }
            size += key.len() + value.len();
            page.keys.push(PastKey { key: key.clone(), value: value.clone(), lease: *lease });
        }
        page
    }
}

/// Returns the approximate memory in bytes that a key takes in a window.
fn size_of_key(key: &[u8], value: &[u8]) -> usize {
    key.len() + value.len() + 192
}

/// Time after which a window that nobody reads is freed.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_window_stays_within_its_charge() {
        let mut window = Window::new(1, 100_000, Arc::new(()));
        let counted = allocation_counter::measure(|| {
            for number in 0..2_000 {
                window.set(&format!("{number:09}").into(), &"value".into(), 0);
            }
            window.page(&Bytes::new());
        });
        assert!((50_000..=100_000).contains(&counted.bytes_current), "{counted:?}");
    }

    #[test]
    fn a_window_takes_one_key_that_exceeds_it() {
        let mut window = Window::new(1, 1, Arc::new(()));
        for key in ["b", "a"] {
            window.set(&key.into(), &"value".into(), 0);
        }
        let page = window.page(&Bytes::new());
        assert_eq!((page.keys.len(), page.next), (1, Some("b".into())));
    }
}
