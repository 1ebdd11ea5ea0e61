//! Notices that this process may have been restored from a snapshot: its wall clock has jumped against its monotonic
//! clock, or both show a pause of the whole process. A task that blocks the runtime is no sign of a restore.
//!
//! Other copies may have used its connections since. A request on one of those would have an unknown outcome, and any
//! packet would repeat a nonce of the encryption. So they end before anything is sent. Correct answers do not depend on
//! this, but on the tags of the calls.

use std::collections::BTreeSet;
use std::time::Duration;

use rpc_core_runtime::{Instant, Runtime};
use rpc_core_transport::endpoint::{ConnId, Endpoint};

/// Connections that must not outlive a restore. The other fields are up to date only while there are any.
#[derive(Debug, Default)]
pub(super) struct Restores {
    /// Includes those that have ended, because they may still repeat their CLOSE.
    conns: BTreeSet<ConnId>,
    /// Wall clock minus monotonic clock at the last look.
    offset_ms: i128,
    /// Time of the next regular look. Without these, a pause would resemble idle time.
    due: Instant,
    /// Without encryption, a pause does no harm.
    is_encrypted: bool,
    /// [`Runtime::pause_count`] at the last regular look.
    pause_count: Option<u64>,
}

impl Restores {
    pub(super) fn watch(&mut self, conn: ConnId, endpoint: &Endpoint, runtime: &Runtime, now: Instant) {
        self.is_encrypted |= endpoint.is_encrypted();
        if self.conns.is_empty() {
            self.offset_ms = offset_ms(runtime, now);
            self.due = now + LOOK_INTERVAL;
            self.pause_count = self.count_pauses(runtime);
        }
        self.conns.insert(conn);
    }

    pub(super) fn is_watching(&self) -> bool {
        !self.conns.is_empty()
    }

    /// Returns when [`Restores::take_outdated`] must be called again.
    pub(super) fn timeout(&self) -> Option<Instant> {
        (self.is_encrypted && self.is_watching()).then_some(self.due)
    }

    /// Returns the connections to abandon, if the process may have been restored since the last call.
    pub(super) fn take_outdated(
        &mut self,
        endpoint: &Endpoint,
        runtime: &Runtime,
        now: Instant,
    ) -> Option<BTreeSet<ConnId>> {
        let before_ms = std::mem::replace(&mut self.offset_ms, offset_ms(runtime, now));
        let has_jumped = self.offset_ms.abs_diff(before_ms) > JUMP_MS_MAX;

        let mut has_paused = false;
        if now >= self.due {
            let pause_count = self.count_pauses(runtime);
            let has_kept_running = pause_count.is_some() && pause_count == self.pause_count;
            has_paused = self.is_encrypted && now > self.due + DELAY_MAX && !has_kept_running;

            self.pause_count = pause_count;
            self.due = now + LOOK_INTERVAL;
            self.conns.retain(|conn| endpoint.knows(*conn));
        }
        (has_jumped || has_paused).then(|| std::mem::take(&mut self.conns))
    }

    fn count_pauses(&self, runtime: &Runtime) -> Option<u64> {
        if self.is_encrypted { runtime.pause_count() } else { None }
    }
}

fn offset_ms(runtime: &Runtime, now: Instant) -> i128 {
    i128::from(runtime.wall_ms()) - i128::from(now.as_nanos() / 1_000_000)
}

/// Largest jump of the wall clock that is taken for a correction. A mistake costs one handshake.
const JUMP_MS_MAX: u128 = 1_000;
/// Time between two regular looks at the clocks.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Largest delay of a regular look that is taken for a busy machine.
const DELAY_MAX: Duration = Duration::from_secs(1);
