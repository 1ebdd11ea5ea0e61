//! Encoded pages of changes, which all streams share. A change is read and encoded once, however many clients watch it.
//!
//! The shelf has a fixed size. When it is full, it drops the pages that no client has taken from for a moment, and
//! their streams read them again if they ever continue. If all pages are in use, further large ones wait: to drop
//! those would have each stream read megabytes for every piece that it sends.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kv_server_node::types::Error;
use kv_server_node::types::watch::Page;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::SetOnce;

use crate::memory::budget::{Budget, Charge, Share};

/// Encoding of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Format {
    /// Repeated field of a message in protocol buffers.
    Protobuf,
    /// Elements of an array in JSON.
    Json,
    /// Server-sent events.
    Events {
        /// Cluster that their ids name.
        cluster: u128,
        /// The last revision of the page goes on in the next one.
        is_continued: bool,
    },
}

/// Name of an encoded page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Label {
    pub(super) page: Page,
    pub(super) format: Format,
}

/// Encoded pages of a port.
pub(crate) struct PageCache {
    runtime: Runtime,
    contents: Mutex<Contents>,
}

struct Contents {
    pages: BTreeMap<Label, Entry>,
    /// Size of the pages in bytes, with [`ENTRY_OVERHEAD`] for each.
    size: usize,
    /// Pages that are being read, and their estimated size in bytes.
    loads: BTreeMap<Label, Load>,
    loading_size: usize,
    size_max: usize,
    /// Size at which the pages that are not on loan are dropped next.
    sweep_size: usize,
    /// Earliest time of the next search for stalled loans.
    search_at: Instant,
    /// Charge for `size` above [`UNCHARGED_SIZE_MAX`].
    charge: Charge,
}

struct Entry {
    bytes: Bytes,
    used_at: Instant,
    /// Each loan has a clone.
    loans: Arc<()>,
}

/// Page that is being read.
#[derive(Clone, Default)]
struct Load {
    /// Its `loans`. A stream that waits has a clone, so that the page is not swept away before its turn.
    loans: Arc<()>,
    ended: Arc<SetOnce<Result<(), Error>>>,
}

/// Next step of a stream that needs a page.
enum Need {
    Lent(Arc<()>, Bytes),
    Begin(Load),
    Join(Load),
    Reservation,
}

/// Wish of a stream that a page stays on the shelf.
pub(super) struct Loan {
    page_cache: Arc<PageCache>,
    label: Label,
    token: Arc<()>,
}

impl PageCache {
    /// Creates a shelf for `size_max` bytes, and one page more.
    pub(crate) fn new(budget: &Budget, size_max: usize) -> Self {
        let runtime = budget.runtime().clone();
        let contents = Contents {
            pages: BTreeMap::new(),
            size: 0,
            loads: BTreeMap::new(),
            loading_size: 0,
            size_max,
            sweep_size: SWEEP_STEP,
            search_at: runtime.now(),
            charge: budget.empty(Share::Connections, (Ipv4Addr::UNSPECIFIED, 0).into()),
        };
        Self { runtime, contents: Mutex::new(contents) }
    }

    /// Returns a page, which `load` encodes unless it is there. The bytes must not be kept.
    pub(super) async fn lend<F: Future<Output = Result<Vec<u8>, Error>> + Send + 'static>(
        self: &Arc<Self>,
        label: Label,
        mut load: impl FnMut() -> F,
    ) -> Result<(Loan, Bytes), Error> {
        let mut _claim = None;
        loop {
            let need = self.contents().need(label, self.runtime.now());
            let awaited = match need {
                Need::Lent(token, bytes) => {
                    return Ok((Loan { page_cache: Arc::clone(self), label, token }, bytes));
                }
                Need::Begin(begun) => {
                    self.begin(label, load());
                    begun
                }
                Need::Join(begun) => begun,
                Need::Reservation => {
                    // Not a queue: a stream that has its turn there may never be polled again.
                    self.runtime.sleep(ROOM_INTERVAL).await;
                    continue;
                }
            };
            _claim = Some(awaited.loans);
            awaited.ended.wait().await.clone()?;
        }
    }

    /// Puts a page on the shelf. If it has to wait, a task does that, since its stream may never be polled again.
    fn begin(
        self: &Arc<Self>,
        label: Label,
        load: impl Future<Output = Result<Vec<u8>, Error>> + Send + 'static,
    ) {
        let page_cache = Arc::clone(self);
        let mut loading = Box::pin(async move {
            let bytes = load.await.map(|bytes| Bytes::from(bytes.into_boxed_slice()));
            page_cache.contents().end_load(label, bytes, page_cache.runtime.now());
        });
        if (&mut loading).now_or_never().is_none() {
            self.runtime.spawn("page of changes", loading);
        }
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock()
    }
}

