//! State shared by all parts of a run: its clock, its keys, and whether it was stopped early.

use bytes::Bytes;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::SetOnce;

pub(super) struct Run {
    pub(super) runtime: Runtime,
    /// Number of different keys.
    pub(super) keys: u64,
    /// Common prefix of its keys.
    pub(super) prefix: String,
    stopped: SetOnce<()>,
}

impl Run {
    /// Kept keys have fixed names, which scripts rely on. Any other run removes its keys, so it draws a prefix
    /// that neither a user nor another run has.
    pub(super) fn new(runtime: Runtime, keys: u64, keeps_keys: bool) -> Self {
        let prefix = if keeps_keys {
            "bench/".to_owned()
        } else {
            format!("bench/{:08x}/", runtime.random_u64() as u32)
        };
        Self { runtime, keys, prefix, stopped: SetOnce::new() }
    }

    /// Returns the key with this index.
    pub(super) fn key(&self, index: u64) -> Bytes {
        format!("{}{index:08}", self.prefix).into()
    }

    /// Stops the run early.
    pub(super) fn stop(&self) {
        // This may be called twice.
        let _ = self.stopped.set(());
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.initialized()
    }

    /// Waits until `end`. Returns false if the run is stopped earlier.
    pub(super) async fn pause_until(&self, end: Instant) -> bool {
        self.runtime.timeout_at(end, self.stopped.wait()).await.is_err()
    }
}
