//! Addresses of other nodes. Names are resolved in the background, since the lookup of an unreachable name
//! may take ten seconds.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::driver::{can_reach, canonical, names};
use rpc_core::runtime::{BoxFuture, Instant, Runtime};
use tokio::sync::Notify;

/// Known addresses. They are requested on the send path, so unlike a [`names::Resolver`], this never waits.
pub trait KnownAddresses: Send + Sync + 'static {
    /// Returns the socket address of `host:port` if it is known. Otherwise starts a lookup.
    fn resolve(&self, address: &str) -> Option<SocketAddr>;

    /// Reports that `socket`, which [`KnownAddresses::resolve`] returned for `address`, gave no answer, or that
    /// of another node. If a name has several addresses, the next one is tried. Does nothing by default.
    fn unanswered(&self, _address: &str, _socket: SocketAddr) {}

    /// Looks `address` up again. Afterwards, [`KnownAddresses::resolve`] returns the result. Does nothing by
    /// default.
    fn renew(&self, _address: &str) -> BoxFuture<()> {
        Box::pin(ready(()))
    }

    /// Looks `address` up without keeping it up to date, and without logging a failure.
    fn look_up_once(&self, address: &str) -> BoxFuture<Option<SocketAddr>> {
        Box::pin(ready(self.resolve(address)))
    }
}

/// Waits until `address` is known, until `deadline` at most.
pub(crate) async fn known(
    addresses: &dyn KnownAddresses,
    runtime: &Runtime,
    address: &str,
    deadline: Instant,
) -> Option<SocketAddr> {
    loop {
        let socket = addresses.resolve(address);
        if socket.is_some() || runtime.now() >= deadline {
            return socket;
        }
        runtime.sleep_until(deadline.min(runtime.now() + KNOWN_PAUSE)).await;
    }
}

/// Interval at which a pending lookup is checked.
const KNOWN_PAUSE: Duration = Duration::from_millis(10);

/// Addresses for literal `ip:port` only.
#[derive(Clone, Copy, Debug, Default)]
pub struct Literal;

impl KnownAddresses for Literal {
    fn resolve(&self, address: &str) -> Option<SocketAddr> {
        address.parse().ok()
    }
}

/// Cache of resolved names, with one task per name. It repeats the lookup every [`RETRY_INTERVAL`] until the
/// name has an address, then every [`REFRESH_INTERVAL`], and earlier if the address does not answer. A
/// container that restarts with another address is thus found. If a lookup fails, the name keeps its previous
/// addresses.
#[derive(Clone)]
pub struct NameCache {
    runtime: Runtime,
    table: Arc<Table>,
}

struct Table {
    /// Address of the socket that sends to the resolved addresses.
    local: SocketAddr,
    resolver: Arc<dyn names::Resolver>,
    names: Mutex<BTreeMap<String, Name>>,
}

/// State of one name.
#[derive(Debug, Default)]
struct Name {
    /// Addresses that the socket can reach. The first one is in use.
    addresses: Vec<SocketAddr>,
    /// Notified when the address in use does not answer.
    doubted: Arc<Notify>,
    /// Time of the last request for the name.
    asked: Instant,
}

/// Interval between lookups of a name without an address.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between lookups of a name with an address.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum interval between lookups of a name whose address does not answer.
const DOUBT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of names. Above it, the name with the oldest request is replaced.
pub const NAMES_MAX: usize = 256;

impl NameCache {
    /// Creates an empty cache for the resolver of the system. `local` is the address of the socket that sends
    /// to the resolved addresses.
    pub fn new(runtime: Runtime, local: SocketAddr) -> Self {
        Self::with_resolver(runtime, local, Arc::new(names::SystemNames))
    }

    /// As [`NameCache::new`], for another resolver.
    pub fn with_resolver(runtime: Runtime, local: SocketAddr, resolver: Arc<dyn names::Resolver>) -> Self {
        Self { runtime, table: Arc::new(Table { local, resolver, names: Mutex::default() }) }
    }
}

