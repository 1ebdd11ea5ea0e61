//! Requests to compact the history.

use std::time::Duration;

use kv_client::api::KvError;
use kv_port::Error;

use super::call::{identity, present_after};
use super::convert::or_zero;
use super::fault::Fault;
use super::message::{CompactionRequest, Done};
use crate::gateway::Gateway;

/// Pause before a compaction of unknown outcome is repeated.
const COMPACTION_PAUSE: Duration = Duration::from_millis(100);

/// Compacts the revisions before the given one. It removes nothing: the store decides itself how much history
/// it keeps.
pub(crate) async fn compaction(gateway: &Gateway, request: CompactionRequest) -> Result<Done, Fault> {
    gateway.check_operator().await?;
    let identity = identity(gateway).await?;
    let revision = or_zero(request.revision);
    let present = present_after(gateway, revision).await?;
    if (1..=gateway.compacted()).contains(&revision) {
        return Err(Fault::compacted());
    }
    let compacted = match gateway.write_time() {
        Some(time) => {
            let settled = gateway.runtime.timeout(time, settle_compaction(gateway, revision)).await;
            settled.unwrap_or(Err(Error::Store(KvError::Unknown)))
        }
        None => gateway.compact(revision).await,
    };
    match compacted {
        Ok(()) => Ok(Done { header: identity.header(present) }),
        Err(error) if error.is_definite() => Err(error.into()),
        Err(error) => Err(Fault::from(error).of_unknown_outcome()),
    }
}

/// Compacts until the outcome is known. A compaction has no session, and repeating it does no harm.
async fn settle_compaction(gateway: &Gateway, revision: u64) -> Result<(), Error> {
    match gateway.compact(revision).await {
        Err(error) if !error.is_definite() => {}
        settled => return settled,
    }
    // The first attempt may still be applied, so no refusal of a later one is an answer.
    while gateway.compact(revision).await.is_err() {
        gateway.runtime.sleep(COMPACTION_PAUSE).await;
    }
    Ok(())
}