impl Contents {
    fn lend(&mut self, label: &Label, now: Instant) -> Option<(Arc<()>, Bytes)> {
        let entry = self.pages.get_mut(label)?;
        entry.used_at = now;
        Some((Arc::clone(&entry.loans), entry.bytes.clone()))
    }

    fn need(&mut self, label: Label, now: Instant) -> Need {
        if let Some((token, bytes)) = self.lend(&label, now) {
            return Need::Lent(token, bytes);
        }
        if let Some(load) = self.loads.get(&label) {
            return Need::Join(load.clone());
        }
        if !self.make_room(now) && label.page.size > SMALL_PAGE_SIZE_MAX {
            return Need::Reservation;
        }
        self.loading_size += label.page.size;
        Need::Begin(self.loads.entry(label).or_default().clone())
    }

    fn end_load(&mut self, label: Label, bytes: Result<Bytes, Error>, now: Instant) {
        let Load { loans, ended } = self.loads.remove(&label).expect("a load ends once");
        self.loading_size -= label.page.size;
        let added = bytes.map(|bytes| {
            let entry = Entry { bytes, used_at: now, loans };
            self.size += entry.size();
            self.pages.insert(label, entry);
        });
        self.settle();
        let _ = ended.set(added);
    }

    fn remove(&mut self, label: &Label) {
        self.size -= self.pages.remove(label).map_or(0, |entry| entry.size());
    }

    /// Drops pages if that is due. Returns whether there is room for another one.
    fn make_room(&mut self, now: Instant) -> bool {
        if self.size >= self.sweep_size {
            self.sweep();
        }
        if self.has_room() {
            return true;
        }
        if now < self.search_at {
            return false;
        }
        self.search_at = now + ROOM_INTERVAL;
        self.sweep();
        let mut stalled: Vec<_> = self.pages.iter().map(|(label, entry)| (entry.used_at, *label)).collect();
        stalled.retain(|(used_at, _)| now - *used_at >= STALL_TIME);
        stalled.sort_unstable();
        // Half of the shelf is freed at once, so that searches are rare. The other pages stay, because the history may
        // not have them any more when their clients continue.
        let size_kept = self.size / 2;
        for (_, label) in stalled {
            if self.size <= size_kept {
                break;
            }
            self.remove(&label);
        }
        self.has_room()
    }

    /// Drops the pages that no stream is sending.
    fn sweep(&mut self) {
        self.pages.retain(|_, entry| Arc::strong_count(&entry.loans) > 1);
        self.size = self.pages.values().map(Entry::size).sum();
        self.sweep_size = self.size + SWEEP_STEP;
    }

    fn has_room(&mut self) -> bool {
        self.settle() && self.size + self.loading_size < self.size_max
    }

    /// Adapts the charge to the size. Returns false if the budget has no room for that.
    fn settle(&mut self) -> bool {
        self.charge.resize((self.size + self.loading_size).saturating_sub(UNCHARGED_SIZE_MAX)).is_ok()
    }
}

impl Entry {
    fn size(&self) -> usize {
        ENTRY_OVERHEAD + self.bytes.len()
    }
}

impl Loan {
    /// Returns the bytes of a page if this is its loan, and it is still on the shelf. They must not be kept.
    pub(super) fn bytes_of(&self, label: &Label) -> Option<Bytes> {
        if *label != self.label {
            return None;
        }
        let now = self.page_cache.runtime.now();
        let (token, bytes) = self.page_cache.contents().lend(label, now)?;
        // The page may have been dropped, and read again for another stream.
        Arc::ptr_eq(&token, &self.token).then_some(bytes)
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut contents = self.page_cache.contents();
        // The last pages stay for the streams that have not had their turn, unless they take memory of the budget.
        let is_last =
            |entry: &Entry| Arc::ptr_eq(&entry.loans, &self.token) && Arc::strong_count(&self.token) == 2;
        if contents.size > UNCHARGED_SIZE_MAX
            && self.label.page.size > SMALL_PAGE_SIZE_MAX
            && contents.pages.get(&self.label).is_some_and(is_last)
        {
            contents.remove(&self.label);
            contents.settle();
        }
    }
}