impl KnownAddresses for NameCache {
    fn resolve(&self, address: &str) -> Option<SocketAddr> {
        // An unreachable literal address is treated as a name, so that the problem is logged.
        if let Ok(literal) = address.parse()
            && can_reach(self.table.local, literal)
        {
            return Some(literal);
        }
        let now = self.runtime.now();
        let mut names = self.table.lock();
        if let Some(known) = names.get_mut(address) {
            known.asked = now;
            return known.addresses.first().copied();
        }
        if names.len() >= NAMES_MAX
            && let Some((oldest, _)) = names.iter().min_by_key(|(_, known)| known.asked)
        {
            let oldest = oldest.clone();
            names.remove(&oldest);
        }
        let name = Name { asked: now, ..Name::default() };
        let lookup = LookupTask {
            runtime: self.runtime.clone(),
            table: Arc::downgrade(&self.table),
            name: address.to_owned(),
            doubted: Arc::clone(&name.doubted),
            logged: None,
        };
        names.insert(address.to_owned(), name);
        drop(names);
        self.runtime.spawn("names", lookup.run());
        None
    }

    fn unanswered(&self, address: &str, socket: SocketAddr) {
        if let Some(known) = self.table.lock().get_mut(address)
            && known.addresses.first() == Some(&socket)
        {
            known.addresses.rotate_left(1);
            known.doubted.notify_one();
        }
    }

    fn look_up_once(&self, address: &str) -> BoxFuture<Option<SocketAddr>> {
        let table = Arc::clone(&self.table);
        let name = address.to_owned();
        Box::pin(async move { table.look_up(&name).await.ok()?.first().copied() })
    }

    fn renew(&self, address: &str) -> BoxFuture<()> {
        let (table, name) = (Arc::clone(&self.table), address.to_owned());
        if !table.lock().contains_key(&name) {
            // An address, or a name that is looked up when it is needed.
            return Box::pin(ready(()));
        }
        Box::pin(async move {
            // A name keeps its previous addresses if the lookup fails.
            if let Ok(found) = table.look_up(&name).await
                && let Some(known) = table.lock().get_mut(&name)
            {
                known.update(&found);
            }
        })
    }
}

impl fmt::Debug for NameCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NameCache").field("names", &*self.table.lock()).finish_non_exhaustive()
    }
}

/// Task that repeats the lookup of one name, until the name is removed or the table is dropped.
struct LookupTask {
    runtime: Runtime,
    table: Weak<Table>,
    name: String,
    /// Same value as in the name's entry. It distinguishes the entry from a later one with the same name.
    doubted: Arc<Notify>,
    /// Last result that was logged.
    logged: Option<Result<Vec<SocketAddr>, String>>,
}

