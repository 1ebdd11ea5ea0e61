//! Host name behind a remote, which is looked up again when its address goes silent.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rpc_core_runtime::driver::canonical;
use rpc_core_runtime::driver::names::Resolver;
use rpc_core_runtime::{Instant, Runtime};

/// `host:port`, and the one of its addresses that calls use.
pub(super) struct Name {
    text: String,
    resolver: Arc<dyn Resolver>,
    address: Mutex<SocketAddr>,
    /// Earliest time of the next lookup; `None` during one.
    lookup_at: Mutex<Option<Instant>>,
}

impl Name {
    pub(super) fn new(text: String, resolver: Arc<dyn Resolver>, address: SocketAddr) -> Self {
        Self { text, resolver, address: Mutex::new(address), lookup_at: Mutex::new(Some(Instant::default())) }
    }

    pub(super) fn address(&self) -> SocketAddr {
        *self.address.lock()
    }

    /// Looks the name up in the background, and moves on to its next address. If the lookup fails, the address stays.
    pub(super) fn on_silence(self: &Arc<Self>, runtime: &Runtime) {
        if self.lookup_at.lock().take_if(|at| *at <= runtime.now()).is_none() {
            return;
        }
        let (name, clock) = (Arc::clone(self), runtime.clone());
        runtime.spawn("look up a name", async move {
            let found = name.resolver.resolve(name.text.clone()).await.unwrap_or_default();
            let mut found: Vec<_> = found.into_iter().map(canonical).collect();
            found.sort_unstable();
            let silent = name.address();
            if let Some(next) = found.iter().find(|address| **address > silent).or_else(|| found.first()) {
                *name.address.lock() = *next;
            }
            *name.lookup_at.lock() = Some(clock.now() + LOOKUP_PAUSE);
        });
    }
}

/// Minimum time between two lookups.
const LOOKUP_PAUSE: Duration = Duration::from_secs(1);
