//! Starts flows and reads their outcomes.

use bytes::Bytes;
use rpc_core::rpc::codec;
use serde::de::DeserializeOwned;

use super::outcome::{FlowError, FlowOutcome};
use super::state::fingerprint::fingerprint;
use super::state::record::{
    Active, DATA_SIZE_MAX, EndedFlow, FlowEnd, NAME_SIZE_MAX, check_name, pack, unpack,
};
use super::state::store::{DENIED_PAUSE, RETRY_PAUSE, Store};
use crate::api::{Attach, Condition, Item, KvError, Operation, OperationResult, Performed, Transaction};
use crate::{Reason, Refusal, WriteError};

/// Result of an attempt to start a flow.
pub(super) enum Started {
    /// The flow is new. If it was claimed with the given lease, this is the fencing token.
    New(Active, Option<u64>),
    /// The flow was started before.
    Exists {
        /// Its worker may have missed it: it may have been started by an earlier attempt of this call, or
        /// while this call kept its worker from taking it.
        is_unsure: bool,
        /// It was started with another input.
        has_other_input: bool,
    },
}

impl Started {
    pub(super) fn has_other_input(&self) -> bool {
        matches!(self, Self::Exists { has_other_input: true, .. })
    }
}

/// Saves a new flow, unless there is one with this id. Continues while no node answers.
pub(super) async fn start(
    store: &Store,
    kind: &str,
    id: &str,
    input: &Bytes,
    mut lease: Option<u64>,
) -> Result<Started, FlowError> {
    check_name(id).map_err(FlowError::Id)?;
    let (runtime, keys) = (store.runtime(), &store.keys);
    let flow = new(store, kind, input);
    let mut is_unsure = false;
    loop {
        let begin = begin(store, id, &flow, input, lease)
            .or_else(Operation::get(keys.active(id)))
            .or_else(Operation::get(keys.ended(id)));
        match store.client.commit(begin).await.committed() {
            Ok(Performed { revision, branch, .. }) if branch.held => {
                return Ok(Started::New(flow, lease.map(|_| revision)));
            }
            Ok(performed) => {
                let found = performed.branch.results.into_iter().find_map(|result| match result {
                    OperationResult::Got { items, .. } => items.into_iter().next(),
                    _ => None,
                });
                // An answer that is repeated late has no values.
                if let Some(item) = found {
                    let found = existing(&item, kind, id)?;
                    let has_other_input = found.input.is_some() && found.input != flow.input;
                    let is_open = lease.is_some() && item.key == keys.active(id);
                    return Ok(Started::Exists { is_unsure: is_unsure || is_open, has_other_input });
                }
            }
            Err(WriteError::NotCommitted(Reason::Refused(refusal))) if refusal.is_final() => {
                match lease.take() {
                    // The lease has ended, or has no room for another key. Any worker may take the flow.
                    Some(_) => continue,
                    // An earlier attempt may have started it.
                    None if is_unsure && refusal.is_denial() => runtime.sleep(DENIED_PAUSE).await,
                    None if is_unsure => {}
                    None => return Err(FlowError::Store(refusal)),
                }
            }
            Err(WriteError::NotCommitted(_)) => {}
            Err(WriteError::Unknown(_)) => is_unsure = true,
        }
        runtime.sleep(RETRY_PAUSE).await;
    }
}

/// Returns the record of a flow that starts now.
pub(super) fn new(store: &Store, kind: &str, input: &[u8]) -> Active {
    let (once, started_ms) = (store.runtime().random_u128(), store.runtime().wall_ms());
    Active { kind: kind.to_owned(), once, started_ms, input: fingerprint(input), ..Active::default() }
}

/// Returns the transaction that saves a new flow, unless there is one with this id. With a lease, the flow is
/// claimed for its worker.
pub(super) fn begin(
    store: &Store,
    id: &str,
    flow: &Active,
    input: &Bytes,
    lease: Option<u64>,
) -> Transaction {
    let keys = &store.keys;
    Transaction::default()
        .when(Condition::absent(keys.active(id)))
        .when(Condition::absent(keys.ended(id)))
        .then(Operation::put(keys.active(id), pack(flow)))
        .then(Operation::put(keys.input(id), input.clone()))
        .then(match lease {
            Some(lease) => Operation::put_with(keys.claim(id), Bytes::new(), Attach::To(lease)),
            None => Operation::put(keys.waiting(id), flow.kind.clone()),
        })
}

/// Starts a flow of a kind that this program does not know. Returns whether it is new.
pub(super) async fn submit(store: &Store, kind: &str, id: &str, input: &Bytes) -> Result<bool, FlowError> {
    if kind.is_empty() || kind.len() > NAME_SIZE_MAX {
        let reason = format!("it has 1 to {NAME_SIZE_MAX} bytes, not {}", kind.len());
        return Err(FlowError::Kind(reason));
    }
    if input.len() > DATA_SIZE_MAX {
        let reason = format!("{} bytes are more than the limit of {DATA_SIZE_MAX}", input.len());
        return Err(FlowError::Input(reason));
    }
    match start(store, kind, id, input, None).await? {
        Started::New(..) => Ok(true),
        // An earlier attempt of this call may have started it.
        Started::Exists { has_other_input: true, .. } => Err(FlowError::OtherInput { id: id.to_owned() }),
        Started::Exists { is_unsure, .. } => Ok(is_unsure),
    }
}

/// Waits until a flow has ended or is stuck.
pub(super) async fn ended(store: &Store, id: &str) -> Result<EndedFlow, FlowError> {
    outcome(id, &store.until(&store.keys.ended(id), |item| item).await.map_err(FlowError::Store)?)
}

/// Returns the record in the key `ended` of a flow.
pub(super) fn outcome(id: &str, ended: &Item) -> Result<EndedFlow, FlowError> {
    unpack(ended).map_err(|error| FlowError::Outcome { id: id.to_owned(), reason: error.to_string() })
}

/// Decodes an outcome.
pub(super) fn decode<T: DeserializeOwned, E: DeserializeOwned>(
    id: &str,
    ended: EndedFlow,
) -> Result<FlowOutcome<T, E>, FlowError> {
    let decoded = match ended.end {
        FlowEnd::Done(value) => codec::decode(&value).map(FlowOutcome::Done),
        FlowEnd::Undone(error) => codec::decode(&error).map(FlowOutcome::Undone),
        FlowEnd::Stuck(stuck) | FlowEnd::Abandoned(stuck) => Ok(FlowOutcome::Stuck(stuck)),
    };
    decoded.map_err(|error| FlowError::Outcome { id: id.to_owned(), reason: error.to_string() })
}

/// Returns the flow that has the id already.
fn existing(item: &Item, kind: &str, id: &str) -> Result<Active, FlowError> {
    let found = unpack::<Active>(item).or_else(|_| unpack::<EndedFlow>(item).map(|ended| ended.flow));
    match found {
        Ok(flow) if flow.kind != kind => Err(FlowError::OtherKind { id: id.to_owned(), kind: flow.kind }),
        Ok(flow) => Ok(flow),
        Err(error) => Err(FlowError::Outcome { id: id.to_owned(), reason: error.to_string() }),
    }
}

/// Returns whether the store refused a write for its content.
pub(super) fn is_beyond_limits(refusal: &Refusal) -> bool {
    use KvError::{EmptyKey, TooLarge, TooManyKeys};
    matches!(refusal, Refusal::Node(EmptyKey | TooLarge { .. } | TooManyKeys { .. }))
}
