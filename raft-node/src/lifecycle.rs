//! Lifecycle of a node: from an empty directory, through contact with other nodes, to a member with a running
//! Raft, and its shutdown.
//!
//! `survey` asks the other nodes, and `course` acts on the [decision](crate::bootstrap::decision).
//!
//! Each change of the node's identity happens in a separate task, and is durable before it is visible.
//! Only one change is made at a time. Raft does not exist before the node knows its cluster, so a node that
//! must not vote cannot vote.
//!
//! This module serves no request, and leaves its decisions to `bootstrap`.

mod admission;
mod catch_up;
mod contacts;
mod course;
mod fork;
mod health;
mod history;
mod introduction;
mod launch;
mod recognition;
mod stop;
pub(crate) mod supervisor;
mod survey;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use openraft::async_runtime::watch::{Watch, WatchReceiver, WatchSender};
use openraft::errors::Fatal;
use openraft::{Raft, ServerState};
use parking_lot::{Mutex, MutexGuard};
use raft_types::{MemberChange, Profile};
use rpc_core::runtime::{Aborted, Instant, Runtime};
use tokio::sync::SetOnce;

use self::contacts::Contacts;
use self::health::Findings;
use self::history::HistorySettings;
use self::launch::IDENTITY_DELETED;
pub(crate) use self::launch::raft_config;
use crate::bootstrap::decision::facts::StartupSettings;
use crate::bootstrap::decision::report::Reports;
use crate::bootstrap::decision::verdict::{Decision, Wait};
use crate::config::NodeConfig;
use crate::consensus::clock::ClusterClock;
use crate::consensus::freshness::Freshness;
use crate::consensus::lease::RestartGuard;
use crate::disk::Disk;
use crate::machine::StateMachine;
use crate::network::{Metrics, Network, Roles, Target};
use crate::observe::spans::Spans;
use crate::observe::status::{Phase, StopReason};
use crate::outcome::{Age, Hint};
use crate::plant;
use crate::repair::Repairer;
use crate::state::any_machine::AnyEngine;
use crate::state::levels::SERVING_LEVEL;
use crate::storage::Storage;
use crate::storage::identity::{Identity, NodeName};
use crate::storage::log::LogStore;
use crate::storage::log::stored::StoredLog;
use crate::storage::space::DiskSpace;
use crate::types::raft_runtime::watch;
use crate::types::{LogId, Member, TypeConfig};

/// Handle of openraft.
pub(crate) type RaftHandle = Raft<TypeConfig, AnyEngine>;

/// Lifecycle of one node, with the parts that exist from its start to its end. Shared by everything that
/// serves or uses the node.
pub(crate) struct Lifecycle {
    pub(crate) runtime: Runtime,
    pub(crate) start: Start,
    pub(crate) config: NodeConfig,
    pub(crate) settings: StartupSettings,
    pub(crate) disk: Disk,
    pub(crate) space: Arc<DiskSpace>,
    pub(crate) log: LogStore,
    pub(crate) engine: AnyEngine,
    pub(crate) freshness: Arc<Freshness>,
    pub(crate) guard: RestartGuard,
    pub(crate) spans: Arc<Spans>,
    pub(crate) contacts: Contacts,
    pub(crate) findings: Findings,
    pub(crate) repairer: Repairer,
    /// Last membership change that this node completed, and its result. Locked during a change.
    pub(crate) changed: tokio::sync::Mutex<Option<(MemberChange, u64)>>,
    pub(crate) options: Options,
    availability: Availability,
    clock: ClusterClock,
    state: Mutex<State>,
    network: OnceLock<Arc<Network>>,
    running: Arc<OnceLock<Running>>,
    phase: watch::Sender<Phase>,
    /// Locked while the identity changes.
    identity_lock: tokio::sync::Mutex<()>,
}

/// Facts about this start of the node.
pub(crate) struct Start {
    pub(crate) at: Instant,
    /// Random number that tells this start from all others.
    process: u64,
    /// The node had neither a state nor a committed entry.
    pub(crate) began_empty: bool,
    /// Last entry that the log had.
    log_end: Option<LogId>,
}

/// Settings that the program may give a node after its start.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) history: HistorySettings,
    /// Time between the beginnings of two passes of the scrubber, if it is not the default.
    pub(crate) scrub_interval: Mutex<Option<Duration>>,
    /// Format level above which this node does not let the cluster go.
    pub(crate) level_hold: OnceLock<u8>,
    /// Name and URLs that this node publishes.
    pub(crate) profile: OnceLock<Profile>,
}

/// Flags that decide whether clients are served. Every request checks them, so they need no lock.
struct Availability {
    /// See [`StartupSettings::needs_majority`].
    lacks_majority: AtomicBool,
    /// The applied state has been that of the cluster at some time since the start.
    has_had_data: AtomicBool,
    /// The last decision forbids answers to clients.
    is_withheld: AtomicBool,
}

