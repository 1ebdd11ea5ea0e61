//! Changes of flows by operators.

use crate::api::{Condition, Item, Operation, Test, Transaction};
use crate::flows::state::record::{Active, EndedFlow, FlowEnd, Stuck, pack, unpack};
use crate::flows::state::store::{Store, exists};
use crate::{Refusal, WriteError};

/// Reason why a flow was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OperateError {
    /// There is no flow with this id.
    #[error("there is no flow with this id")]
    NotFound,
    /// Only a flow that is stuck can be continued.
    #[error("the flow is not stuck")]
    NotStuck,
    /// The flow has ended.
    #[error("the flow has ended")]
    HasEnded,
    /// The flow has not begun a step with this name.
    #[error("the flow has not begun a step with this name")]
    NoStep,
    /// The outcome of the step is known.
    #[error("the outcome of the step is known")]
    NoDoubt,
    /// The function has returned its result, which is final.
    #[error("its function has returned a result, which is final")]
    HasReturned,
    /// The steps of the flow are being undone already.
    #[error("it is being undone already")]
    IsUndone,
    /// The flow could not be read.
    #[error("{0}")]
    Read(Refusal),
    /// The change is not known to be made.
    #[error("{0}")]
    Write(WriteError),
}

impl From<Refusal> for OperateError {
    fn from(refusal: Refusal) -> Self {
        Self::Read(refusal)
    }
}

impl From<WriteError> for OperateError {
    fn from(error: WriteError) -> Self {
        Self::Write(error)
    }
}

/// Continues a flow that is stuck, at the step where it stopped.
pub(crate) async fn retry(store: &Store, id: &str) -> Result<(), OperateError> {
    let Some((item, ended)) = outcome(store, id).await? else { return Err(OperateError::NotStuck) };
    if !matches!(ended.end, FlowEnd::Stuck(_)) {
        return Err(OperateError::HasEnded);
    }
    store.client.commit(resume(store, id, &item, ended.flow)).await.committed()?;
    Ok(())
}

/// Returns a transaction that continues a flow which is stuck, with this outcome.
pub(crate) fn resume(store: &Store, id: &str, ended: &Item, flow: Active) -> Transaction {
    let keys = &store.keys;
    let flow = Active { resumed_ms: store.runtime().wall_ms(), ..flow };
    Transaction::default()
        .when(Condition::equal(ended.key.clone(), Test::Modified(ended.modified)))
        .then(Operation::delete(keys.ended(id)))
        .then(Operation::delete(keys.stuck(id)))
        .then(Operation::put(keys.active(id), pack(&flow)))
        .then(Operation::put(keys.waiting(id), flow.kind))
}

/// Ends a flow as it is. No step runs any more, and none is undone.
pub(crate) async fn abandon(store: &Store, id: &str) -> Result<(), OperateError> {
    let (condition, flow, stuck) = match outcome(store, id).await? {
        Some((item, EndedFlow { flow, end: FlowEnd::Stuck(stuck), .. })) => {
            (Condition::equal(item.key, Test::Modified(item.modified)), flow, stuck)
        }
        Some(_) => return Err(OperateError::HasEnded),
        None => {
            let item = store.item(&store.keys.active(id)).await?.0.ok_or(OperateError::HasEnded)?;
            let flow = unpack::<Active>(&item).map_err(|_| OperateError::NotFound)?;
            (exists(item.key), flow, Stuck::new(None, "an operator ended the flow"))
        }
    };
    store.end([condition], id, Active { returned: None, ..flow }, FlowEnd::Abandoned(stuck)).await?;
    Ok(())
}

/// Returns the outcome of a flow with its key, or `None` if it has not ended.
pub(crate) async fn outcome(store: &Store, id: &str) -> Result<Option<(Item, EndedFlow)>, OperateError> {
    // In this order, a flow that ends meanwhile is found.
    if !store.has_ended(id).await? {
        return Ok(None);
    }
    let item = store.item(&store.keys.ended(id)).await?.0.ok_or(OperateError::NotFound)?;
    let ended = unpack(&item).map_err(|_| OperateError::NotFound)?;
    Ok(Some((item, ended)))
}
