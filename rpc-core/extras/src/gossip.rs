//! Gossip: peers share the set of known endpoints, so one address is enough to discover all nodes.
//!
//! Every node advertises itself (addresses, epoch, services, state) under a [`NodeId`] in a replicated map
//! ([`crate::crdt::LwwMap`]). An ordinary service, `peers` ([`Peers`]), merges copies of the map. Rounds take
//! place at random intervals and soon after a change: a node sends its digest to one random known node (or a
//! seed address), and the two exchange the entries that differ. A node that knows any other node of a
//! connected set thus soon knows all of them; the number of rounds grows with the logarithm of the number of
//! nodes.
//!
//! ```no_run
//! # use std::{error::Error, net::SocketAddr};
//! # use rpc_core::{gossip::{Config, Gossip, NodeId}, peer::Peer, runtime::Runtime};
//! # async fn join(runtime: Runtime, peer: Peer, any: SocketAddr) -> Result<(), Box<dyn Error>> {
//! let gossip = Gossip::new(runtime, NodeId(2), Config::default());
//! gossip.start(&peer, peer.local_addr().into(), [any])?;
//!
//! let mut watch = gossip.watch();
//! while gossip.known().len() < 2 {
//!     watch.changed().await;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! **Your own values.** [`Gossip::share`] lets the rounds carry any [`Crdt`](crate::crdt::Crdt), such as a [`Counter`](crate::crdt::Counter) or an
//! [`OrSet`](crate::crdt::OrSet). Each node saves its copy, and the copies converge after a partition and after a restart.
//!
//! **Leaving and silence.** [`Gossip::leave`] writes a tombstone, which replaces all older copies of the
//! entry. Every node renews its own entry at intervals. An entry that was not renewed for [`Config::silent`]
//! is removed by all nodes. Entries are therefore sent with their age, measured by the monotonic clocks of
//! the nodes that stored them, so wall clocks need not agree. Only the node itself writes its entry: it
//! overrides entries that others wrote in its name.
//!
//! **Restrictions.** The set contains addresses at which nodes may be reachable, and guarantees nothing else.
//! It is only as reliable as the least reliable peer that may call the service, it can differ between nodes
//! for a while, and it omits silent nodes. It must not be used for decisions that need agreement, above all
//! not for Raft membership.
//!
//! **Limits.** A body that exceeds them is refused with BAD_REQUEST before it is fully decoded. A single
//! refused entry is listed in the answer with the reason ([`RefusedEntry`]).

mod contract;
mod local_copy;
// For `rpc-core-fuzzing`, not for programs.
#[doc(hidden)]
pub mod set;
mod shared;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core_calls::peer::Peer;
use rpc_core_calls::rpc::registry::NameCollision;
use rpc_core_calls::rpc::{CallError, Ctx, Never, Remote};
use rpc_core_runtime::Runtime;
use tokio::sync::Notify;

pub use self::contract::{
    ADDRESSES_MAX, Advertisement, Difference, Digest, ENTRIES_MAX, Entry, Exchanged, NODES_MAX, News, NodeId,
    Peers, PeersClient, Reason, RefusedEntry, SERVICE_NAME_SIZE_MAX, SERVICES_MAX, State, TOMBSTONES_MAX,
};
pub use self::local_copy::{MERGED_SIZE_MAX, ShareError, Shareable, Storage, VALUE_SIZE_MAX};
pub use self::set::AHEAD_MAX;
pub use self::shared::Shared;

use self::contract::{PATH, peers_services};
use self::set::{EndpointSet, Moment};
use self::shared::{Values, crdts_services};
use crate::gather;

/// Intervals and timeouts of gossip.
#[derive(Clone, Debug)]
pub struct Config {
    /// Mean interval between two rounds of a node. Each pause is random, between half and three halves of it.
    pub interval: Duration,
    /// Interval at which a node renews its entry. Limited to a quarter of `silent`.
    pub refresh: Duration,
    /// Time after which a node is removed if its entry was not renewed.
    pub silent: Duration,
    /// Time for which a tombstone is kept. A copy that was disconnected for longer can restore the entry, for
    /// at most `silent`.
    pub tombstones_kept: Duration,
    /// Maximum duration of one call about the set of nodes.
    pub timeout: Duration,
}

