//! Flows that only sleep, or wait for keys. They need no worker until then.
//!
//! The claim of such a flow belongs to the lease of its timer, and both are removed at one revision. Workers see
//! that, and one of them takes the flow.
//!
//! A flow that waits for keys also leaves a [`Wait`] for each. A worker [removes](crate::flows::worker::wake) it together with the
//! claim when the key exists. Unless a timer ends soon, the claim belongs to the lease of the waits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::journal::Journal;
use super::record::{Wait, pack};
use super::store::{Store, Trouble};
use super::wait_leases::PARKED_MAX;
use crate::api::{Attach, Condition, Consistency, LeasesRequest, Operation, Transaction};

/// Events of which the first one wakes a flow.
#[derive(Clone, Debug, Default)]
pub(crate) struct Alarms {
    /// Steps that wait for their timers.
    pub(crate) timers: BTreeSet<String>,
    /// Steps that wait until a key exists, with that key.
    pub(crate) keys: BTreeMap<String, Bytes>,
}

/// Leaves a flow to its alarms.
///
/// # Errors
/// Fails if this is not known to be done, for example because a timer has ended or a key exists.
pub(crate) async fn leave(journal: &Journal, alarms: &Alarms) -> Result<(), Trouble> {
    let (store, id) = (&journal.store, &journal.id);
    let timer = first_timer(journal, alarms).await?;
    let mut leave = Transaction::default().when(journal.fence());
    if let Some((step, lease)) = timer {
        leave = leave
            .then(Operation::put_with(store.keys.claim(id), step.to_owned(), Attach::To(lease)))
            // The value tells the workers which of them can take the flow when the timer is removed.
            .then(Operation::put_with(store.keys.timer(id, step), journal.kind.clone(), Attach::To(lease)));
    }
    let Some(first) = alarms.keys.keys().next() else {
        store.client.commit(leave).await.committed()?;
        return Ok(());
    };
    let with_waits = |attach| {
        for (step, key) in &alarms.keys {
            let wait = pack(&Wait { kind: journal.kind.clone(), key: key.clone() });
            leave.when.push(Condition::absent(key.clone()));
            leave.then.push(Operation::put_with(store.keys.wait(key, id, step), wait, attach));
        }
        if timer.is_none() {
            leave.then.push(Operation::put_with(store.keys.claim(id), format!("{first}/"), attach));
        }
        // The flow has not ended this worker, although it may wake without progress.
        leave.then(Operation::delete(store.keys.losses(id)))
    };
    let lease = if timer.is_some() { &store.waits.long } else { &store.waits.short };
    Ok(lease.commit(&store.client, with_waits).await?)
}

/// Returns the step whose timer ends first, with its lease; `None` if the lease of the waits ends earlier.
async fn first_timer<'a>(journal: &Journal, alarms: &'a Alarms) -> Result<Option<(&'a str, u64)>, Trouble> {
    let store = &journal.store;
    let is_alone = alarms.timers.len() == 1 && alarms.keys.is_empty();
    let mut first: Option<(u64, &str, u64)> = None;
    for step in &alarms.timers {
        let lease = match journal.timer(step) {
            Some(lease) => lease,
            None => {
                let timer = store.item(&store.keys.timer(&journal.id, step)).await?.0;
                timer.ok_or("a timer has ended")?.lease.ok_or("a timer has no lease")?
            }
        };
        let left_ms = if is_alone { 0 } else { left_ms(store, lease).await? };
        if first.is_none_or(|(first_ms, ..)| left_ms < first_ms) {
            first = Some((left_ms, step, lease));
        }
    }
    let is_first = |left_ms| alarms.keys.is_empty() || Duration::from_millis(left_ms) <= PARKED_MAX;
    Ok(first.filter(|(left_ms, ..)| is_first(*left_ms)).map(|(_, step, lease)| (step, lease)))
}

/// Returns the wall clock at the end of a sleep with this timer; `None` if it is over or cannot be read.
pub(crate) async fn ends_ms(store: &Store, timer: Option<u64>) -> Option<u64> {
    let left_ms = left_ms(store, timer?).await.ok()?;
    Some(store.runtime().wall_ms() + left_ms)
}

/// Returns the time until a lease ends, in milliseconds.
async fn left_ms(store: &Store, lease: u64) -> Result<u64, Trouble> {
    let request =
        LeasesRequest { from: lease, limit: 1, keys: false, consistency: Consistency::Linearizable };
    let found = store.client.leases(request).await?.leases.into_iter().find(|found| found.lease == lease);
    Ok(found.ok_or("a timer has ended")?.left_ms)
}
