//! Cancels flows. Their steps are undone as after an error of the function, for which there is no value.

use super::operate::{OperateError, outcome, resume};
use crate::api::{Condition, Operation, Test, Transaction};
use crate::flows::state::record::{Active, EndedFlow, FlowEnd, Stuck, pack, shortened, unpack};
use crate::flows::state::store::{Saved, Store};
use crate::{Reason, WriteError};

/// State of a flow right after it was cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cancellation {
    /// A worker undoes its steps.
    Undoing,
    /// It has steps to undo, and no worker serves its kind now.
    WithoutWorker,
    /// It has ended, because no worker serves its kind, and there was nothing to undo.
    Ended,
}

/// Cancels a flow.
pub(crate) async fn cancel(store: &Store, id: &str, reason: &str) -> Result<Cancellation, OperateError> {
    match decide(store, id, reason).await {
        // The decision is saved, whatever fails now.
        Ok(()) => Ok(end_unserved(store, id).await.unwrap_or(Cancellation::Undoing)),
        // Its last worker may have gone since it was cancelled.
        Err(OperateError::IsUndone) => match end_unserved(store, id).await? {
            Cancellation::Ended => Ok(Cancellation::Ended),
            Cancellation::Undoing | Cancellation::WithoutWorker => Err(OperateError::IsUndone),
        },
        Err(error) => Err(error),
    }
}

/// Ends a cancelled flow that has nothing to undo, if no worker would do so. Its kind may be misspelt, or retired.
async fn end_unserved(store: &Store, id: &str) -> Result<Cancellation, OperateError> {
    // Read first. Each claim removes this key, so while it is unchanged, no step has been written.
    let Some(waiting) = store.item(&store.keys.waiting(id)).await?.0 else {
        return Ok(Cancellation::Undoing);
    };
    let kind = String::from_utf8_lossy(waiting.value.as_deref().unwrap_or_default());
    if store.is_served(&kind).await? {
        return Ok(Cancellation::Undoing);
    }
    let Some(Saved { flow, steps, .. }) = store.load(id).await? else { return Ok(Cancellation::Undoing) };
    let is_open = steps.iter().any(|(_, step)| step.is_open());
    let Some(reason) = flow.cancelled.as_ref().filter(|_| !is_open) else {
        return Ok(Cancellation::WithoutWorker);
    };
    let end = FlowEnd::Abandoned(Stuck::new(None, reason));
    let unclaimed = Condition::equal(waiting.key, Test::Modified(waiting.modified));
    match store.end([unclaimed], id, Active { returned: None, ..flow }, end).await {
        Ok(_) => Ok(Cancellation::Ended),
        Err(WriteError::NotCommitted(Reason::ConditionFailed { .. })) => Ok(Cancellation::Undoing),
        Err(error) => Err(error.into()),
    }
}

/// Decides that a flow is undone. Its next worker does that.
async fn decide(store: &Store, id: &str, reason: &str) -> Result<(), OperateError> {
    loop {
        let cancel = match outcome(store, id).await? {
            Some((item, EndedFlow { flow, end: FlowEnd::Stuck(_), .. })) => {
                // It may have got stuck while it was undone. Then it has a reason already.
                let is_undone = matches!(flow.returned, Some(Err(_)));
                let flow = if is_undone { flow } else { cancelled(store, flow, reason)? };
                resume(store, id, &item, flow)
            }
            Some(_) => return Err(OperateError::HasEnded),
            None => {
                let Some(item) = store.item(&store.keys.active(id)).await?.0 else { continue };
                let flow: Active = unpack(&item).map_err(|_| OperateError::NotFound)?;
                let flow = cancelled(store, flow, reason)?;
                Transaction::default()
                    .when(Condition::equal(item.key.clone(), Test::Modified(item.modified)))
                    .then(Operation::put(item.key, pack(&flow)))
                    // Its worker loses the flow.
                    .then(Operation::delete(store.keys.claim(id)))
                    .then(Operation::put(store.keys.waiting(id), flow.kind))
            }
        };
        match store.client.commit(cancel).await.committed() {
            // The flow has changed since it was read.
            Err(WriteError::NotCommitted(Reason::ConditionFailed { .. })) => {}
            cancelled => return Ok(cancelled.map(drop)?),
        }
    }
}

/// Returns the record of a flow that is undone for this reason.
fn cancelled(store: &Store, flow: Active, reason: &str) -> Result<Active, OperateError> {
    match flow.returned {
        Some(Ok(_)) => return Err(OperateError::HasReturned),
        Some(Err(_)) => return Err(OperateError::IsUndone),
        None => {}
    }
    let (reason, resumed_ms) = (shortened(reason), store.runtime().wall_ms());
    let returned = Some(Err(pack(&reason)));
    Ok(Active { returned, resumed_ms, cancelled: Some(reason), ..flow })
}