impl Default for Config {
    /// Returns a configuration with a round each second, renewal every 30 s, removal after 5 minutes,
    /// tombstones for a day, and a timeout of 2 s.
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(1),
            refresh: Duration::from_secs(30),
            silent: Duration::from_secs(5 * 60),
            tombstones_kept: Duration::from_secs(24 * 60 * 60),
            timeout: Duration::from_secs(2),
        }
    }
}

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Number of rounds started.
    pub rounds: u64,
    /// Number of rounds in which the peer did not answer.
    pub rounds_failed: u64,
    /// Number of entries sent.
    pub entries_sent: u64,
    /// Number of entries received.
    pub entries_received: u64,
    /// Number of received entries that were refused.
    pub entries_refused: u64,
    /// Number of sent entries that other nodes refused.
    pub entries_refused_by_others: u64,
}

/// A node's copy of the set, and the task that updates it. Cheap to clone.
#[derive(Clone)]
pub struct Gossip {
    inner: Arc<Inner>,
}

struct Inner {
    runtime: Runtime,
    config: Config,
    state: Mutex<NodeState>,
    /// Signals a change to send, or the end.
    nudge: Arc<Notify>,
    /// Signals a new `version`.
    changed: Notify,
    values: Arc<Values>,
}

struct NodeState {
    set: EndpointSet,
    /// Advertisement of this node; `None` before the start and after it left.
    own: Option<Advertisement>,
    /// Peer used for the rounds. It is dropped when they end, because the peer's services refer to this
    /// value.
    peer: Option<Peer>,
    seeds: Vec<SocketAddr>,
    /// Incremented with every change of [`Gossip::known`].
    version: u64,
    counters: Counters,
}

impl Gossip {
    /// Creates an empty set. `node` is the id of this node, which no other node may use at the same time.
    pub fn new(runtime: Runtime, node: NodeId, config: Config) -> Self {
        let refresh = config.refresh.min(config.silent / 4);
        let config = Config { refresh, ..config };
        let state = NodeState {
            set: EndpointSet::new(node, config.silent, config.tombstones_kept),
            own: None,
            peer: None,
            seeds: Vec::new(),
            version: 0,
            counters: Counters::default(),
        };
        let nudge = Arc::new(Notify::new());
        let values = Arc::new(Values::new(runtime.clone(), Arc::clone(&nudge)));
        let inner =
            Inner { runtime, config, state: Mutex::new(state), nudge, changed: Notify::new(), values };
        Self { inner: Arc::new(inner) }
    }

    /// Serves [`Peers`] at `peer` and starts the rounds, which run until the peer is closed or
    /// [`Gossip::leave`] is called. May be called only once. `own` is the advertisement of this node. `seeds`
    /// are addresses of any other nodes; they are contacted at intervals, so that parts of a network that
    /// removed each other can merge again.
    ///
    /// # Errors
    /// Fails if `own` exceeds the limits or contains an address that other nodes cannot use, or if `peer`
    /// already serves methods with these names.
    pub fn start(
        &self,
        peer: &Peer,
        own: Advertisement,
        seeds: impl IntoIterator<Item = SocketAddr>,
    ) -> Result<(), StartError> {
        own.check().map_err(StartError::Own)?;
        let services =
            peers_services(Arc::new(self.clone())).merge(crdts_services(Arc::clone(&self.inner.values)));
        peer.services().merge(services).map_err(StartError::Names)?;
        self.advertise(own).map_err(StartError::Own)?;
        {
            let mut shared = self.inner.lock();
            shared.seeds = seeds.into_iter().collect();
            shared.peer = Some(peer.clone());
        }
        let (rounds, peer) = (Arc::clone(&self.inner), peer.clone());
        self.inner.runtime.spawn("gossip", async move {
            tokio::select! {
                biased;
                () = peer.closed() => {}
                () = rounds.run() => {}
            }
            rounds.lock().peer = None;
            peer.services().unmount(PATH);
            peer.services().unmount(shared::PATH);
        });
        Ok(())
    }

    /// Shares a value with all nodes that share one of the same name and type. `storage` keeps this node's copy, which is
    /// empty at the first start. Updates may let it grow to [`VALUE_SIZE_MAX`] bytes.
    ///
    /// # Errors
    /// Fails if this node already uses the name, or if the saved copy cannot be read as a `T`.
    pub async fn share<T: Shareable>(
        &self,
        name: &str,
        storage: impl Storage,
    ) -> Result<Shared<T>, ShareError> {
        self.inner.values.share(name, Box::new(storage)).await
    }

