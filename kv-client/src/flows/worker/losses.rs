//! Flows whose worker has ended without stopping: its process was killed, or the flow ended it.
//!
//! The worker that takes over such a flow notes that. If that worker is lost too, and the flow has not
//! advanced meanwhile, the next one first runs it alone for a moment. If workers end again and again in these
//! moments, the flow is stuck.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;

use super::suspects::Suspects;
use crate::Refusal;
use crate::api::{Operation, Transaction};
use crate::flows::state::record::{FlowEnd, StepRecord, Stuck, last_open, pack, unpack};
use crate::flows::state::store::{Saved, Store};

/// Record of a flow that was taken over from a lost worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// Lease of the worker that has taken it over.
    lease: u64,
    /// Progress of the flow at that time.
    progress: usize,
    /// Number of workers that were lost since while they also ran other flows, without progress of this one.
    count: u32,
    /// This worker runs no other flow at present.
    is_alone: bool,
    /// Leases of the last workers, if they were lost while they ran no other flow.
    alone: Vec<u64>,
}

impl Losses {
    /// Returns the record after the worker was lost.
    fn after(self, progress: usize, is_innocent: bool) -> Self {
        let Self { lease, mut count, is_alone, mut alone, .. } = self;
        if self.progress != progress || is_innocent {
            return Self { progress, ..Self::default() };
        }
        if is_alone {
            alone.push(lease);
        } else {
            alone.clear();
            count += 1;
        }
        Self { progress, count, alone, ..Self::default() }
    }
}

/// Claims a flow without a worker. Returns the fencing token, or `None` if another worker has it, or if the
/// flow is stuck because it ends its workers. The permit to claim it goes to another flow if this one must wait.
pub(crate) async fn take_over(
    store: &Store,
    suspects: &Arc<Suspects>,
    id: &str,
    lease: u64,
    ttl: Duration,
    permit: &mut Option<OwnedSemaphorePermit>,
) -> Option<u64> {
    let Some(mut losses) = losses(store, id).await.ok()? else {
        return store.claim(id, lease, None).await.ok()?;
    };
    if losses.alone.len() >= ALONE_MAX {
        // A worker that was only cut off says so when it reaches the store again.
        *permit = None;
        store.runtime().sleep(ttl).await;
        let mut lost = Vec::new();
        for worker in losses.alone {
            if !store.has_stopped(worker).await.ok()? {
                lost.push(worker);
            }
        }
        losses.alone = lost;
    }
    losses.lease = lease;
    if losses.alone.len() >= ALONE_MAX {
        let token = store.claim(id, lease, Some(pack(&losses))).await.ok()??;
        let Saved { flow, steps, .. } = store.load(id).await.ok()??;
        let reason =
            format!("{ALONE_MAX} workers ended while they ran only this flow, at this step or after it");
        let stuck = Stuck::new(last_open(steps.iter().map(|(name, step)| (&**name, step))), &reason);
        tracing::warn!(flow = id, kind = flow.kind, %stuck, "the flow is stuck");
        store.end([store.fence(id, token)], id, flow, FlowEnd::Stuck(stuck)).await.ok()?;
        return None;
    }
    if losses.count > 0 {
        *permit = None;
        losses.is_alone = suspects.isolate(id).await;
    }
    let token = store.claim(id, lease, Some(pack(&losses))).await.ok()??;
    if losses.is_alone && !suspects.runs_alone(id) {
        // The claim came after the deadline. If this worker ends now, another flow may be the cause.
        note_not_alone(store, id, token, losses).await;
    } else if losses.count > 0 {
        let time = TRIAL * 2_u32.pow((losses.count - 1).min(DOUBLED_MAX));
        let (store, suspects, id) = (store.clone(), Arc::clone(suspects), id.to_owned());
        drop(store.runtime().clone().spawn("end of a trial", async move {
            store.runtime().sleep(time).await;
            if suspects.runs_alone(&id) {
                note_not_alone(&store, &id, token, losses).await;
                suspects.release(&id);
            }
        }));
    }
    Some(token)
}

/// Saves that a flow no longer runs alone.
async fn note_not_alone(store: &Store, id: &str, token: u64, losses: Losses) {
    let record = Operation::put(store.keys.losses(id), pack(&Losses { is_alone: false, ..losses }));
    let end = Transaction::default().when(store.fence(id, token)).then(record);
    // If this fails, a later end of this worker may count. One is not enough.
    let _ = store.client.with_timeout(TRIAL_END_MAX).commit(end).await;
}

/// Returns the record for the next worker of a flow, or `None` if the flow has not lost one.
async fn losses(store: &Store, id: &str) -> Result<Option<Losses>, Refusal> {
    if store.item(&store.keys.waiting(id)).await?.0.is_some() {
        return Ok(None);
    }
    let Some(Saved { flow, steps, .. }) = store.load(id).await? else { return Ok(None) };
    let steps: Vec<_> = steps.into_iter().map(|(_, step)| step).collect();
    let progress =
        steps.iter().map(|step| 1 + usize::from(step.end.is_some()) + usize::from(step.undone_ms.is_some()));
    let progress = progress.sum();
    let Some(item) = store.item(&store.keys.losses(id)).await?.0 else {
        return Ok(Some(Losses { progress, ..Losses::default() }));
    };
    let earlier: Losses = unpack(&item).unwrap_or_default();
    let waits = flow.returned.is_none()
        && steps.iter().any(|step| step.end.is_none())
        && !steps.iter().any(StepRecord::is_in_doubt);
    let is_innocent = waits || store.has_stopped(earlier.lease).await?;
    Ok(Some(earlier.after(progress, is_innocent)))
}

/// Number of workers that a flow may end while they run no other one.
const ALONE_MAX: usize = 3;
/// Time for which a flow first runs alone. It doubles with each worker that is lost later than that.
const TRIAL: Duration = Duration::from_millis(100);
/// Maximum number of times that it doubles. The time must remain shorter than the one in which a function
/// must reach its saved steps.
const DOUBLED_MAX: u32 = 4;
/// Maximum time to save that a flow no longer runs alone. The others wait for that.
const TRIAL_END_MAX: Duration = Duration::from_secs(1);