/// Size in bytes that a shelf may have when the budget is used up, so that large changes can always be sent.
const UNCHARGED_SIZE_MAX: usize = 4 << 20;
/// Size in bytes of the new pages after which those are dropped that are not on loan.
const SWEEP_STEP: usize = 1 << 20;
/// Maximum size in bytes of a page that does not wait for room.
const SMALL_PAGE_SIZE_MAX: usize = 16 << 10;
/// Memory use of a page besides its bytes.
const ENTRY_OVERHEAD: usize = 384;
/// Time without use after which a page on loan gives way to others.
const STALL_TIME: Duration = Duration::from_millis(50);
/// Interval at which a stream looks for room.
const ROOM_INTERVAL: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use kv_server_node::types::watch::Position;
    use kv_server_node::types::watch::Selection;
    use rpc_core::sim::World;

    use super::*;

    const LARGE: usize = 1 << 20;

    fn label(revision: u64, size: usize) -> Label {
        let from = Position::after(revision);
        let page = Page { feed: 1, selection: Selection::default(), from, end: from.next(), size };
        Label { page, format: Format::Protobuf }
    }

    /// Runs `test` in virtual time, with a shelf for eight large pages.
    fn run<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(Arc<PageCache>, Budget) -> F) {
        let world = World::new(1);
        let budget = Budget::new(world.observer(), 128 << 20);
        world.run(test(Arc::new(PageCache::new(&budget, 8 * LARGE)), budget));
    }

    async fn borrow(page_cache: &Arc<PageCache>, label: Label) -> Loan {
        page_cache.lend(label, || async move { Ok(vec![0; label.page.size]) }).await.unwrap().0
    }

    #[test]
    fn a_page_is_encoded_once_for_streams_that_come_one_after_the_other() {
        run(|page_cache, _| async move {
            drop(borrow(&page_cache, label(1, 100)).await);
            let again = page_cache.lend(label(1, 100), || async { panic!("the page is read again") }).await;
            assert_eq!(again.unwrap().1.len(), 100);
        });
    }

    #[test]
    fn a_page_from_a_slow_disk_is_read_once_though_its_first_stream_stalls() {
        run(|page_cache, budget| async move {
            let runtime = budget.runtime();
            let slow = || {
                let read = runtime.sleep(Duration::from_secs(1));
                read.map(|()| Ok(vec![0; 100]))
            };
            let mut stalled = Box::pin(page_cache.lend(label(1, 100), slow));
            assert!((&mut stalled).now_or_never().is_none());
            let joined = page_cache.lend(label(1, 100), || async { panic!("the page is read again") }).await;
            assert_eq!(joined.unwrap().1.len(), 100);
        });
    }

    #[test]
    fn stalled_streams_give_way_and_busy_ones_do_not() {
        run(|page_cache, budget| async move {
            let busy = borrow(&page_cache, label(0, LARGE)).await;
            let sending = async {
                while busy.bytes_of(&busy.label).is_some() {
                    budget.runtime().sleep(STALL_TIME / 2).await;
                }
            };
            let stalling = async {
                let mut loans = Vec::new();
                for revision in 1..100 {
                    loans.push(borrow(&page_cache, label(revision, LARGE)).await);
                    assert!(page_cache.contents().size < 9 * LARGE);
                }
                assert!(budget.used() > 0 || page_cache.contents().size <= UNCHARGED_SIZE_MAX);
                loans
            };
            let loans = tokio::select! {
                biased;
                () = sending => panic!("a page that is being sent was dropped"),
                loans = stalling => loans,
            };
            assert!(loans[0].bytes_of(&loans[0].label).is_none());
            drop((loans, busy));
            assert_eq!(budget.used(), 0);
        });
    }
}