    /// Changes the advertisement of this node, and sends it to other nodes soon.
    ///
    /// # Errors
    /// Fails if `own` exceeds the limits or contains an address that other nodes cannot use. Nothing changes
    /// in this case.
    pub fn advertise(&self, own: Advertisement) -> Result<(), Reason> {
        own.check()?;
        let mut shared = self.inner.lock();
        shared.own = Some(own);
        self.inner.write_own(&mut shared);
        Ok(())
    }

    /// Removes this node from the set, notifies up to three other nodes and waits for their answers. Returns
    /// the number of notified nodes. If it is 0, the other nodes remove this node only after the timeout for
    /// silent nodes.
    pub async fn leave(&self) -> usize {
        const NOTIFIED_MAX: usize = 3;
        let (peer, targets, news) = {
            let mut shared = self.inner.lock();
            let targets = self.inner.others(&shared, NOTIFIED_MAX);
            shared.own = None;
            self.inner.write_own(&mut shared);
            let entries = shared.set.entries(self.inner.moment(), &[shared.set.own()]);
            (shared.peer.take(), targets, News { entries, wanted: Vec::new() })
        };
        let Some(peer) = peer else { return 0 };
        let tell = |address| {
            PeersClient::new(peer.remote(address)).exchange(news.clone()).timeout(self.inner.config.timeout)
        };
        gather::all(targets.into_iter().map(tell)).await.values().count()
    }

    /// Returns the nodes known now, including this one.
    pub fn known(&self) -> BTreeMap<NodeId, Advertisement> {
        self.inner.lock().set.known().map(|(node, advertisement)| (node, advertisement.clone())).collect()
    }

    /// Returns the advertisement of `node` if the node is known.
    pub fn find(&self, node: NodeId) -> Option<Advertisement> {
        self.inner.lock().set.find(node).cloned()
    }

    /// Returns a watch for changes from now on.
    pub fn watch(&self) -> Watch {
        Watch { inner: Arc::clone(&self.inner), seen: self.inner.lock().version }
    }

    /// Returns the counters.
    pub fn counters(&self) -> Counters {
        self.inner.lock().counters
    }
}

impl fmt::Debug for Gossip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Gossip({})", self.inner.lock().set.own())
    }
}

/// Reason why the rounds cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// The advertisement of this node is invalid.
    #[error("{0}")]
    Own(Reason),
    /// The peer already serves other methods with the names of [`Peers`].
    #[error("{0}")]
    Names(NameCollision),
}

/// Watch for changes of [`Gossip::known`].
pub struct Watch {
    inner: Arc<Inner>,
    seen: u64,
}

impl Watch {
    /// Waits until the set has changed since the last call, or since the watch was created. Returns
    /// immediately if it already has. Several changes may be reported as one.
    pub async fn changed(&mut self) {
        loop {
            let changed = self.inner.changed.notified();
            let version = self.inner.lock().version;
            if version != self.seen {
                self.seen = version;
                return;
            }
            changed.await;
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("seen", &self.seen).finish_non_exhaustive()
    }
}

impl Peers for Gossip {
    async fn digest(&self, _: Ctx, digest: Digest) -> Result<Difference, Never> {
        Ok(self.inner.lock().set.difference(&digest))
    }

