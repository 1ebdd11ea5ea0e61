//! Peer URLs of the members, and the host names that lead to each address.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::driver::canonical;
use rpc_core::driver::names::Resolver;
use rpc_core::runtime::BoxFuture;

pub(super) struct Known {
    resolver: Arc<dyn Resolver>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    urls: BTreeSet<String>,
    /// Result of the last lookup of each `host:port`.
    lookups: BTreeMap<String, Vec<SocketAddr>>,
}

impl Known {
    pub(super) fn new(resolver: Arc<dyn Resolver>) -> Self {
        Self { resolver, state: Mutex::default() }
    }

    /// Sets the peer URLs, and returns whether they have changed.
    pub(super) fn set_members(&self, urls: Vec<String>) -> bool {
        let urls: BTreeSet<String> = urls.iter().map(|url| url.trim_end_matches('/').to_owned()).collect();
        let mut state = self.lock();
        let has_changed = state.urls != urls;
        state.urls = urls;
        has_changed
    }

    /// Returns each `host:port` under which this node may be calling `address`.
    fn spellings_of(&self, address: SocketAddr) -> Vec<String> {
        let state = self.lock();
        let names = state.lookups.iter().filter(|(_, found)| found.contains(&address));
        names.map(|(name, _)| name.clone()).chain([address.to_string()]).collect()
    }

    /// Returns the hosts of those spellings.
    pub(super) fn hosts_of(&self, address: SocketAddr) -> Vec<String> {
        self.spellings_of(address).iter().map(|spelling| host_in(spelling).to_owned()).collect()
    }

    /// Returns whether the member at `address` has an `http://` URL, and no `https://` one.
    pub(super) fn is_plain(&self, address: SocketAddr) -> bool {
        let spellings = self.spellings_of(address);
        let state = self.lock();
        let has = |scheme: &str| spellings.iter().any(|it| state.urls.contains(&format!("{scheme}://{it}")));
        has("http") && !has("https")
    }

    /// Returns the hosts in the peer URLs of all members.
    pub(super) fn member_hosts(&self) -> Vec<String> {
        let state = self.lock();
        let addresses = state.urls.iter().filter_map(|url| Some(url.split_once("://")?.1));
        addresses.map(|address| host_in(address).to_owned()).collect()
    }

    /// Returns whether a host name resolves to `ip`.
    pub(super) async fn resolves_to(&self, host: &str, ip: IpAddr) -> bool {
        let found = self.resolver.resolve(format!("{host}:1")).await.unwrap_or_default();
        found.iter().any(|address| address.ip().to_canonical() == ip)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn host_in(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Resolver that remembers its results.
pub(super) struct RecordingNames(pub(super) Arc<Known>);

impl Resolver for RecordingNames {
    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        let known = Arc::clone(&self.0);
        Box::pin(async move {
            let found = known.resolver.resolve(name.clone()).await?;
            let lookups = &mut known.lock().lookups;
            // Names that are in use are looked up again every few seconds.
            if lookups.len() >= LOOKUPS_MAX {
                lookups.clear();
            }
            lookups.insert(name, found.iter().copied().map(canonical).collect());
            Ok(found)
        })
    }
}

const LOOKUPS_MAX: usize = 1_024;
