//! Wakes the flows that [wait for keys](crate::flows::state::sleep) without a worker.
//!
//! The store has the waits, by the checksums of their keys. A worker keeps only a [`Cover`] of these keys, and
//! follows its ranges. For each new key there, it looks up the waits, and removes the claims of their flows.
//!
//! No key is missed. A wait is saved at a revision at which its key does not exist, and the range is followed from
//! there. A worker that starts, or has missed changes, reads the keys of all waits.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use rpc_core::gather;
use rpc_core::runtime::BoxFuture;
use tokio::select;
use tokio::sync::Notify;

use super::cover::Cover;
use crate::api::{At, Condition, Item, KeyRange, Operation, TXN_KEYS_MAX, Test, Transaction, Wanted};
use crate::flows::state::record::{Wait, unpack};
use crate::flows::state::scan::Scan;
use crate::flows::state::store::{DENIED_PAUSE, RETRY_PAUSE, Store, Trouble, pause_after};
use crate::{Refusal, WriteError};

/// Returns the time for which this worker leaves the flows of a kind to others; `None` if it does not serve it.
pub(crate) type Delay<'a> = &'a (dyn Fn(&str) -> Option<Duration> + Sync);

/// Watch of one range.
struct Follower {
    /// Revision up to which the flows for all new keys are woken.
    after: At,
    /// Time for which other workers may wake them first.
    delay: Duration,
    /// Next round, which returns the new `after`.
    round: BoxFuture<Result<At, Refusal>>,
}

/// Wakes the flows of the kinds that this worker serves. `served` is notified when it serves another one.
pub(crate) async fn run(store: &Store, delay: Delay<'_>, served: &Notify) -> Infallible {
    loop {
        select! {
            biased;
            () = served.notified() => {}
            ended = period(store, delay) => if let Err(error) = ended {
                tracing::debug!(%error, "the waits of flows are read again");
                if error.is_denial() {
                    store.runtime().sleep(DENIED_PAUSE).await;
                }
            },
        }
        store.runtime().sleep(RETRY_PAUSE).await;
    }
}

/// Reads all waits, and wakes flows until the waits must be read again.
async fn period(store: &Store, delay: Delay<'_>) -> Result<(), Refusal> {
    store.denials.forget_old();
    let (runtime, mut cover) = (store.runtime(), Cover::new());
    let mut waits = Scan::new(&store.client, store.keys.group("waits"), Wanted::Values, None).await?;
    let (at, begun, missed) = (waits.at(), runtime.now(), Notify::new());
    while let Some(wait) = waits.next().await? {
        add(store, delay, &mut cover, &wait, at);
    }
    let has_waits = !cover.ranges.is_empty();
    let over = async {
        while has_waits && let Err(error) = wake_all(store, delay).await {
            let pause = pause_after(&*error).max(PERIOD_MIN);
            runtime.sleep(pause).await;
        }
        // A user without the right to follow a range finds its keys only here, in a part of the time.
        runtime.sleep(PERIOD_MIN.max(runtime.now().saturating_since(begun) * READ_SHARE)).await;
        let _ = runtime.timeout(PERIOD_MAX, missed.notified()).await;
    };
    select! {
        biased;
        () = over => Ok(()),
        error = follow(store, delay, cover, at, &missed) => Err(error),
    }
}

/// Follows the new waits and the ranges of `cover`. Notifies `missed` if a range cannot be followed, and returns if
/// the waits cannot.
async fn follow(
    store: &Store,
    delay: Delay<'_>,
    mut cover: Cover<Follower>,
    at: At,
    missed: &Notify,
) -> Refusal {
    let mut waits = store.follow(store.keys.group("waits"), at, false);
    loop {
        let changed = select! {
            biased;
            changed = waits.next() => changed,
            never = drive(store, &mut cover, missed) => match never {},
        };
        match changed {
            Ok(changes) => {
                for wait in changes.iter().filter_map(|change| change.item.as_ref()) {
                    add(store, delay, &mut cover, wait, At { revision: wait.modified, ..at });
                }
            }
            Err(refusal) if refusal.is_final() => return refusal,
            Err(_) => store.runtime().sleep(RETRY_PAUSE).await,
        }
    }
}

/// Follows the key of a wait from the revision `at` on, if this worker serves the kind of its flow.
fn add(store: &Store, delay: Delay<'_>, cover: &mut Cover<Follower>, wait: &Item, at: At) {
    let Ok(Wait { kind, key }) = unpack(wait) else { return };
    let Some(delay) = delay(&kind) else { return };
    cover.add(&key, |keys, replaced| {
        // Not later than `at`: the range may contain the keys of later waits, which this worker does not know yet.
        let revision = replaced.iter().map(|follower| follower.after.revision).fold(at.revision, u64::min);
        Follower::new(store, keys, At { revision, ..at }, delay)
    });
}

