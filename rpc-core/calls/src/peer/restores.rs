//! Notices that this process was restored from a snapshot: its wall clock has moved, and its monotonic clock has not.
//!
//! Other copies may have used its connections since. A request on one of those would have an unknown outcome, and its
//! packet would repeat a nonce of the encryption. So they end before anything is sent. Correct answers do not depend on
//! this, but on the tags of the calls.

use std::collections::BTreeSet;

use rpc_core_runtime::{Instant, Runtime};
use rpc_core_transport::endpoint::ConnId;

/// Connections that must not outlive a restore.
#[derive(Debug, Default)]
pub(super) struct Restores {
    conns: BTreeSet<ConnId>,
    /// Wall clock minus monotonic clock at the last look. It is kept only while there are connections.
    offset_ms: i128,
}

impl Restores {
    pub(super) fn watch(&mut self, conn: ConnId, runtime: &Runtime, now: Instant) {
        if self.conns.is_empty() {
            self.offset_ms = offset_ms(runtime, now);
        }
        self.conns.insert(conn);
    }

    pub(super) fn on_lost(&mut self, conn: ConnId) {
        self.conns.remove(&conn);
    }

    /// Returns the connections to abandon, if the process was restored since the last call.
    pub(super) fn take_outdated(&mut self, runtime: &Runtime, now: Instant) -> Option<BTreeSet<ConnId>> {
        if self.conns.is_empty() {
            return None;
        }
        let before_ms = std::mem::replace(&mut self.offset_ms, offset_ms(runtime, now));
        (self.offset_ms.abs_diff(before_ms) > JUMP_MS_MAX).then(|| std::mem::take(&mut self.conns))
    }
}

fn offset_ms(runtime: &Runtime, now: Instant) -> i128 {
    i128::from(runtime.wall_ms()) - i128::from(now.as_nanos() / 1_000_000)
}

/// Largest jump of the wall clock that is taken for a correction. A mistake costs one handshake.
const JUMP_MS_MAX: u128 = 1_000;