/// Identity of the node, and its way into a cluster.
struct State {
    identity: Identity,
    /// Identity with the reason why the node does not serve, if the disk has not taken it.
    unstored: Option<Identity>,
    decision: Decision,
    reports: Reports,
    /// Addresses that are being asked, or were asked a moment ago.
    asking: BTreeSet<String>,
    /// The first search at the further addresses has not ended.
    is_searching: bool,
    has_given_up: bool,
    /// See [`StartupSettings::objection`].
    objection: Option<String>,
    /// End of an order to start over. It is never stored, so that it cannot reach a later accident.
    starts_over_until: Option<Instant>,
    /// The node has decided to start Raft, which may not run yet.
    is_launching: bool,
}

/// Node that is a member with a running Raft.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) raft: RaftHandle,
    pub(crate) metrics: Metrics,
    pub(crate) roles: Roles,
    pub(crate) cluster: u128,
    pub(crate) name: NodeName,
    pub(crate) network: Arc<Network>,
    /// Set before openraft ends.
    ending: Arc<SetOnce<()>>,
}

impl Running {
    /// Returns the result of `call`, which waits for openraft, or [`Fatal::Stopped`] once openraft is about
    /// to end. openraft would log an error for each call that it leaves unanswered.
    pub(crate) async fn call<T, E: From<Fatal<TypeConfig>>>(
        &self,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::select! {
            biased;
            _ = self.ending.wait() => Err(Fatal::Stopped.into()),
            result = call => result,
        }
    }

    /// Ends all calls to openraft, and then openraft.
    pub(crate) async fn end(&self) -> Result<(), Aborted> {
        // Set already if the node is shut down twice.
        let _ = self.ending.set(());
        self.raft.shutdown().await
    }

    /// Returns whether this node is the leader.
    pub(crate) fn leads(&self) -> bool {
        let state = self.metrics.borrow_watched().state;
        state == ServerState::Leader && self.roles.announced_leader().is_none()
    }

    /// Returns the term in which this node leads, if it does.
    fn led_term(&self) -> Option<u64> {
        let metrics = self.metrics.borrow_watched();
        (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
    }

    /// Returns all members except this node.
    pub(crate) fn others(&self) -> Vec<Target> {
        let metrics = self.metrics.borrow_watched();
        let others = metrics.membership_config.nodes().filter(|(id, _)| **id != self.name.id);
        others.map(|(id, member)| Target::of(*id, member)).collect()
    }

    /// Returns the member `id`, as far as this node knows.
    pub(crate) fn member(&self, id: u64) -> Option<Member> {
        self.metrics.borrow_watched().membership_config.get_node(&id).cloned()
    }

    /// Returns the leader that this node knows, with its current address.
    pub(crate) fn leader(&self) -> Option<Target> {
        let announced = self.roles.announced_leader();
        let metrics = self.metrics.borrow_watched();
        let id =
            announced.or(metrics.current_leader).or_else(|| self.network.leader_before_start(&metrics))?;
        let mut leader = Target::of(id, metrics.membership_config.get_node(&id)?);
        leader.address = self.network.addresses.of(leader.name.incarnation, &leader.address);
        Some(leader)
    }

    /// Returns the leader that this node knows, if it is another node.
    pub(crate) fn other_leader(&self) -> Option<Hint> {
        // Each answer of the leader asks this, and its own address would be copied in vain.
        if self.leads() {
            return None;
        }
        let leader = self.leader().filter(|leader| leader.name != self.name)?;
        Some(Hint { id: leader.name.id, address: leader.address })
    }
}

impl Lifecycle {
    pub(crate) fn new(
        runtime: Runtime,
        config: NodeConfig,
        settings: StartupSettings,
        disk: Disk,
        storage: Storage,
    ) -> Self {
        let Storage { identity, log, engine } = storage;
        let (phase, _) = watch::Channel::channel(Phase::Forming { missing: Vec::new() });
        Self {
            start: Start {
                at: runtime.now(),
                process: runtime.random_u64(),
                // After a crash, a young cluster has all its state in the log.
                began_empty: engine.cluster().is_none() && log.bounds().committed_end() == 0,
                log_end: log.bounds().last,
            },
            availability: Availability {
                lacks_majority: AtomicBool::new(
                    settings.needs_majority && !settings.is_forced && identity.transit.is_some(),
                ),
                has_had_data: AtomicBool::new(false),
                is_withheld: AtomicBool::new(false),
            },
            spans: Arc::new(Spans::new(runtime.clone())),
            freshness: Arc::new(Freshness::new(runtime.random_u64())),
            guard: RestartGuard::new(&runtime, log.vote_saved(), &config.timers),
            contacts: Contacts::load(&*disk.store, identity.incarnation),
            findings: Findings::default(),
            repairer: Repairer::new(
                &runtime,
                engine.stored_rows(),
                StoredLog::of(&log),
                Arc::clone(engine.damage()),
            ),
            clock: ClusterClock::default(),
            runtime,
            config,
            engine,
            changed: tokio::sync::Mutex::new(None),
            options: Options::default(),
            space: Arc::new(DiskSpace::new(disk.clone())),
            disk,
            log,
            state: Mutex::new(State {
                identity,
                unstored: None,
                decision: Decision::Wait(Wait::Listening),
                reports: Reports::default(),
                asking: BTreeSet::new(),
                is_searching: !settings.further.is_empty(),
                has_given_up: false,
                objection: settings.objection.clone(),
                starts_over_until: None,
                is_launching: false,
            }),
            settings,
            network: OnceLock::new(),
            running: Arc::default(),
            phase,
            identity_lock: tokio::sync::Mutex::new(()),
        }
    }

