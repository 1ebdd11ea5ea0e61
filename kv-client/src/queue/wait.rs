//! Wait of a candidate until it is the first of its queue. The client and the HTTP port both use it.
//!
//! A candidate watches only the key before its own, so the end of one lease wakes one candidate.

use bytes::Bytes;
use rpc_core::runtime::Runtime;

use crate::api::{
    At, Candidacy, Candidates, Change, KeyRange, KvError, Position, ReadReply, ReadRequest, Wanted,
};
use crate::outcome::Refusal;
use crate::pursuit::BACKOFF;
use crate::store::read_pages;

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
    let mut pauses = BACKOFF;
    loop {
        let removed = match read_pages(|page| store.read(page), queue.keys(), Wanted::Keys).await {
            Ok((items, at)) => match candidacy.position(&queue.in_order(items)) {
                Position::First => return Ok(Some(at.revision)),
                Position::Gone => return Ok(None),
                Position::After(key) => removed(store, key, at).await,
            },
            Err(refusal) => Err(refusal),
        };
        match removed {
            Ok(()) => pauses = BACKOFF,
            // The candidates are read again at a later revision.
            Err(Refusal::Node(KvError::Compacted { .. })) => runtime.sleep(pauses.pause(runtime)).await,
            Err(refusal) if store.is_worth_waiting(&refusal) => runtime.sleep(pauses.pause(runtime)).await,
            Err(refusal) => return Err(refusal),
        }
    }
}

/// Waits until a key is removed.
async fn removed(store: &impl QueueStore, key: Bytes, mut after: At) -> Result<(), Refusal> {
    let keys = KeyRange::of_key(key);
    while store.changes(keys.clone(), &mut after).await?.iter().all(|change| change.item.is_some()) {}
    Ok(())
}
