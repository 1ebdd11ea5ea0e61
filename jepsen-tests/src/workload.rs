//! Workloads of the clients. Every client has one workload with separate keys, so all workloads run at the
//! same time.
//!
//! The keys change during a run, so that each has few operations and few clients. Otherwise the black-box
//! search could not reach a verdict.

mod clone;
mod count;
mod grpc;
mod history;
mod increment;
mod lease;
mod lock;
mod pair;
pub(crate) mod quota;
mod recorder;
mod register;
mod released;
mod resize;
mod resolve;
mod stale;
pub(crate) mod switch;
mod transfer;
mod users;
mod watch;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use kv_client::Client;
use parking_lot::Mutex;
use rpc_core::peer::Peer;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::Instant;
use serde::{Deserialize, Serialize};

pub use self::recorder::{Circumstances, KeyWrite, Recorder};
use crate::cluster::{ClientMachine, Connect};

/// Operations that one client repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Gets, puts, cas and deletes on a few keys.
    Register,
    /// As `Register`, with values near the sizes at which data is split.
    Large,
    /// Deletes keys and creates them again, with a cas from absent.
    Recreate,
    /// Writes each key once.
    Set,
    /// Increments a number with get and cas.
    Counter,
    /// Appends a name to a list with get and cas. No name may occur twice.
    Append,
    /// Writes two keys in one transaction, and reads both with one range. They must always be equal.
    Pair,
    /// Lets another client resolve a write that is in flight or was never sent.
    Resolve,
    /// Reads the applied state of single nodes, which must be as fresh as they claim.
    Stale,
    /// Watches the changes of all keys. Each must arrive exactly once.
    Watch,
    /// Several clients take turns with a lock, and write under its guard. No former holder may write.
    Lock,
    /// Puts keys on leases. They must exist as long as the leases are renewed, and no longer.
    Lease,
    /// Reads earlier revisions, and follows the changes since then. The past must not change.
    History,
    /// Moves money with flows whose workers are paused and lose their leases. Each must end, and take effect
    /// once or not at all.
    Transfer,
    /// Writes as a user whose right to it comes and goes. Nothing may be written without it.
    Users,
    /// Uses etcd's API at the gRPC ports: transactions, leases and watches. Every answer must be that of a model of etcd.
    Grpc,
    /// Is idle for half of the run, and then as `Register`. In a simulation, faults last longer, and every status,
    /// probe and metric is compared with the truth.
    Health,
    /// Works on two clusters while one follows the other and takes over. Only a simulation has them ([`crate::switch`]).
    Switch,
    /// Writes through every node while an operator wipes, copies, restores and moves them. Only a simulation does that.
    Operator,
    /// Reads and writes at every node while the cluster grows and shrinks. Only a simulation does that.
    Resize,
    /// Clones a client process again and again, with its session and its connections. Only a simulation does that.
    Clone,
    /// Increments counters atomically, and watches each. The sums must be exact. It runs only if it is selected.
    Increment,
    /// Sends bursts of new keys through all nodes against quotas, which must hold. Only a simulation has the quotas.
    Quota,
    /// Lets bits rot in the files of all members, between crashes and partitions. Only a simulation does that.
    Rot,
}