    /// Starts communication: the node asks the others, and decides what to do.
    pub(crate) fn begin(self: &Arc<Self>, network: Arc<Network>) {
        // Only the first call has an effect. There is only one, because `Boot::start` consumes the boot.
        let _ = self.network.set(network);
        if self.identity().cluster.is_some() && !self.contacts.is_whole() {
            self.runtime.spawn("catch up", Arc::clone(self).catch_up());
        }
        self.consider();
        self.runtime.spawn("survey", Arc::clone(self).survey());
    }

    /// Returns the last decision.
    pub(crate) fn decision(&self) -> Decision {
        self.lock().decision.clone()
    }

    /// Returns the address that an operator has given this node.
    pub(crate) fn given_address(&self) -> Option<&str> {
        Some(self.config.address()).filter(|address| !address.is_empty() && !self.settings.is_address_guessed)
    }

    /// Returns whether the applied state has a format level at which the node serves.
    pub(crate) fn has_serving_level(&self) -> bool {
        self.engine.level() >= SERVING_LEVEL
    }

    /// Returns whether the applied state is one of this node's cluster, and may be read.
    pub(crate) fn has_data(&self) -> bool {
        if self.has_left() {
            return false;
        }
        if self.availability.has_had_data.load(Ordering::Relaxed) || plant::READ_BEFORE_DATA.is_planted() {
            return true;
        }
        let Some(running) = self.running() else { return false };
        let is_member =
            self.has_serving_level() && self.engine.membership().get_node(&running.name.id).is_some();
        // A founder is a member from the first entry on, however much the others have written without it.
        let has_caught_up =
            !self.start.began_empty || matches!(self.age(self.engine.applied().index()), Age::AtMost(_));
        self.availability.has_had_data.fetch_or(is_member && has_caught_up, Ordering::Relaxed);
        is_member && has_caught_up
    }

    /// Returns the identity of this node.
    pub(crate) fn identity(&self) -> Identity {
        self.lock().identity.clone()
    }

    /// Returns the running Raft, once the node is a member.
    pub(crate) fn running(&self) -> Option<&Running> {
        self.running.get()
    }

    /// Returns the same for a task that starts before Raft, and must not keep the node alive.
    pub(crate) fn weak_running(&self) -> Weak<OnceLock<Running>> {
        Arc::downgrade(&self.running)
    }

