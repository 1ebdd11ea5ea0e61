//! Tells the runs of a worker when their claims are deleted. Another worker may take such a flow at once, so its steps
//! must stop. One watch serves all flows of the worker.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use super::run::Recall;
use crate::Refusal;
use crate::api::Wanted;
use crate::flows::state::scan::Scan;
use crate::flows::state::store::{DENIED_PAUSE, RETRY_PAUSE, Store};

/// Flows that a worker runs.
pub(super) trait Runs: Sync {
    fn ids(&self) -> BTreeSet<String>;

    fn find(&self, id: &str) -> Option<Arc<Recall>>;
}

/// Watches the claims of the worker with this lease.
pub(super) async fn watch(store: &Store, lease: u64, runs: &dyn Runs) -> Infallible {
    loop {
        let Err(refusal) = follow(store, lease, runs).await;
        store.runtime().sleep(if refusal.is_denial() { DENIED_PAUSE } else { RETRY_PAUSE }).await;
    }
}

async fn follow(store: &Store, lease: u64, runs: &dyn Runs) -> Result<Infallible, Refusal> {
    let note_unclaimed = |id: &str, revision| {
        if let Some(run) = runs.find(id) {
            run.note_unclaimed(revision);
        }
    };

    // An earlier watch may have missed deletes.
    let mut claims = Scan::new(&store.client, store.keys.group("claims"), Wanted::Keys, None).await?;
    let mut unclaimed = runs.ids();
    while !unclaimed.is_empty()
        && let Some(claim) = claims.next().await?
    {
        if let Some((_, id)) = store.keys.split(&claim.key).filter(|_| claim.lease == Some(lease)) {
            unclaimed.remove(id);
        }
    }
    for id in unclaimed {
        note_unclaimed(&id, claims.at().revision);
    }

    let mut changes = store.follow(store.keys.group("claims"), claims.at(), false);
    loop {
        for change in changes.next().await? {
            if let (Some((_, id)), None) = (store.keys.split(&change.key), change.item) {
                note_unclaimed(id, change.revision);
            }
        }
        store.runtime().sleep(BATCH_PAUSE).await;
    }
}

/// Pause after each answer. Every flow of every worker changes its claim twice, and these changes then come together.
const BATCH_PAUSE: Duration = Duration::from_millis(20);
