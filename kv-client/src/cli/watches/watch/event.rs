//! Changes together with their cause: `watch` tells an expiry from a delete.

use std::collections::BTreeMap;

use kv_client::api::{Change, ChangeId};
use kv_client::{Client, Refusal};

/// Change that `watch` reports.
#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) change: Change,
    /// For a removal: true if the lease of the key has expired. `None` for a put, or if the cause is not known.
    pub(super) expired: Option<bool>,
}

impl From<Change> for Event {
    fn from(change: Change) -> Self {
        Self { change, expired: None }
    }
}

/// Asks the cluster which of the removals are expiries. Sends nothing if there is no removal.
pub(super) async fn find_expiries(
    events: &mut [Event],
    cluster: Option<u128>,
    client: &Client,
) -> Result<(), Refusal> {
    // Each expiry has a revision to itself, so one key stands for all that a revision has removed.
    let mut removals: Vec<ChangeId> = events
        .iter()
        .filter(|event| event.change.item.is_none())
        .map(|event| ChangeId { key: event.change.key.clone(), revision: event.change.revision })
        .collect();
    removals.dedup_by_key(|removal| removal.revision);

    let causes = client.ttl_events(cluster, &removals).await?;
    let causes: BTreeMap<_, _> = removals.iter().map(|removal| removal.revision).zip(causes).collect();
    for event in events.iter_mut().filter(|event| event.change.item.is_none()) {
        event.expired = causes.get(&event.change.revision).and_then(|cause| cause.is_expiry());
    }
    Ok(())
}