impl Workload {
    /// All workloads, with their names.
    pub const ALL: [(Self, &'static str); 24] = [
        (Self::Register, "register"),
        (Self::Large, "large"),
        (Self::Recreate, "recreate"),
        (Self::Set, "set"),
        (Self::Counter, "counter"),
        (Self::Append, "append"),
        (Self::Pair, "pair"),
        (Self::Resolve, "resolve"),
        (Self::Stale, "stale"),
        (Self::Watch, "watch"),
        (Self::Lock, "lock"),
        (Self::Lease, "lease"),
        (Self::History, "history"),
        (Self::Transfer, "transfer"),
        (Self::Users, "users"),
        (Self::Grpc, "grpc"),
        (Self::Health, "health"),
        (Self::Switch, "switch"),
        (Self::Operator, "operator"),
        (Self::Resize, "resize"),
        (Self::Clone, "clone"),
        (Self::Increment, "increment"),
        (Self::Quota, "quota"),
        (Self::Rot, "rot"),
    ];

    /// Returns whether the workload has checkers of its own, so that most of its operations are not in the
    /// history.
    fn is_apart(self) -> bool {
        self >= Self::Lock && self != Self::Health
    }

    /// Returns whether the nodes need HTTP ports. Such a workload runs only if it is selected.
    pub fn needs_ports(self) -> bool {
        matches!(self, Self::Grpc | Self::Health)
    }

    /// Returns whether the workload brings its own simulated machines and faults, instead of following a plan.
    #[doc(hidden)]
    pub fn has_own_machines(self) -> bool {
        matches!(self, Self::Switch | Self::Operator | Self::Rot)
    }

    /// Returns whether the workload cannot run against real nodes.
    #[doc(hidden)]
    pub fn needs_simulation(self) -> bool {
        self.has_own_machines() || matches!(self, Self::Quota | Self::Resize | Self::Clone)
    }

    /// Returns whether the workload changes more than its own keys, which a cluster with other users cannot bear.
    pub fn needs_own_cluster(self) -> bool {
        self == Self::Users
    }

    /// Returns whether a seed may choose the workload.
    fn is_drawn(self) -> bool {
        // `Increment` runs only if it is named, so that a recorded seed keeps its workloads.
        !self.needs_ports() && !self.needs_simulation() && self != Self::Increment
    }

    /// Draws the workloads of `clients` clients. Of six, three are `Register`, and one has checkers of its
    /// own.
    pub fn draw(clients: u64, random: &mut SeededRandom) -> Vec<Self> {
        let others = Self::ALL.iter().skip(1).map(|(workload, _)| *workload).filter(|it| it.is_drawn());
        let (mut apart, mut others): (Vec<Self>, Vec<Self>) =
            others.partition(|workload| workload.is_apart());
        random.shuffle(&mut others);
        random.shuffle(&mut apart);
        let (mut apart, mut others) = (apart.into_iter().cycle(), others.into_iter().cycle());
        (0..clients)
            .map(|client| match client % 6 {
                0 | 2 | 4 => Some(Self::Register),
                5 => apart.next(),
                _ => others.next(),
            })
            .map(|workload| workload.unwrap_or(Self::Register))
            .collect()
    }

    /// Returns the workloads of `clients` clients if this one was selected: all have it. One with checkers of
    /// its own runs once, beside others that fill the history.
    pub fn repeat(self, clients: u64) -> Vec<Self> {
        let others = if self.is_apart() { Self::Register } else { self };
        (1..clients).map(|_| others).chain([self]).collect()
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::ALL.iter().find(|(workload, _)| workload == self).map_or("?", |(_, name)| name);
        f.write_str(name)
    }
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.iter().find(|(_, known)| *known == name).map(|(workload, _)| *workload).ok_or_else(|| {
            let known: Vec<&str> = Self::ALL.iter().map(|(_, name)| *name).collect();
            format!("no workload `{name}`: there are {}", known.join(", "))
        })
    }
}

/// Time at which all workers stop. It can change while they run.
#[derive(Clone)]
pub(crate) struct End(Arc<Mutex<Instant>>);

impl End {
    pub(crate) fn new(at: Instant) -> Self {
        Self(Arc::new(Mutex::new(at)))
    }

    pub(crate) fn time(&self) -> Instant {
        *self.0.lock()
    }

    pub(crate) fn set(&self, at: Instant) {
        *self.0.lock() = at;
    }
}

/// Stops the workers when it is dropped, as it is with a run that is interrupted.
pub(crate) struct EndOnDrop(pub(crate) End);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.set(Instant::default());
    }
}

/// Context of one worker.
pub(crate) struct Worker {
    /// Records the operations.
    pub recorder: Recorder,
    /// Client of this worker.
    pub client: Client,
    /// Independent client with separate sessions.
    pub other: Client,
    /// Clients that use one node each.
    pub nodes: Vec<(u64, Client)>,
    /// Source of the worker's choices.
    pub random: SeededRandom,
    /// Mean pause between two operations.
    pub pause: Duration,
    /// Time at which the worker stops.
    pub end: End,
    /// Pauses the process of `client` (true), or continues it. Does nothing if it is a real process.
    pub pause_process: Arc<dyn Fn(bool) + Send + Sync>,
    /// Returns another peer, which can serve requests.
    pub peer: Arc<dyn Fn(u64) -> Option<Peer> + Send + Sync>,
    /// Connects to the HTTP port of a node.
    pub connect: Connect,
    /// Restarts a further machine for clients, if the cluster is simulated.
    pub machine: Arc<dyn Fn() -> Option<ClientMachine> + Send + Sync>,
}