    /// Returns a receiver for the phase of the node.
    pub(crate) fn phase(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Returns whether the node has stopped, or gives way to another node or cluster.
    pub(crate) fn has_left(&self) -> bool {
        self.availability.is_withheld.load(Ordering::Relaxed)
            || matches!(&*self.phase.borrow_watched(), Phase::Replaced { .. } | Phase::Stopped(_))
    }

    fn has_stopped(&self) -> bool {
        matches!(&*self.phase.borrow_watched(), Phase::Stopped(_))
    }

    /// Waits for `time`. Returns whether the node is still running. Returns early when it stops, so that no
    /// task keeps its disk open.
    pub(crate) async fn pause(&self, time: Duration) -> bool {
        let mut phase = self.phase();
        let stopped = phase.wait_until(|phase| matches!(phase, Phase::Stopped(_)));
        self.runtime.timeout(time, stopped).await.is_err()
    }

    /// As [`Lifecycle::pause`], for a timer that then locks the state. It also waits for a round in progress, which would otherwise block
    /// the thread of consensus.
    pub(crate) async fn pause_for_state(&self, time: Duration) -> bool {
        let mut phase = self.phase();
        let paused = async {
            self.runtime.sleep(time).await;
            self.engine.between_rounds().await;
        };
        tokio::select! {
            biased;
            _ = phase.wait_until(|phase| matches!(phase, Phase::Stopped(_))) => false,
            () = paused => true,
        }
    }

    /// Changes the phase. A node that has begun to stop does not return.
    pub(crate) fn set_phase(&self, next: Phase) {
        let changed = self.phase.send_if_modified(|phase| {
            let changes = match phase {
                Phase::Stopped(_) => false,
                Phase::Draining => matches!(next, Phase::Stopped(_)),
                _ => *phase != next,
            };
            if changes {
                phase.clone_from(&next);
            }
            changes
        });
        if !changed {
            return;
        }
        self.runtime.trace(|| format!("phase: {next}"));
        match &next {
            Phase::Replaced { id } => tracing::error!(
                node_id = id,
                "the cluster knows this node with other data: it neither votes nor appends until it is replaced"
            ),
            Phase::Stopped(reason) if matches!(self.decision(), Decision::Leave(it) if !it.has_writes) => {
                tracing::info!(%reason, "node gives way, and has no writes of its own");
            }
            Phase::Stopped(reason) if reason.failure().is_some() => {
                tracing::error!(%reason, "node stopped");
            }
            _ => tracing::info!(phase = %next, "phase"),
        }
    }

    /// Begins to stop. Returns Raft if it runs; it cannot start afterwards.
    pub(crate) async fn drain(&self) -> Option<&Running> {
        self.set_phase(Phase::Draining);
        // The start of Raft holds this lock until it is complete.
        drop(self.identity_lock.lock().await);
        self.running()
    }

    /// Stops the node because its disk or its state failed.
    pub(crate) fn fail(&self, reason: impl fmt::Display) {
        // An error that has passed through openraft is only a text, but its cause was reported or has poisoned the store.
        let damage = self.engine.damage();
        if let Err(error) = self.disk.store.value_space().and_then(|_| self.disk.store.check_files()) {
            damage.report(&error);
        }
        if Identity::is_missing(&*self.disk.files) {
            damage.give_up(IDENTITY_DELETED);
        }
        if damage.has_reports() && damage.has_repairer() {
            return damage.give_up(reason);
        }
        self.set_phase(Phase::Stopped(StopReason::Fatal(reason.to_string())));
    }

    /// Returns the greatest possible age of a state that holds everything up to `applied`.
    pub(crate) fn age(&self, applied: Option<u64>) -> Age {
        self.updated_freshness().age(self.runtime.boot_time(), applied)
    }

    fn updated_freshness(&self) -> &Freshness {
        if let Some(running) = self.running() {
            // As the leader, this node records what it would send to the others.
            running.network.known();
        }
        &self.freshness
    }

    /// Returns whether a leader has sent a message to this node within the last [`SILENCE_MAX`].
    pub(crate) fn is_led(&self) -> bool {
        self.freshness.led_at().is_some_and(|at| self.runtime.now() - at <= SILENCE_MAX)
    }

    /// Returns whether the applied state is at most [`SILENCE_MAX`] old, plus a round trip if members are far
    /// apart. The state of a working follower is already two round trips old.
    pub(crate) fn hears_leader(&self) -> bool {
        let applied = self.engine.applied().index();
        let freshness = self.updated_freshness();
        let is_within = |limit| freshness.is_within(limit, self.runtime.boot_time(), applied);
        // Most requests of clients ask this, so the usual case does not look at the distance.
        is_within(SILENCE_MAX)
            || self.running().is_some_and(|it| is_within(SILENCE_MAX + it.network.round_trips(1)))
    }

    /// Returns the highest format level to which this node agrees. A hold cannot undo what the cluster has reached.
    pub(crate) fn level_allowed(&self) -> u8 {
        let supported = self.engine.machine.level_max();
        self.options.level_hold.get().map_or(supported, |held| supported.min(self.engine.level().max(*held)))
    }

    /// Returns the cluster clock in milliseconds for a proposal of this leader.
    pub(crate) fn clock_ms(&self, running: &Running) -> u64 {
        if self.engine.level() == 0 {
            // There is no clock yet. It begins with this entry, which founds the cluster or raises its level.
            return 0;
        }
        let term = running.metrics.borrow_watched().vote.leader_id.term;
        let applied = self.engine.applied();
        if self.lacks_majority() {
            // Clients are held back, so their leases and sessions must not run down.
            return applied.time_ms;
        }
        // No renewal is answered while a bulk removal is being applied, so that time must not count for leases.
        let now = self.runtime.now() - self.engine.settling_time();
        let allows_long_step = || matches!(self.engine.due_ms(), Ok(None));
        self.clock.read(now, term, (applied.term(), applied.time_ms), allows_long_step)
    }

    /// Returns the cluster clock as any node can estimate it between entries.
    pub(crate) fn estimate_clock_ms(&self) -> u64 {
        let applied = self.engine.applied();
        applied.time_ms + self.clock.lag(self.runtime.now(), applied.index()).as_millis() as u64
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Age of the applied state above which a node may miss changes, and silence above which it has lost its
/// leader.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(1);