    async fn exchange(&self, _: Ctx, news: News) -> Result<Exchanged, Never> {
        let refused = self.inner.take(news.entries);
        let mut shared = self.inner.lock();
        let entries = shared.set.entries(self.inner.moment(), &news.wanted);
        shared.counters.entries_sent += entries.len() as u64;
        Ok(Exchanged { entries, refused })
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, NodeState> {
        self.state.lock()
    }

    fn moment(&self) -> Moment {
        Moment { now: self.runtime.now(), wall_ms: self.runtime.wall_ms() }
    }

    /// Runs rounds until this node has left.
    async fn run(&self) {
        while self.lock().own.is_some() {
            let interval = self.config.interval;
            if self
                .runtime
                .timeout(self.random(interval / 2, interval * 3 / 2), self.nudge.notified())
                .await
                .is_ok()
            {
                // Changes are sent soon, after a short pause that collects several of them.
                self.runtime.sleep(self.random(Duration::ZERO, interval / 8)).await;
            }
            if let Some((peer, address)) = self.prepare()
                && let Err(error) = self.round(peer.remote(address)).await
            {
                tracing::debug!(%error, "a round of gossip has failed");
                self.lock().counters.rounds_failed += 1;
            }
        }
    }

    /// Removes silent nodes, renews the entry of this node if it is due, and returns the peer and address for
    /// the next round.
    fn prepare(&self) -> Option<(Peer, SocketAddr)> {
        let mut shared = self.lock();
        let moment = self.moment();
        if shared.set.expire(moment) {
            self.announce(&mut shared);
        }
        if shared.own.is_some() && shared.set.own_age(moment) >= self.config.refresh {
            self.write_own(&mut shared);
        }
        let address = self.target(&shared)?;
        shared.counters.rounds += 1;
        Some((shared.peer.clone()?, address))
    }

    /// Returns the address for the next round: a random known node. Sometimes, and if no node is known, it is
    /// a seed address.
    fn target(&self, shared: &NodeState) -> Option<SocketAddr> {
        const SEED_CHANCE: u64 = 8;
        let mine = shared.own.as_ref().map_or(&[][..], |own| &own.addresses);
        let seeds: Vec<_> = shared.seeds.iter().filter(|seed| !mine.contains(seed)).collect();
        let seed = self.pick(&seeds).map(|seed| **seed);
        let other = self.others(shared, 1).pop();
        if self.below(SEED_CHANCE) == 0 { seed.or(other) } else { other.or(seed) }
    }

    /// Returns the addresses of random known nodes, one per node.
    fn others(&self, shared: &NodeState, count_max: usize) -> Vec<SocketAddr> {
        let reachable = |(node, says): (NodeId, &Advertisement)| {
            let other = node != shared.set.own();
            self.pick(&says.addresses).copied().filter(|_| other)
        };
        let mut addresses: Vec<_> = shared.set.known().filter_map(reachable).collect();
        while addresses.len() > count_max {
            addresses.swap_remove(self.below(addresses.len() as u64) as usize);
        }
        addresses
    }

    async fn round(&self, remote: Remote) -> Result<(), CallError<Never>> {
        // Sets with many differences need several exchanges. The limit prevents a peer from keeping a node in
        // a round forever.
        const EXCHANGES_MAX: usize = 2 * (NODES_MAX + TOMBSTONES_MAX) / ENTRIES_MAX;
        let peers = PeersClient::new(remote.clone());
        for _ in 0..EXCHANGES_MAX {
            if !self.exchange(&peers).await? {
                break;
            }
        }
        self.values.exchange_with(remote).await
    }

    /// Runs one exchange. Returns true if there are more entries to exchange.
    async fn exchange(&self, peers: &PeersClient) -> Result<bool, CallError<Never>> {
        let digest = self.lock().set.digest();
        let difference = peers.digest(digest).timeout(self.config.timeout).await?;
        let (news, more) = self.lock().set.news(self.moment(), &difference);
        if news.entries.is_empty() && news.wanted.is_empty() {
            return Ok(false);
        }
        self.lock().counters.entries_sent += news.entries.len() as u64;
        let exchanged = peers.exchange(news).timeout(self.config.timeout).await?;
        for RefusedEntry { node, reason } in &exchanged.refused {
            tracing::debug!(%node, %reason, "an entry was refused");
        }
        self.lock().counters.entries_refused_by_others += exchanged.refused.len() as u64;
        let refused = self.take(exchanged.entries);
        // Stop after a refusal: otherwise the refused entries would be offered again and again.
        Ok(more && refused.is_empty() && exchanged.refused.is_empty())
    }

    /// Merges entries from another node. Returns the refused ones.
    fn take(&self, entries: Vec<Entry>) -> Vec<RefusedEntry> {
        let mut shared = self.lock();
        shared.counters.entries_received += entries.len() as u64;
        let taken = shared.set.take(self.moment(), entries);
        shared.counters.entries_refused += taken.refused.len() as u64;
        if taken.contested {
            self.write_own(&mut shared);
            self.nudge.notify_one();
        }
        if taken.changed {
            self.announce(&mut shared);
        }
        taken.refused
    }

    fn write_own(&self, shared: &mut NodeState) {
        let own = shared.own.clone();
        if shared.set.write_own(self.moment(), own) {
            self.announce(shared);
        }
    }

    /// Reports a change of the known nodes.
    fn announce(&self, shared: &mut NodeState) {
        shared.version += 1;
        self.changed.notify_waiters();
        self.nudge.notify_one();
    }

    fn random(&self, low: Duration, high: Duration) -> Duration {
        let span = u64::try_from(high.saturating_sub(low).as_nanos()).unwrap_or(u64::MAX);
        low + Duration::from_nanos(self.below(span.max(1)))
    }

    fn pick<'a, T>(&self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.below(items.len().max(1) as u64) as usize)
    }

    fn below(&self, bound: u64) -> u64 {
        self.runtime.random_u64() % bound
    }
}

#[cfg(test)]
mod tests;