impl Worker {
    /// Runs the workload until the end.
    pub(crate) async fn run(self, workload: Workload) {
        match workload {
            Workload::Register => register::run(self, &register::REGISTER).await,
            Workload::Large => register::run(self, &register::LARGE).await,
            Workload::Recreate => register::run(self, &register::RECREATE).await,
            Workload::Set => register::insert(self).await,
            Workload::Counter => count::run(self, count::Kind::Counter).await,
            Workload::Append => count::run(self, count::Kind::List).await,
            Workload::Pair => pair::run(self).await,
            Workload::Resolve => resolve::run(self).await,
            Workload::Stale => stale::run(self).await,
            Workload::Watch => watch::run(self).await,
            Workload::Lock => lock::run(self).await,
            Workload::Lease => lease::run(self).await,
            Workload::History => history::run(self).await,
            Workload::Transfer => transfer::run(self).await,
            Workload::Users => users::run(self).await,
            Workload::Grpc => grpc::run(self).await,
            Workload::Health => {
                let clock = self.recorder.clock();
                clock.sleep((self.end.time() - clock.now()) / 2).await;
                register::run(self, &register::REGISTER).await;
            }
            Workload::Switch => switch::run(self).await,
            Workload::Resize => resize::run(self).await,
            Workload::Clone => clone::run(self).await,
            Workload::Increment => increment::run(self).await,
            Workload::Quota => quota::run(self).await,
            Workload::Rot => self.recorder.contradiction("only simulated disks rot".to_owned()),
            Workload::Operator => self.recorder.contradiction("only a simulation has an operator".to_owned()),
        }
    }

    /// Returns a worker that runs beside this one with another client, whose process is not paused.
    fn with_client(&mut self, client: Client) -> Self {
        Self {
            recorder: self.recorder.clone(),
            client,
            other: self.other.clone(),
            nodes: self.nodes.clone(),
            random: self.random.fork(),
            pause: self.pause,
            end: self.end.clone(),
            pause_process: Arc::new(|_| ()),
            peer: Arc::clone(&self.peer),
            connect: Arc::clone(&self.connect),
            machine: Arc::clone(&self.machine),
        }
    }

    /// Returns a node with a client that uses only this node, or the client of this worker.
    fn any_node(&mut self) -> (Option<u64>, Client) {
        let choice = self.random.below(self.nodes.len() as u64 + 1) as usize;
        match self.nodes.get(choice) {
            Some((node, client)) => (Some(*node), client.clone()),
            None => (None, self.client.clone()),
        }
    }

    fn is_over(&self) -> bool {
        self.recorder.clock().now() >= self.end.time()
    }

    async fn rest(&mut self) {
        let jitter = self.random.below(u64::try_from(self.pause.as_nanos()).unwrap_or(u64::MAX) * 2);
        self.recorder.clock().sleep(Duration::from_nanos(jitter)).await;
    }

    /// Returns key `number` of the `at_once` keys in use under `name`. All keys are replaced after a number
    /// of operations.
    fn key(&self, name: &str, at_once: u64, number: u64) -> String {
        let generation = self.recorder.operations() / OPERATIONS_PER_GENERATION;
        self.recorder.key(&format!("{name}{}", generation * at_once + number))
    }
}

/// Number of operations of all clients after which the keys are replaced.
const OPERATIONS_PER_GENERATION: u64 = 450;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_workload_comes_with_enough_seeds_and_every_second_client_is_a_register() {
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..50 {
            let drawn = Workload::draw(6, &mut SeededRandom::new(seed));
            assert_eq!(drawn.iter().filter(|workload| **workload == Workload::Register).count(), 3);
            seen.extend(drawn);
        }
        assert_eq!(seen.len(), Workload::ALL.iter().filter(|(workload, _)| workload.is_drawn()).count());
    }

    #[test]
    fn a_selected_workload_leaves_a_history() {
        assert_eq!(Workload::Pair.repeat(2), [Workload::Pair, Workload::Pair]);
        assert_eq!(Workload::Lease.repeat(3), [Workload::Register, Workload::Register, Workload::Lease]);
    }

    #[test]
    fn names_are_read_as_they_are_printed() {
        for (workload, name) in Workload::ALL {
            assert_eq!(name.parse(), Ok(workload));
            assert_eq!(workload.to_string(), name);
        }
        assert!("bank".parse::<Workload>().unwrap_err().contains("register, large"));
    }
}
