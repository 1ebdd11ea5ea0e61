//! Leases of flows that wait for keys without a worker. Many flows share one, and nothing renews it. Its end
//! removes the records of waits that are over, and lets a worker look at each flow that still waits.

use std::time::Duration;

use tokio::sync::Mutex;

use super::retention::Retention;
use crate::Client;
use crate::WriteError;
use crate::api::{Attach, Transaction};

/// Leases that further waits may join.
#[derive(Debug)]
pub(crate) struct WaitLeases {
    /// Leases that end before [`PARKED_MAX`], for the waits and the claim of a flow.
    pub(crate) short: WaitLease,
    /// Leases that end after it, for the waits of a flow whose claim belongs to a timer.
    pub(crate) long: WaitLease,
}

/// Shared lease that lives for at least a stated time after a flow has joined it.
#[derive(Debug)]
pub(crate) struct WaitLease {
    retention: Retention,
    /// Locked while a lease is being granted, so that flows which wait at once do not get one each.
    granting: Mutex<()>,
}

impl Default for WaitLeases {
    fn default() -> Self {
        let lease = |time| WaitLease { retention: Retention::new(time), granting: Mutex::new(()) };
        Self { short: lease(PARKED_MAX / 2), long: lease(PARKED_MAX * 3 / 2) }
    }
}

impl WaitLease {
    /// Commits the transaction that `build` returns for this lease.
    pub(crate) async fn commit(
        &self,
        client: &Client,
        build: impl FnOnce(Attach) -> Transaction,
    ) -> Result<(), WriteError> {
        let granting = self.granting.lock().await;
        let (attach, grant_ms) = self.retention.next(client.runtime());
        let _granting = grant_ms.is_some().then_some(granting);
        let committed = client.commit(Transaction { grant_ms, ..build(attach) }).await.committed();
        self.retention.answered(client.runtime(), &committed);
        committed.map(drop)
    }
}

/// Maximum time for which a flow that waits for a key has no worker.
pub(crate) const PARKED_MAX: Duration = Duration::from_secs(2 * 3_600);
