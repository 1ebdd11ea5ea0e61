//! Wait of a candidate until it is the first of its queue. The client and the HTTP port both use it.
//!
//! A candidate watches only the key before its own, so the end of one lease wakes one candidate.

use bytes::Bytes;
use rpc_core::runtime::Runtime;

use crate::api::{
    At, Candidacy, Candidates, Change, Item, KeyRange, KvError, Position, ReadReply, ReadRequest, Wanted,
};
use crate::client::store::read_pages;
use crate::outcome::Refusal;
use crate::request::retry::BACKOFF;

/// Store in which candidates wait.
pub trait QueueStore: Sync {
    /// Reads a page of keys.
    fn read(&self, request: ReadRequest) -> impl Future<Output = Result<ReadReply, Refusal>> + Send;

    /// Waits for the next changes of `keys`, and moves `after` behind them. It may return none.
    fn changes(
        &self,
        keys: KeyRange,
        after: &mut At,
    ) -> impl Future<Output = Result<Vec<Change>, Refusal>> + Send;

    /// Returns whether a wait continues after this refusal.
    fn is_worth_waiting(&self, refusal: &Refusal) -> bool {
        !refusal.is_final()
    }
}

/// Waits until a candidate is the first one. Returns the revision at which this is so, or `None` if its key is gone.
///
/// # Errors
/// Fails with a refusal that is not [worth waiting](QueueStore::is_worth_waiting) for.
pub async fn wait_until_first(
    store: &impl QueueStore,
    runtime: &Runtime,
    queue: &Candidates,
    candidacy: &Candidacy,
) -> Result<Option<u64>, Refusal> {
    // As in etcd, any key is waited for.
    match wait(store, runtime, queue, candidacy, |_| false).await {
        Ok(at) => Ok(Some(at.revision)),
        Err(NotFirst::Gone | NotFirst::Blocked(_)) => Ok(None),
        Err(NotFirst::Refused(refusal)) => Err(refusal),
    }
}

/// Reason why a candidate does not become the first one.
pub(super) enum NotFirst {
    /// Its key was removed.
    Gone,
    /// This key is before it, and would not go.
    Blocked(Bytes),
    Refused(Refusal),
}

/// As [`wait_until_first`], but gives up at once if there is an earlier candidate that `blocks`.
pub(super) async fn wait(
    store: &impl QueueStore,
    runtime: &Runtime,
    queue: &Candidates,
    candidacy: &Candidacy,
    blocks: fn(&Item) -> bool,
) -> Result<At, NotFirst> {
    // Each page is checked, because the name may be that of a folder with millions of records.
    let read = |request| async move {
        let page = store.read(request).await.map_err(NotFirst::Refused)?;
        let is_earlier = |item: &Item| queue.contains(item) && item.created < candidacy.created;
        match page.items.iter().find(|item| is_earlier(item) && blocks(item)) {
            Some(item) => Err(NotFirst::Blocked(item.key.clone())),
            None => Ok(page),
        }
    };

    let mut pauses = BACKOFF;
    loop {
        let changed = match read_pages(read, queue.keys(), Wanted::Keys).await {
            Ok((items, at)) => match candidacy.position(&queue.in_order(items)) {
                Position::First => return Ok(at),
                Position::Gone => return Err(NotFirst::Gone),
                Position::After(key) => removed_or(store, key, at, blocks).await,
            },
            Err(NotFirst::Refused(refusal)) => Err(refusal),
            Err(other) => return Err(other),
        };
        match changed {
            Ok(()) => pauses = BACKOFF,
            // The candidates are read again at a later revision.
            Err(Refusal::Node(KvError::Compacted { .. })) => runtime.sleep(pauses.pause(runtime)).await,
            Err(refusal) if store.is_worth_waiting(&refusal) => runtime.sleep(pauses.pause(runtime)).await,
            Err(refusal) => return Err(NotFirst::Refused(refusal)),
        }
    }
}

/// Waits until a key is removed, or has a state that `is_awaited`.
pub(super) async fn removed_or(
    store: &impl QueueStore,
    key: Bytes,
    mut after: At,
    is_awaited: fn(&Item) -> bool,
) -> Result<(), Refusal> {
    let keys = KeyRange::of_key(key);
    let ends_wait = |change: &Change| change.item.as_ref().is_none_or(is_awaited);
    while !store.changes(keys.clone(), &mut after).await?.iter().any(ends_wait) {}
    Ok(())
}
