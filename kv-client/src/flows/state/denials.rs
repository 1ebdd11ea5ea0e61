//! Keys that the user of a worker may not read. The worker goes on with the other keys, and asks for these only after a
//! long pause.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};

use crate::Refusal;
use crate::api::KeyRange;

/// Recent denials, by the bounds of their ranges.
#[derive(Debug)]
pub(crate) struct Denials {
    runtime: Runtime,
    pause: Duration,
    recent: Mutex<BTreeMap<Bounds, (Instant, Refusal)>>,
}

type Bounds = (Bytes, Option<Bytes>);

impl Denials {
    /// Creates a list that keeps each denial for the time `pause`.
    pub(crate) fn new(runtime: Runtime, pause: Duration) -> Self {
        Self { runtime, pause, recent: Mutex::default() }
    }

    /// Performs a request that reads `keys`, unless one was denied recently. Then it fails as that one did.
    pub(crate) async fn unless_denied<T>(
        &self,
        keys: &KeyRange,
        request: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let bounds = (keys.from.clone(), keys.to.clone());
        let recent = self.recent().get(&bounds).cloned();
        if let Some((end, denial)) = recent
            && self.runtime.now() < end
        {
            return Err(denial);
        }
        let answer = request.await;
        if let Err(refusal) = &answer
            && refusal.is_denial()
        {
            self.recent().insert(bounds, (self.runtime.now() + self.pause, refusal.clone()));
        }
        answer
    }

    /// Forgets the denials whose pause is over.
    pub(crate) fn forget_old(&self) {
        let now = self.runtime.now();
        self.recent().retain(|_, (end, _)| now < *end);
    }

    fn recent(&self) -> MutexGuard<'_, BTreeMap<Bounds, (Instant, Refusal)>> {
        self.recent.lock()
    }
}