impl LookupTask {
    async fn run(mut self) {
        while let Some(is_known) = self.refresh().await {
            if is_known {
                self.runtime.sleep(DOUBT_INTERVAL).await;
                // Repeat the lookup when the address does not answer, or after the refresh interval.
                let doubted = self.doubted.notified();
                let _ = self.runtime.timeout(REFRESH_INTERVAL - DOUBT_INTERVAL, doubted).await;
            } else {
                self.runtime.sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Looks up the name. Returns whether it has an address, or `None` if the name is no longer needed.
    async fn refresh(&mut self) -> Option<bool> {
        let table = self.table.upgrade()?;
        let found = table.look_up(&self.name).await.map_err(|error| error.to_string());
        let mut names = table.lock();
        let entry = names.get_mut(&self.name).filter(|entry| Arc::ptr_eq(&entry.doubted, &self.doubted))?;
        if let Ok(found) = &found {
            entry.update(found);
        }
        let is_known = !entry.addresses.is_empty();
        drop(names);
        if self.logged.as_ref() != Some(&found) {
            match &found {
                Ok(addresses) => tracing::info!(name = self.name, ?addresses, "name resolved"),
                Err(error) => tracing::warn!(name = self.name, error, "name not resolved, trying again"),
            }
            self.logged = Some(found);
        }
        Some(is_known)
    }
}

impl Table {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Name>> {
        self.names.lock()
    }

    /// Returns the addresses of `name` that the socket can reach, at least one. IPv4 comes first, because a
    /// node that listens on `0.0.0.0` does not answer on its IPv6 addresses.
    async fn look_up(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let found = self.resolver.resolve(name.to_owned()).await?;
        let mut found: Vec<_> = found.into_iter().map(canonical).collect();
        found.sort_unstable();
        found.dedup();
        let (reachable, others): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|address| can_reach(self.local, *address));
        match others.first() {
            _ if !reachable.is_empty() => Ok(reachable),
            None => Err(io::Error::other("it has no address")),
            Some(other) => Err(io::Error::other(format!(
                "a socket on {} cannot reach its address {}; one on [::]:{} reaches IPv4 and IPv6",
                self.local,
                other.ip(),
                self.local.port(),
            ))),
        }
    }
}

impl Name {
    /// Stores the result of a lookup. The address in use remains in use if the name still has it.
    fn update(&mut self, found: &[SocketAddr]) {
        let used = self.addresses.first().and_then(|used| found.iter().position(|address| address == used));
        self.addresses = found.to_vec();
        if let Some(index) = used {
            self.addresses[..=index].rotate_right(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;

    use rpc_core::driver::system;

    use super::*;

    /// Resolver that answers at once, with the result of a function.
    struct Lookup<F>(F);

    impl<F> names::Resolver for Lookup<F>
    where
        F: Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    {
        fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
            Box::pin(ready((self.0)(&name)))
        }
    }

    /// Runs `story` with a cache that uses `lookup`, for a socket at `local`.
    fn with_names<F: Future<Output = ()>>(
        local: &str,
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
        story: impl FnOnce(NameCache, Runtime) -> F,
    ) {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let runtime = system::runtime(tokio.handle().clone());
        let local = local.parse().unwrap();
        let names = NameCache::with_resolver(runtime.clone(), local, Arc::new(Lookup(lookup)));
        tokio.block_on(story(names, runtime));
    }

    async fn found(names: &NameCache, runtime: &Runtime, name: &str) -> Option<String> {
        let deadline = runtime.now() + Duration::from_secs(10);
        known(names, runtime, name, deadline).await.map(|address| address.to_string())
    }

    /// Returns the addresses of three hosts: with IPv4, with IPv6, and with both.
    fn hosts(name: &str) -> io::Result<Vec<SocketAddr>> {
        Ok(match name {
            "four:7" => vec!["192.0.2.1:7".parse().unwrap()],
            "six:7" => vec!["[2001:db8::1]:7".parse().unwrap()],
            "both:7" => vec!["[2001:db8::1]:7".parse().unwrap(), "192.0.2.1:7".parse().unwrap()],
            _ => return Err(io::Error::other("no such host")),
        })
    }

    #[test]
    fn a_name_has_the_addresses_that_the_socket_can_reach() {
        for (local, name, address) in [
            ("0.0.0.0:1", "four:7", "192.0.2.1:7"),
            ("0.0.0.0:1", "both:7", "192.0.2.1:7"),
            ("[::]:1", "four:7", "192.0.2.1:7"),
            ("[::]:1", "six:7", "[2001:db8::1]:7"),
            ("[::]:1", "both:7", "192.0.2.1:7"),
            ("[::1]:1", "both:7", "[2001:db8::1]:7"),
        ] {
            with_names(local, hosts, async |names, runtime| {
                assert_eq!(
                    found(&names, &runtime, name).await.as_deref(),
                    Some(address),
                    "{name} from {local}"
                );
            });
        }
    }

    #[test]
    fn an_address_that_cannot_be_reached_is_named_with_the_way_out() {
        with_names("0.0.0.0:7301", hosts, async |names, _| {
            assert_eq!(names.resolve("[2001:db8::1]:7"), None);
            let error = names.table.look_up("six:7").await.unwrap_err().to_string();
            assert!(error.contains("2001:db8::1") && error.contains("[::]:7301"), "{error}");
        });
    }

    #[test]
    fn a_name_with_several_addresses_is_tried_at_one_after_the_other() {
        with_names("[::]:1", hosts, async |names, runtime| {
            let first = found(&names, &runtime, "both:7").await.unwrap();
            names.unanswered("both:7", "[2001:db8::1]:7".parse().unwrap());
            assert_eq!(names.resolve("both:7").unwrap().to_string(), first, "another one was not answered");
            names.unanswered("both:7", first.parse().unwrap());
            assert_eq!(names.resolve("both:7").unwrap().to_string(), "[2001:db8::1]:7");
            names.unanswered("both:7", "[2001:db8::1]:7".parse().unwrap());
            assert_eq!(names.resolve("both:7").unwrap().to_string(), first);
        });
    }

    #[test]
    fn the_address_in_use_stays_in_use_as_long_as_the_name_has_it() {
        let [a, b, c] = [1, 2, 3].map(|last| SocketAddr::from(([192, 0, 2, last], 7)));
        let mut name = Name::default();
        name.update(&[a, b]);
        name.addresses.rotate_left(1);
        name.update(&[a, b, c]);
        assert_eq!(name.addresses, [b, a, c]);
        name.update(&[a, c]);
        assert_eq!(name.addresses, [a, c]);
    }

    #[test]
    fn a_name_that_is_not_there_yet_is_found_later_and_follows_its_address() {
        let answers = Arc::new(Mutex::new(vec![]));
        let lookup = {
            let answers = Arc::clone(&answers);
            move |_: &str| Ok(answers.lock().clone())
        };
        with_names("0.0.0.0:1", lookup, async |names, runtime| {
            let soon = runtime.now() + RETRY_INTERVAL / 2;
            assert_eq!(known(&names, &runtime, "late:7", soon).await, None);
            let (first, second) = ("192.0.2.1:7".parse().unwrap(), "192.0.2.2:7".parse().unwrap());
            *answers.lock() = vec![first];
            assert_eq!(found(&names, &runtime, "late:7").await, Some(first.to_string()));
            *answers.lock() = vec![second];
            let moved = async {
                while names.resolve("late:7") != Some(second) {
                    names.unanswered("late:7", first);
                    runtime.sleep(KNOWN_PAUSE).await;
                }
            };
            runtime.timeout(REFRESH_INTERVAL / 2, moved).await.expect("looked up sooner than an old one");
        });
    }

    #[test]
    fn one_name_too_many_takes_the_place_of_the_oldest() {
        with_names(
            "0.0.0.0:1",
            |_| Ok(vec!["192.0.2.1:7".parse().unwrap()]),
            async |names, runtime| {
                for number in 0..=NAMES_MAX {
                    assert!(found(&names, &runtime, &format!("host{number}:7")).await.is_some(), "{number}");
                }
                let known = names.table.lock();
                assert_eq!((known.len(), known.contains_key("host0:7")), (NAMES_MAX, false));
            },
        );
    }

    #[test]
    fn literals_are_known_at_once_and_names_after_a_lookup_of_the_system() {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let runtime = system::runtime(tokio.handle().clone());
        tokio.block_on(async {
            let names = NameCache::new(runtime.clone(), SocketAddr::from(([127, 0, 0, 1], 0)));
            assert_eq!(names.resolve("127.0.0.1:1"), Some(SocketAddr::from(([127, 0, 0, 1], 1))));
            assert_eq!(found(&names, &runtime, "localhost:7").await.as_deref(), Some("127.0.0.1:7"));
        });
    }

    #[test]
    fn nonsense_is_never_known() {
        assert_eq!(Literal.resolve("localhost:1"), None);
        assert_eq!(Literal.resolve(""), None);
    }
}
