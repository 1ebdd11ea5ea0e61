//! The right to raise the fence. An order gives it once, and only for a short time.
//!
//! An operator lifts the fence when the standby is lost. If that one returns, its state still says that a switch is
//! under way. So the right is not a part of that state: only a process that was there at the order has it. The
//! state only records that it was used, so that the next leader does not use it again.

use std::time::Duration;

use kv_client_protocol::api::FollowPhase;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::Instant;

/// Last time at which the node was current, and no switch had begun.
#[derive(Default)]
pub(super) struct FencePermit(Mutex<Option<Instant>>);

impl FencePermit {
    /// Notes the phase that the cluster has at `now`.
    pub(super) fn observe(&self, phase: &FollowPhase, now: Instant) {
        match phase {
            FollowPhase::Following => *self.lock() = Some(now),
            FollowPhase::Switching => {}
            FollowPhase::Ready | FollowPhase::Halted(_) => self.use_up(),
        }
    }

    pub(super) fn is_valid(&self, now: Instant) -> bool {
        self.lock().is_some_and(|since| now - since <= LIFETIME)
    }

    pub(super) fn use_up(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock()
    }
}

/// Time for elections on both sides between the order and the fence.
const LIFETIME: Duration = Duration::from_secs(30);
