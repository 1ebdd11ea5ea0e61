//! Keys that the store removes after a stated time.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{BootTime, Runtime};

use crate::api::{Attach, Performed};
use crate::{Reason, WriteError};

/// Keeps keys for a time with leases that are never renewed. One lease serves many keys, so that the store
/// has few of them.
#[derive(Debug)]
pub(crate) struct Retention {
    keep: Duration,
    lease: Mutex<Option<Shared>>,
}

/// Lease that further keys may join.
#[derive(Debug)]
struct Shared {
    lease: u64,
    granted: BootTime,
    keys: usize,
}

impl Retention {
    /// Keeps keys for at least `keep`, which is limited to a minute and a year.
    pub(crate) fn new(keep: Duration) -> Self {
        Self { keep: keep.clamp(KEEP_MIN, KEEP_MAX), lease: Mutex::new(None) }
    }

    /// Returns the time for which keys are kept.
    pub(crate) fn keep(&self) -> Duration {
        self.keep
    }

    /// Returns the lease for the next key, and its time to live in milliseconds if the transaction must grant
    /// it.
    pub(crate) fn next(&self, runtime: &Runtime) -> (Attach, Option<u64>) {
        let now = runtime.boot_time();
        match &mut *self.lease() {
            Some(shared) if shared.keys < KEYS_MAX && now.since(shared.granted) < self.keep / PART => {
                shared.keys += 1;
                (Attach::To(shared.lease), None)
            }
            _ => (Attach::New, Some((self.keep + self.keep / PART).as_millis() as u64)),
        }
    }

    /// Records the answer to the transaction: the lease that it granted, or that the lease may have ended.
    pub(crate) fn answered(&self, runtime: &Runtime, answer: &Result<Performed, WriteError>) {
        match answer {
            // The cluster counts from an earlier moment, which shortens the time by the length of a request.
            Ok(Performed { lease: Some(lease), .. }) => {
                *self.lease() = Some(Shared { lease: *lease, granted: runtime.boot_time(), keys: 1 });
            }
            Err(WriteError::NotCommitted(Reason::Refused(_))) => *self.lease() = None,
            _ => {}
        }
    }

    fn lease(&self) -> MutexGuard<'_, Option<Shared>> {
        self.lease.lock()
    }
}

/// Default time for which outcomes are kept.
pub const KEEP_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Minimum time for which outcomes are kept.
const KEEP_MIN: Duration = Duration::from_secs(60);
/// Maximum time for which outcomes are kept.
const KEEP_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);
/// Keys join a lease during this part of the time, by which the lease lives longer.
const PART: u32 = 30;
/// Maximum number of keys of one lease.
const KEYS_MAX: usize = 1_000;
