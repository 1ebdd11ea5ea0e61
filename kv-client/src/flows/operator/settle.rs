//! Settles by hand the outcome of a step that its service does not tell.

use bytes::Bytes;

use super::operate::{OperateError, outcome, resume};
use crate::api::{Condition, Operation, Test, Transaction};
use crate::flows::state::record::{
    Active, EndedFlow, FlowEnd, StepEnd, StepRecord, check_name, pack, unpack,
};
use crate::flows::state::store::{Store, exists};

/// Outcome of a step, as an operator has found it out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The step took effect. Contains its result, encoded by [`rpc_core::rpc::codec`]. If the flow is undone,
    /// so is the step.
    TookEffect(Bytes),
    /// The step has no effect, and no call that is still on its way will have one. Contains its encoded error.
    NoEffect(Bytes),
}

/// Saves the outcome of a step, and lets a worker read the flow again.
pub(crate) async fn settle(
    store: &Store,
    id: &str,
    step: &str,
    settlement: Settlement,
) -> Result<(), OperateError> {
    check_name(step).map_err(|_| OperateError::NoStep)?;
    let ended = outcome(store, id).await?;
    if ended.as_ref().is_some_and(|(_, ended)| !matches!(ended.end, FlowEnd::Stuck(_))) {
        return Err(OperateError::HasEnded);
    }
    let key = store.keys.step(id, step);
    let item = store.item(&key).await?.0.ok_or(OperateError::NoStep)?;
    let record: StepRecord = unpack(&item).map_err(|_| OperateError::NoStep)?;
    let (is_correction, settle) = match ended {
        // A result that does not fit its type can be corrected.
        Some((item, EndedFlow { flow, end: FlowEnd::Stuck(stuck), .. })) => {
            (record.is_settled && stuck.step.as_deref() == Some(step), resume(store, id, &item, flow))
        }
        Some(_) => return Err(OperateError::HasEnded),
        None => {
            let active = store.item(&store.keys.active(id)).await?.0.ok_or(OperateError::HasEnded)?;
            let Active { kind, .. } = unpack(&active).map_err(|_| OperateError::NotFound)?;
            let keys = &store.keys;
            let settle = Transaction::default()
                .when(exists(active.key))
                // Its worker, which may attempt the step at present, loses the flow.
                .then(Operation::delete(keys.claim(id)))
                .then(Operation::put(keys.waiting(id), kind));
            (false, settle)
        }
    };
    if !record.is_in_doubt() && !is_correction {
        return Err(OperateError::NoDoubt);
    }
    let result = match settlement {
        Settlement::TookEffect(result) => Ok(result),
        Settlement::NoEffect(error) => Err(error),
    };
    let end = Some(StepEnd { ended_ms: store.runtime().wall_ms(), result });
    let record = StepRecord { end, is_settled: true, ..record };
    let settle = settle
        .when(Condition::equal(key.clone(), Test::Modified(item.modified)))
        .then(Operation::put(key, pack(&record)));
    store.client.commit(settle).await.committed()?;
    Ok(())
}