/// Runs the rounds of all followers. Dropping the future loses nothing.
async fn drive(store: &Store, cover: &mut Cover<Follower>, missed: &Notify) -> Infallible {
    poll_fn(|cx| {
        for (keys, follower) in &mut cover.ranges {
            while let Poll::Ready(ended) = follower.round.as_mut().poll(cx) {
                match ended {
                    Ok(after) => *follower = Follower::new(store, keys, after, follower.delay),
                    Err(error) => {
                        tracing::debug!(%error, "keys for which flows wait cannot be followed");
                        follower.round = Box::pin(pending());
                        missed.notify_one();
                    }
                }
            }
        }
        Poll::Pending
    })
    .await
}

impl Follower {
    fn new(store: &Store, keys: &KeyRange, after: At, delay: Duration) -> Self {
        let (store, mut changes) = (store.clone(), store.follow(keys.clone(), after, false));
        let keys = keys.clone();
        let round = async move {
            let pause = match store.denials.unless_denied(&keys, changes.poll()).await {
                Ok(changed) => {
                    let items = changed.into_iter().filter_map(|change| change.item);
                    let new = items.filter(|item| item.created == item.modified);
                    let new: Vec<Bytes> = new.map(|item| item.key).collect();
                    if !new.is_empty() {
                        store.runtime().sleep(delay).await;
                    }
                    match wake(&store, &new).await {
                        Ok(()) => return Ok(changes.at()),
                        Err(error) => pause_after(&*error),
                    }
                }
                Err(refusal) if refusal.is_final() => return Err(refusal),
                Err(_) => RETRY_PAUSE,
            };
            store.runtime().sleep(pause).await;
            Ok(after)
        };
        Self { after, delay, round: Box::pin(round) }
    }
}

/// Reads the keys of all waits, and wakes the flows whose keys exist.
async fn wake_all(store: &Store, delay: Delay<'_>) -> Result<(), Trouble> {
    let mut waits = Scan::new(&store.client, store.keys.group("waits"), Wanted::Values, None).await?;
    loop {
        let mut keys = BTreeSet::new();
        while keys.len() < READS_MAX
            && let Some(wait) = waits.next().await?
        {
            keys.extend(
                unpack::<Wait>(&wait).ok().filter(|wait| delay(&wait.kind).is_some()).map(|wait| wait.key),
            );
        }
        if keys.is_empty() {
            return Ok(());
        }
        let reads = keys.into_iter().map(|key| async move {
            let key = KeyRange::of_key(key);
            store.denials.unless_denied(&key, store.client.read_all(key.clone(), Wanted::Keys)).await
        });
        let read = gather::all(reads.collect::<Vec<_>>()).await;
        // A key that this user must not read does not hold up the others.
        if let Some((_, refusal)) = read.failures().find(|(_, refusal)| !refusal.is_final()) {
            return Err(refusal.clone().into());
        }
        let found = read.values().flat_map(|(_, (items, _))| items).map(|item| item.key.clone());
        wake(store, &found.collect::<Vec<_>>()).await?;
    }
}

/// Wakes the flows that wait for these keys.
async fn wake(store: &Store, keys: &[Bytes]) -> Result<(), Trouble> {
    for keys in keys.chunks(READS_MAX) {
        let woken = gather::all(keys.iter().map(|key| wake_for(store, key)).collect::<Vec<_>>()).await;
        if let Some((_, error)) = woken.failures().next() {
            return Err(error.clone().into());
        }
    }
    Ok(())
}

/// Removes the waits for a key, and the claims that were saved with them.
async fn wake_for(store: &Store, key: &Bytes) -> Result<(), WriteError> {
    let mut waits = Scan::new(&store.client, store.keys.waits(key), Wanted::Values, None).await?;
    let remove = |key: Bytes, revision| {
        let is_unchanged = Condition::equal(key.clone(), Test::Modified(revision));
        Operation::Nested(Transaction::default().when(is_unchanged).then(Operation::delete(key)))
    };
    loop {
        // By key, because a transaction may change each one only once.
        let mut removed = BTreeMap::new();
        while removed.len() < REMOVED_MAX
            && let Some(wait) = waits.next().await?
        {
            let id = store.keys.split(&wait.key).and_then(|(_, suffix)| suffix.split('/').nth(1));
            if let Some(id) = id.filter(|_| unpack::<Wait>(&wait).is_ok_and(|wait| wait.key == key)) {
                let claim = removed.entry(store.keys.claim(id)).or_default();
                *claim = wait.modified.max(*claim);
                removed.insert(wait.key, wait.modified);
            }
        }
        if removed.is_empty() {
            return Ok(());
        }
        let then = removed.into_iter().map(|(key, revision)| remove(key, revision)).collect();
        store.client.commit(Transaction { then, ..Transaction::default() }).await.committed()?;
    }
}

/// Maximum number of keys that are read at the same time.
const READS_MAX: usize = 64;
/// Number of removed keys at which a transaction is full. Each counts as three operations, and a wait adds two.
const REMOVED_MAX: usize = TXN_KEYS_MAX / 3 - 1;
/// Minimum time until all waits are read again.
const PERIOD_MIN: Duration = Duration::from_secs(1);
/// Time after which they are read again without an error, so that the ranges shrink to the keys of present waits.
const PERIOD_MAX: Duration = Duration::from_secs(600);
/// Minimum time until they are read again, as a multiple of the time that reading them took.
const READ_SHARE: u32 = 4;
