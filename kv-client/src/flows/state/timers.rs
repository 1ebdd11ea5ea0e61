//! Leases of timers. Flows that sleep until the same second share one, so that many sleeping flows cost the store
//! few leases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rpc_core::runtime::{BootTime, Runtime};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use crate::api::{Attach, CHANGED_KEYS_MAX, Performed, TTL_MS_MAX, TTL_MS_MIN};
use crate::{Reason, WriteError};

/// Leases that further timers may join.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// Leases by the second in which they end, counted by the boot clock.
    seconds: Mutex<BTreeMap<u64, Second>>,
}

/// Lease that ends in a certain second. It is locked while it is being granted.
type Second = Arc<AsyncMutex<Option<Shared>>>;

#[derive(Debug)]
struct Shared {
    lease: u64,
    granted_ms: u64,
    /// Number of timers that have joined.
    timers: usize,
}

/// Way in which a new timer gets its lease.
#[derive(Debug)]
pub(super) struct TimerLease {
    pub(super) attach: Attach,
    /// Time to live of the lease, if the transaction of the timer must grant it.
    pub(super) grant_ms: Option<u64>,
    second: Option<Second>,
    granting: Option<OwnedMutexGuard<Option<Shared>>>,
    now_ms: u64,
}

impl Timers {
    /// Returns the lease for a timer that begins now.
    pub(super) async fn lease(&self, runtime: &Runtime, time: Duration) -> TimerLease {
        let time_ms = time.as_millis() as u64;
        let (attach, now_ms) = (Attach::New, boot_ms(runtime));
        if time_ms < SHARED_MS_MIN || time_ms + SECOND_MS > TTL_MS_MAX {
            let grant_ms = Some(time_ms);
            return TimerLease { attach, grant_ms, second: None, granting: None, now_ms };
        }
        let end = (now_ms + time_ms) / SECOND_MS + 1;
        let second = {
            let mut seconds = self.seconds.lock();
            seconds.retain(|end, _| *end > now_ms / SECOND_MS);
            Arc::clone(seconds.entry(end).or_default())
        };
        let mut lease = Arc::clone(&second).lock_owned().await;
        let now_ms = boot_ms(runtime);
        match &mut *lease {
            Some(shared) if shared.timers < TIMERS_MAX && now_ms < shared.granted_ms + JOINED_MS_MAX => {
                shared.timers += 1;
                let attach = Attach::To(shared.lease);
                TimerLease { attach, grant_ms: None, second: Some(second), granting: None, now_ms }
            }
            _ => {
                let grant_ms = Some((end * SECOND_MS).saturating_sub(now_ms).max(TTL_MS_MIN));
                TimerLease { attach, grant_ms, second: Some(second), granting: Some(lease), now_ms }
            }
        }
    }
}

impl TimerLease {
    /// Records the answer to the transaction: the lease that it granted, or that the lease may have ended.
    /// Returns the lease of the timer.
    pub(super) fn answered(self, answer: &Result<Performed, WriteError>) -> Option<u64> {
        match (answer, self.attach) {
            (Ok(Performed { lease: Some(lease), .. }), _) => {
                if let Some(mut granting) = self.granting {
                    *granting = Some(Shared { lease: *lease, granted_ms: self.now_ms, timers: 1 });
                }
                Some(*lease)
            }
            (Ok(_), Attach::To(lease)) => Some(lease),
            (Err(WriteError::NotCommitted(Reason::Refused(_))), Attach::To(_)) => {
                // While it is locked, another one is being granted.
                if let Some(mut shared) = self.second.as_ref().and_then(|second| second.try_lock().ok()) {
                    *shared = None;
                }
                None
            }
            _ => None,
        }
    }
}

fn boot_ms(runtime: &Runtime) -> u64 {
    runtime.boot_time().since(BootTime::new(Duration::ZERO)).as_millis() as u64
}

const SECOND_MS: u64 = 1_000;
/// Minimum time of a timer that shares its lease, and then may end up to a second later.
const SHARED_MS_MIN: u64 = 10 * SECOND_MS;
/// Time after which no further timer joins a lease. The clock of the cluster may have stood still since it was
/// granted, by which the timer would be late.
const JOINED_MS_MAX: u64 = 5 * SECOND_MS;
/// Maximum number of timers of one lease, which also has the claims of their flows.
const TIMERS_MAX: usize = CHANGED_KEYS_MAX / 2;
