//! Public API of a node, from opening its disk to its shutdown.
//!
//! The order of the steps at the start is a part of the API, because a node must know its identity before it
//! sends its first datagram. [`Boot::open`] reads its identity or creates a durable one. [`Boot::services`]
//! are merged into the services of the peer. The peer opens the socket. [`Boot::start`] starts the node.
//!
//! Only these two types name the state machine's type. Everything below them holds an `AnyMachine`, so
//! Raft is compiled once, in this crate, and not again for each machine.

mod loading;
mod notes;
pub(crate) mod rescue;
mod size;
mod space;
mod startup;
mod time;
mod watched;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use raft_types::{Learner, MemberChange, Profile, Roster, RosterChange};
use rpc_core::peer::Peer;
use rpc_core::rpc::Services;
use rpc_core::runtime::{Instant, Runtime};

use crate::background;
use crate::backup::{self, Backup};
use crate::command::Reply;
use crate::config::{CONFIGURED_ID_MAX, NodeConfig};
use crate::disk::{Disk, Space};
use crate::lifecycle::supervisor::Supervisor;
use crate::lifecycle::{Lifecycle, Running};
use crate::machine::{HistoryLimits, RowsRead, StateMachine, VersionsRead};
use crate::mvcc::{
    Applied, Compacted, Export, HistoryUse, Pin, PinError, RowChange, RowRange, WaitError, Watch,
};
use crate::network::{Network, method};
use crate::observe::measure::{Events, MemberTraffic};
use crate::observe::spans::Spans;
use crate::observe::status::{
    Condition, LogPosition, MemberStatus, Phase, Role, SessionTable, SessionsEnded, Status, StopReason, Vote,
};
use crate::observe::timings::Timings;
use crate::outcome::{
    Age, ChangeError, CloseOutcome, Consistency, Hint, NodeRefusal, OpenOutcome, Read, ReadError,
    RosterError, WriteOutcome,
};
use crate::plant;
use crate::probe::{self, Probe, ProbedEntry};
use crate::repair::donors::Dialer;
use crate::requests::defragment;
use crate::requests::learners;
use crate::requests::membership::{self, transfer_deadline, transfer_leadership};
use crate::requests::proposals::{Proposals, Waiting};
use crate::requests::propose_error::ProposeError;
use crate::requests::reads;
use crate::requests::roster;
use crate::requests::sessions;
use crate::requests::space::full_leader;
use crate::resolver::KnownAddresses;
use crate::service;
use crate::startup::StartupSettings;
use crate::state::client_command::ClientCommand;
use crate::state::levels::SERVING_LEVEL;
use crate::storage::{StartError, Storage};

/// Node that has read its identity and has not sent anything yet.
pub struct Boot<S: StateMachine> {
    lifecycle: Arc<Lifecycle>,
    proposals: Arc<Proposals>,
    machine: PhantomData<fn() -> S>,
}

impl<S: StateMachine> Boot<S> {
    /// Opens log and state on `disk`, and reads this node's identity. For an empty disk, creates a new
    /// identity, which is durable when this returns.
    ///
    /// # Errors
    /// Fails if the configuration is inconsistent, or if the disk fails, is damaged, or belongs to another
    /// node.
    pub async fn open(
        runtime: Runtime,
        disk: Disk,
        machine: Arc<S>,
        config: NodeConfig,
    ) -> Result<Self, StartError> {
        Self::open_with(runtime, disk, machine, config, StartupSettings::default()).await
    }

    /// As [`Boot::open`], with further settings.
    ///
    /// # Errors
    /// As [`Boot::open`].
    pub async fn open_with(
        runtime: Runtime,
        disk: Disk,
        machine: Arc<S>,
        config: NodeConfig,
        settings: StartupSettings,
    ) -> Result<Self, StartError> {
        check(&config)?;
        let (runtime, panics) = Supervisor::over(runtime);
        let storage = Storage::open(
            &runtime,
            &disk,
            machine,
            config.id,
            config.engine.clone(),
            settings.memory,
            settings.home.clone(),
        )
        .await?;
        let lifecycle = Arc::new(Lifecycle::new(runtime, config, settings, disk, storage));
        let watched = Arc::downgrade(&lifecycle);
        panics.report_to(move |what| {
            if let Some(lifecycle) = watched.upgrade() {
                lifecycle.set_phase(Phase::Stopped(StopReason::Fatal(what)));
            }
        });
        let proposals = Arc::new(Proposals::new(Arc::clone(&lifecycle)));
        Ok(Self { lifecycle, proposals, machine: PhantomData })
    }

    /// Keeps the cluster from going above a format level while this node is a member, so that programs which know
    /// only that level can still read its data. It cannot lower the level. Only the first call has an effect.
    ///
    /// # Errors
    /// Fails for a level below [`SERVING_LEVEL`].
    pub fn hold_level(&self, level: u8) -> Result<(), StartError> {
        if level < SERVING_LEVEL {
            return Err(StartError::Config(format!(
                "format level {level} cannot be held, because this version serves only from level {SERVING_LEVEL} on"
            )));
        }
        let _ = self.lifecycle.options.level_hold.set(level);
        Ok(())
    }

    /// Counts repairs that were made before this start.
    pub fn count_repairs(&self, count: u64) {
        self.lifecycle.engine.damage().count_repairs(count);
    }

    /// Returns the methods for other nodes, below `raft`, which must be merged into the services of the
    /// node's peer. Calls before [`Boot::start`] are refused as not executed.
    pub fn services(&self) -> Services {
        service::services(&self.lifecycle, &self.proposals)
    }

    /// Starts the node. It takes part in its cluster as soon as it knows the cluster, which [`Node::status`]
    /// shows.
    pub fn start(self, peer: Peer, resolver: Arc<dyn KnownAddresses>) -> Node<S> {
        let Self { lifecycle, proposals, machine } = self;
        for (_, address) in &lifecycle.config.members {
            // Starts the lookup, so that the addresses are known when they are needed.
            let _ = resolver.resolve(address);
        }
        let holding = peer.clone();
        let of_nodes = [&method::BESIDE_PROPOSALS[..], &method::PROPOSALS].concat();
        proposals.capacity.on_full(move |waiting| match waiting {
            Waiting::None => holding.hold_requests(None),
            Waiting::Clients => holding.hold_requests(Some(&of_nodes)),
            Waiting::All => holding.hold_requests(Some(&method::BESIDE_PROPOSALS)),
        });
        let (timers, freshness) = (lifecycle.config.timers.clone(), Arc::clone(&lifecycle.freshness));
        let lease = lifecycle.config.lease_reads.then(|| timers.lease());
        let log = lifecycle.log.clone();
        let dialer = Dialer {
            runtime: lifecycle.runtime.clone(),
            peer: peer.clone(),
            resolver: Arc::clone(&resolver),
        };
        background::damage::start(&lifecycle, dialer);
        let network = Network::new(lifecycle.runtime.clone(), timers, peer, resolver, freshness, log, lease);
        background::start(&lifecycle, &proposals);
        lifecycle.begin(Arc::new(network));
        Node { lifecycle, proposals, machine }
    }
}

/// Running node. Cheap to clone.
pub struct Node<S: StateMachine> {
    pub(crate) lifecycle: Arc<Lifecycle>,
    proposals: Arc<Proposals>,
    machine: PhantomData<fn() -> S>,
}

impl<S: StateMachine> Node<S> {
    /// Returns this node's view of itself and its cluster.
    pub fn status(&self) -> Status {
        let identity = self.lifecycle.identity();
        let phase = self.lifecycle.phase().borrow_watched().clone();
        let applied = self.lifecycle.engine.applied();
        let mut status = Status {
            id: identity.id,
            incarnation: identity.incarnation,
            cluster: identity.cluster,
            phase,
            role: Role::Learner,
            leader: None,
            vote: Vote::default(),
            last_log_index: None,
            committed: None,
            applied: applied.log_id.map(LogPosition::of),
            state_hash: applied.state_hash,
            sessions: self.lifecycle.engine.sessions().sessions,
            snapshot: None,
            purged: None,
            members: Vec::new(),
            quorum_ack_age: None,
        };
        if let Some(running) = self.lifecycle.running() {
            self.describe(running, &mut status);
        }
        if self.lifecycle.is_premature() {
            // Its Raft may have a quorum, but the node must not look ready.
            status.leader = None;
        }
        status
    }

    /// Returns the evidence of whether the cluster can rely on this node. Does not touch the disk.
    pub fn condition(&self) -> Condition {
        self.lifecycle.condition()
    }

    /// Returns the leader known to this node, if it is another node. Cheap enough to add a hint to every
    /// answer.
    pub fn other_leader(&self) -> Option<Hint> {
        self.lifecycle.running()?.other_leader()
    }

    /// Returns the address of the leader known to this node, if it is another node.
    pub fn leader_address(&self) -> Option<SocketAddr> {
        let running = self.lifecycle.running()?;
        running.network.address_of(&running.other_leader()?.address)
    }

    /// Returns the last leaders that this process has seen, oldest first.
    pub fn elections(&self) -> Vec<crate::status::Election> {
        self.lifecycle.findings.elections(self.lifecycle.runtime.now())
    }

    /// Returns the address at which this node calls the member `id`.
    pub fn member_address(&self, id: u64) -> Option<SocketAddr> {
        let running = self.lifecycle.running()?;
        let member = running.member(id)?;
        running.network.address_of(&running.network.addresses.of(member.incarnation, &member.address))
    }

    /// Returns the cluster of this node, once it is a member. Cheap.
    pub fn cluster(&self) -> Option<u128> {
        self.lifecycle.running().map(|running| running.cluster)
    }

    /// Returns the id of this node once it is a member, and the last term in which it knew a leader. Cheap.
    pub fn id_and_led_term(&self) -> Option<(u64, u64)> {
        let running = self.lifecycle.running()?;
        let metrics = running.metrics.borrow_watched();
        let vote = Vote::of(metrics.vote);
        let applied_term = || metrics.last_applied.map_or(0, |id| LogPosition::of(id).term);
        Some((running.name.id, if vote.committed { vote.term } else { applied_term() }))
    }

    /// Returns the IP address for the address of a member (`host:port`), if this node has resolved it.
    pub fn address_of(&self, address: &str) -> Option<SocketAddr> {
        self.lifecycle.running()?.network.address_of(address)
    }

    fn describe(&self, running: &Running, status: &mut Status) {
        // openraft names the last leader until it knows another one, however long that leader is silent.
        let leader = running
            .leader()
            .filter(|leader| leader.name == running.name || self.lifecycle.follows_quorum(running));
        let takes_part =
            self.lifecycle.log.stall().stalled_for().is_none() && !matches!(status.phase, Phase::Stopped(_));
        let leader = leader.filter(|_| takes_part);
        let metrics = running.metrics.borrow_watched();
        let now = self.lifecycle.runtime.now();
        status.role = match metrics.state {
            ServerState::Learner => Role::Learner,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Leader => Role::Leader,
            ServerState::Shutdown => status.role,
        };
        status.leader = leader.map(|leader| Hint { id: leader.name.id, address: leader.address });
        status.vote = Vote::of(metrics.vote);
        status.last_log_index = metrics.last_log_index;
        status.committed = metrics.local_committed.map(LogPosition::of);
        status.snapshot = metrics.snapshot.map(LogPosition::of);
        status.purged = metrics.purged.map(LogPosition::of);
        status.quorum_ack_age = metrics.last_quorum_acked.map(|at| now - at.into_inner().0);
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let matched = |id: &u64| metrics.replication.as_ref().and_then(|all| all.get(id).copied().flatten());
        let acked = |id: &u64| metrics.heartbeat.as_ref().and_then(|all| all.get(id).copied().flatten());
        let member = |(id, member): (&u64, &crate::types::Member)| MemberStatus {
            id: *id,
            incarnation: member.incarnation,
            address: member.address.clone(),
            voter: voters.contains(id),
            matched: matched(id).map(|id| id.index),
            ack_age: acked(id).map(|at| now - at.into_inner().0),
        };
        status.members = metrics.membership_config.nodes().map(member).collect();
    }

    /// Returns the events since the start.
    pub fn events(&self) -> Events {
        Events { saves: self.lifecycle.engine.save_times(), ..self.lifecycle.log.events() }
    }

    /// Takes a sample for [`Node::member_traffic`]. Call it about once a second: a connection that is closed loses its
    /// bytes since the last sample.
    pub fn sample_member_traffic(&self) {
        if let Some(running) = self.lifecycle.running() {
            running.network.sample_traffic();
        }
    }

    /// Returns the traffic with the other members up to the last sample, by their ids.
    pub fn member_traffic(&self) -> BTreeMap<u64, MemberTraffic> {
        self.lifecycle.running().map(|running| running.network.traffic.read()).unwrap_or_default()
    }

    /// Returns the smoothed round trip times to the connected members, by their ids. Only a leader's are all current.
    pub fn member_round_trips(&self) -> BTreeMap<u64, Duration> {
        self.lifecycle.running().map(|running| running.network.member_round_trips()).unwrap_or_default()
    }

    /// Returns the recent times of syncs, rounds and writes.
    pub fn timings(&self) -> &Timings {
        self.lifecycle.log.timings()
    }

    /// Returns the number of versioned rows that exist, in constant time.
    pub fn row_count(&self) -> usize {
        self.lifecycle.engine.row_count()
    }

    /// Returns the number of proposals that are not answered yet.
    pub fn proposals_pending(&self) -> usize {
        self.proposals.capacity.count()
    }

    /// Returns the space on the file system that holds the data.
    ///
    /// # Errors
    /// Fails if the system does not tell it.
    pub fn space(&self) -> std::io::Result<Space> {
        self.lifecycle.disk.space()
    }

    /// Returns the id of the leader if it refuses writes because its disk is full, and says so until `deadline`.
    pub async fn full_leader(&self, deadline: Instant) -> Option<u64> {
        self.enter(full_leader(&self.lifecycle.space, self.lifecycle.running()?, deadline)).await
    }

    /// Gives the space of removed rows back to the file system, and returns when that is done. The node serves
    /// meanwhile. It also does this by itself, but later.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn defragment(&self) -> std::io::Result<()> {
        defragment::run(&self.lifecycle).await
    }

    /// Sets the time between the beginnings of two passes in which the node reads all its data again. Default: a day.
    pub fn set_scrub_interval(&self, interval: Duration) {
        *self.lifecycle.options.scrub_interval.lock() = Some(interval);
    }

    /// Returns the steps of traced requests on this node.
    pub fn spans(&self) -> &Spans {
        &self.lifecycle.spans
    }

    /// Returns details for tests, together with the fields of `status` from the same moment.
    pub fn probe(&self, status: &Status) -> Probe {
        Probe {
            vote: status.vote,
            vote_saved: self.lifecycle.log.vote_saved(),
            last_log_index: status.last_log_index,
            committed: status.committed,
            applied: status.applied,
            state_hash: status.state_hash,
            purged: status.purged,
        }
    }

    /// Returns at most `count` log entries from index `from` on. Entries that are purged or do not exist yet
    /// are missing.
    ///
    /// # Errors
    /// Fails if the disk fails or an entry is damaged.
    pub fn probe_log(&self, from: u64, count: u64) -> std::io::Result<Vec<ProbedEntry>> {
        probe::entries(&self.lifecycle.log, from, count)
    }

    /// Waits until `condition` is true, until `deadline` at most. Returns the last status.
    ///
    /// # Errors
    /// Returns the status at the deadline.
    pub async fn wait_for(
        &self,
        condition: impl Fn(&Status) -> bool + Send,
        deadline: Instant,
    ) -> Result<Status, Box<Status>> {
        let runtime = &self.lifecycle.runtime;
        loop {
            let mut phase = self.lifecycle.phase();
            let mut metrics = self.lifecycle.running().map(|running| running.metrics.clone());
            if let Some(metrics) = &mut metrics {
                // A clone has seen as few values as its original. The current value, which is read below,
                // must not wake it.
                drop(metrics.borrow_and_update());
            }
            let status = self.status();
            if condition(&status) {
                return Ok(status);
            }
            if runtime.now() >= deadline {
                return Err(Box::new(status));
            }
            // If either channel ends, the node has stopped. The condition may become true then, or the
            // deadline passes.
            let change = async {
                match &mut metrics {
                    Some(metrics) => metrics.changed().await,
                    None => phase.changed().await,
                }
            };
            // The applied index can change without a notification, so it is checked regularly.
            let look = (runtime.now() + LOOK_INTERVAL).min(deadline);
            if runtime.timeout_at(look, change).await.is_ok_and(|changed| changed.is_err()) {
                runtime.sleep_until(look).await;
            }
        }
    }

    /// Waits until the node has stopped. After any reason except [`StopReason::Shutdown`], the process must
    /// end.
    pub async fn stopped(&self) -> StopReason {
        let mut phase = self.lifecycle.phase();
        loop {
            if let Phase::Stopped(reason) = &*phase.borrow_watched() {
                return reason.clone();
            }
            if phase.changed().await.is_err() {
                return StopReason::Shutdown;
            }
        }
    }

    /// Opens a session. Repeated calls with the same `nonce` return the same session.
    pub async fn open_session(&self, nonce: u128, deadline: Instant) -> OpenOutcome {
        if !sessions::has_memory_for(&self.lifecycle.engine, nonce) {
            return OpenOutcome::SessionsFull;
        }
        match self.settle(ClientCommand::Open { nonce }, deadline).await {
            Ok(Reply::Opened { session }) => OpenOutcome::Opened { session },
            Ok(Reply::SessionsFull) => OpenOutcome::SessionsFull,
            Err(ProposeError::Refused(refusal)) => OpenOutcome::Refused(refusal),
            _ => OpenOutcome::Unknown,
        }
    }

    /// As [`Node::open_session`], but with a shorter session lifetime while the table is more than half full.
    /// Also returns that lifetime. The client must know it, because the leader ends the session soon after
    /// it.
    pub async fn open_session_with_lifetime(
        &self,
        nonce: u128,
        deadline: Instant,
    ) -> (OpenOutcome, Duration) {
        let (nonce, lifetime) = sessions::place(&self.lifecycle.engine, nonce);
        (self.open_session(nonce, deadline).await, lifetime)
    }

    /// Returns the nonce with which a session was opened, as far as this node has applied the log.
    pub fn session_nonce(&self, session: u64) -> Option<u128> {
        self.lifecycle.engine.look_at_sessions(|table| table.find(session).map(|session| session.nonce))
    }

    /// Returns the size of the session table, and up to `count` sessions, starting with the one unused for
    /// the longest time.
    pub fn sessions(&self, count: usize) -> SessionTable {
        sessions::list(&self.lifecycle, count)
    }

    /// Ends the session with this id, if there is one, whichever client uses it.
    ///
    /// # Errors
    /// Fails if no quorum answered in time.
    pub async fn end_session(&self, session: u64, deadline: Instant) -> Result<SessionsEnded, ReadError> {
        self.enter(sessions::end_one(&self.lifecycle, &self.proposals, session, deadline)).await
    }

    /// Ends sessions that have not been used for `unused`, starting with the one unused for the longest time,
    /// until `deadline`. The outcomes of their writes can no longer be resolved.
    ///
    /// # Errors
    /// Fails if no quorum answered in time.
    pub async fn end_unused_sessions(
        &self,
        unused: Duration,
        deadline: Instant,
    ) -> Result<SessionsEnded, ReadError> {
        self.enter(sessions::end_unused(&self.lifecycle, &self.proposals, unused, deadline)).await
    }

    /// Closes a session and removes its records.
    pub async fn close_session(&self, session: u64, deadline: Instant) -> CloseOutcome {
        match self.settle(ClientCommand::Close { session }, deadline).await {
            Ok(Reply::Closed | Reply::SessionExpired) => CloseOutcome::Closed,
            Err(ProposeError::Refused(refusal)) => CloseOutcome::Refused(refusal),
            _ => CloseOutcome::Unknown,
        }
    }

    /// Writes `body` exactly once, however often (session, sequence) is requested. `floor` means that the
    /// client has received all answers with a lower sequence. A node that is not the leader forwards the
    /// write. Like a read, it may take until `deadline`, so a server subtracts the time that its own answer needs.
    pub async fn write(
        &self,
        session: u64,
        sequence: u64,
        floor: u64,
        body: Bytes,
        deadline: Instant,
    ) -> WriteOutcome {
        self.settle(ClientCommand::Write { session, sequence, floor, body }, deadline).await.into()
    }

    /// As [`Node::write`], but only on the leader, and with a body that `make` creates from the state to which
    /// it will be applied. Only writes of less than 16 KiB, and work such as the ends of leases, may change
    /// that state in between. All larger writes wait, so use it rarely.
    pub async fn write_alone(
        &self,
        (session, sequence, floor): (u64, u64, u64),
        make: impl FnOnce(&dyn VersionsRead) -> std::io::Result<Bytes> + Send,
        deadline: Instant,
    ) -> WriteOutcome {
        self.enter(self.proposals.propose_alone((session, sequence, floor), make, deadline)).await.into()
    }

    /// Settles the outcome of (session, sequence): returns the recorded outcome, or rolls the write back
    /// permanently.
    pub async fn resolve(&self, session: u64, sequence: u64, deadline: Instant) -> WriteOutcome {
        // The caller has only a token, so it does not know the floor.
        self.settle(ClientCommand::Resolve { session, sequence, floor: 0 }, deadline).await.into()
    }

    fn settle(
        &self,
        command: ClientCommand,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ProposeError>> {
        self.proposals.settle(command, deadline)
    }

    /// Returns whether this node reaches a leader that a quorum follows, so that writes waiting here can be
    /// settled. Answers by `deadline`.
    pub async fn is_led(&self, deadline: Instant) -> bool {
        reads::is_led(&self.lifecycle, &self.proposals, deadline).await
    }

    /// Returns the approximate memory use in bytes of the index of versioned rows. It is about the same on
    /// all nodes, and grows with the number and size of the keys.
    pub fn index_size(&self) -> usize {
        self.lifecycle.engine.index_size()
    }

    /// Returns the size in bytes of the keys and values of the versioned rows that exist.
    pub fn content_size(&self) -> u64 {
        self.lifecycle.engine.content_size()
    }

    /// Returns the format level of the applied state. The node takes writes and linearizable reads from [`SERVING_LEVEL`] on.
    pub fn level(&self) -> u8 {
        self.lifecycle.engine.level()
    }

    /// Returns the [mark](VersionsRead::mark) of the applied state, without locking that state.
    pub fn mark(&self) -> u8 {
        self.lifecycle.engine.mark()
    }

    /// Sets the limits of the cluster's history while this node is the leader. Only the
    /// first call has an effect. All members should have the same limits: those of the leader apply.
    pub fn limit_history(&self, limits: HistoryLimits) {
        let _ = self.lifecycle.options.history.limits.set(limits);
    }

    /// As [`Node::limit_history`], for the age alone. The history then still keeps its last minutes beyond the
    /// default size.
    pub fn limit_history_age(&self, age_ms_max: u64) {
        let _ = self.lifecycle.options.history.age_ms_max.set(age_ms_max);
    }

    /// Sets the memory in bytes that this node has for the last minutes of the history. Only the first call has an
    /// effect. Default: 128 MiB.
    pub fn limit_history_memory(&self, memory_max: u64) {
        let _ = self.lifecycle.options.history.memory_max.set(memory_max);
    }

    /// Returns the size of the history, and what limits it.
    pub fn history_use(&self) -> HistoryUse {
        self.lifecycle.engine.history_use()
    }

    /// Returns the limits of the cluster's history.
    pub fn history_limits(&self) -> HistoryLimits {
        self.lifecycle.engine.history_limits()
    }

    /// Returns the level that [`Boot::hold_level`] has set.
    pub fn level_hold(&self) -> Option<u8> {
        self.lifecycle.options.level_hold.get().copied()
    }

    /// Applies a command without a session, at least once. It may be applied several times, so repeating it
    /// must have no further effect.
    pub async fn submit(&self, body: Bytes, deadline: Instant) -> WriteOutcome {
        self.settle(ClientCommand::Submit { body }, deadline).await.into()
    }

    /// Makes large requests of clients wait at their senders, or ends that. For a service that holds many writes
    /// which it has not proposed yet.
    pub fn hold_clients(&self, are_held: bool) {
        self.proposals.capacity.set_backlog(are_held);
    }

    /// Reads rows of the state machine at one revision.
    ///
    /// # Errors
    /// Fails if no quorum confirmed a linearizable read in time, if a stale one would lack a write that this node has
    /// answered, or if the disk failed. If a row on the disk is damaged, this read fails, and the node repairs the row or stops.
    pub async fn read<T: Send>(
        &self,
        consistency: Consistency,
        deadline: Instant,
        read: impl FnOnce(&dyn RowsRead) -> std::io::Result<T> + Send,
    ) -> Result<Read<T>, ReadError> {
        self.read_versions(consistency, deadline, |rows| read(rows)).await
    }

    /// As [`Node::read`], with the versioned rows.
    ///
    /// # Errors
    /// As [`Node::read`].
    pub async fn read_versions<T: Send>(
        &self,
        consistency: Consistency,
        deadline: Instant,
        read: impl FnOnce(&dyn VersionsRead) -> std::io::Result<T> + Send,
    ) -> Result<Read<T>, ReadError> {
        let torn = self.prepare_read(consistency, deadline).await?;
        let (value, applied) = self.lifecycle.engine.read_versions(|rows, applied| (read(rows), *applied));
        let value = value
            .inspect_err(|error| self.lifecycle.engine.damage().report(error))
            .map_err(ReadError::Disk)?;
        Ok(self.finish_read(consistency, value, torn.unwrap_or(applied)))
    }

    /// As a stale [`Node::read_versions`] that never waits, and so may lack writes that this node has answered.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub fn read_applied<T>(
        &self,
        read: impl FnOnce(&dyn VersionsRead) -> std::io::Result<T>,
    ) -> std::io::Result<T> {
        self.look(|rows, _| read(rows)).inspect_err(|error| self.lifecycle.engine.damage().report(error))
    }

    /// Makes stale reads include a write that another node has just answered for this one, outside [`Node::write`].
    pub fn note_relayed_write(&self) {
        self.proposals.own_writes.note_unplaced(self.lifecycle.runtime.boot_time());
    }

    /// Returns the revision that a stale read will have at least. This node may not have applied it yet.
    pub fn stale_revision(&self) -> u64 {
        self.proposals.own_writes.revision(&self.lifecycle)
    }

    /// Waits until the state is fresh enough for a read. Returns a watermark only for a planted bug.
    async fn prepare_read(
        &self,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Option<Applied>, ReadError> {
        match consistency {
            Consistency::Linearizable => reads::catch_up(&self.lifecycle, &self.proposals, deadline).await?,
            Consistency::Stale => reads::prepare_stale(&self.lifecycle, &self.proposals, deadline).await?,
        }
        if !plant::READ_TORN.is_planted() {
            return Ok(None);
        }
        let torn = self.lifecycle.engine.applied();
        self.lifecycle.runtime.sleep(Duration::from_millis(2)).await;
        Ok(Some(torn))
    }

    /// Adds revision and age to a value that was read at `applied`.
    fn finish_read<T>(&self, consistency: Consistency, value: T, applied: Applied) -> Read<T> {
        let age = match consistency {
            Consistency::Linearizable => Age::Linearizable,
            Consistency::Stale => self.lifecycle.age(applied.index()),
        };
        Read { value, revision: applied.revision, age }
    }

    /// Calls `look` with the rows and the watermark of the state that this node has applied. No entry is
    /// applied in the meantime, so keep it short.
    pub fn look<R>(&self, look: impl FnOnce(&dyn VersionsRead, &Applied) -> R) -> R {
        self.lifecycle.engine.read_versions(look)
    }

    /// Pins the revision of the state that this node has applied. Must not be called inside a read.
    pub fn pin(&self) -> Pin {
        self.lifecycle.engine.pin()
    }

    /// Pins a revision, which may be one that this node has not reached yet. Must not be called inside a read.
    ///
    /// # Errors
    /// Fails if the revision is not in the history.
    pub fn pin_at(&self, revision: u64) -> Result<Pin, Compacted> {
        self.lifecycle.engine.pin_at(revision)
    }

    /// Pins the changes after a revision, for a reader that can do without the state at that revision
    /// ([`Pin::has_state`]). The pin is at the next revision if that has changed nothing. Must not be called inside a read.
    ///
    /// # Errors
    /// Fails if some of the changes are not known.
    pub fn pin_changes_after(&self, revision: u64) -> Result<Pin, Compacted> {
        self.lifecycle.engine.pin_changes_after(revision)
    }

    /// As [`Node::look`], with a history that reaches back to `pin` at least.
    ///
    /// # Errors
    /// Fails if the pin is lost, or if the disk failed. If a row on the disk is damaged, the node repairs it or stops.
    pub fn read_pinned<T>(
        &self,
        pin: &Pin,
        read: impl FnOnce(&dyn VersionsRead) -> std::io::Result<T>,
    ) -> Result<T, PinError> {
        let found = self.lifecycle.engine.read_pinned(pin, read);
        if let Err(PinError::Disk(error)) = &found {
            self.lifecycle.engine.damage().report(error);
        }
        found
    }

    /// Calls `each` with every change of the machine's plain rows after `revision`, in order, until it
    /// breaks. Returns the last revision whose changes were all passed to `each`. No entry is applied in the
    /// meantime, so keep it short.
    ///
    /// # Errors
    /// Fails if this node no longer has all of the changes.
    pub fn changes(
        &self,
        revision: u64,
        each: impl FnMut(&RowChange) -> ControlFlow<()>,
    ) -> Result<u64, Compacted> {
        self.lifecycle.engine.changes(revision, each)
    }

    /// Starts to wait for a change of `rows` after `revision`. A caller that then checks the
    /// [changes](Self::changes) and finds none will not miss any. Returns `None` if
    /// [`WATCHES_MAX`](crate::mvcc::WATCHES_MAX) watches are already waiting.
    pub fn watch(&self, rows: RowRange, revision: u64) -> Option<Watch<'_>> {
        self.note_watchers();
        self.lifecycle.engine.watch(rows, revision)
    }

    /// Returns whether this node heard from a leader within the last second, plus a round trip if members
    /// are far apart. If not, it may miss changes, and wakes all watches every 500 ms.
    pub fn hears_leader(&self) -> bool {
        self.lifecycle.hears_leader()
    }

    /// Waits until the entry at `index` is applied.
    ///
    /// # Errors
    /// Fails if too many callers are waiting.
    pub async fn wait_applied(&self, index: u64) -> Result<(), WaitError> {
        self.lifecycle.engine.wait_applied(index).await
    }

    /// Changes the membership or the leader. Waits for a leader if there is none. Returns the id of the new
    /// member, of the removed one, or of the new leader.
    ///
    /// # Errors
    /// Fails if the cluster would lose its quorum, if the given node is not suitable, or if the change was
    /// not completed in time. It is safe to repeat.
    pub async fn change(&self, change: MemberChange, deadline: Instant) -> Result<u64, ChangeError> {
        self.enter(membership::change(&self.lifecycle, &self.proposals, change, deadline)).await
    }

    /// Returns the members with their names and URLs, as far as this node has applied the log.
    pub fn roster(&self) -> Roster {
        roster::roster(&self.lifecycle)
    }

    /// Returns the [id of the member](crate::RosterMember::id) to which a node belongs. Cheap.
    pub fn member_id(&self, node: u64) -> u64 {
        self.lifecycle.engine.member_id(node)
    }

    /// Sets the name and the URLs of this node, which it writes to the log. Only the first call has an effect.
    pub fn publish(&self, profile: Profile) {
        let _ = self.lifecycle.options.profile.set(profile);
    }

    /// Changes the roster, and returns the id of the member. Waits for a leader if there is none. Requires format
    /// level 7.
    ///
    /// # Errors
    /// Fails if the change does not fit the members, if the cluster would lose its quorum, or if the change was not
    /// completed in time.
    pub async fn change_roster(&self, change: RosterChange, deadline: Instant) -> Result<u64, RosterError> {
        self.enter(roster::change(&self.lifecycle, &self.proposals, change, deadline)).await
    }

    /// Returns the progress of the members that receive the state: those without a vote, and voters that
    /// receive a snapshot. A node that is not the leader asks the leader.
    ///
    /// # Errors
    /// Fails if no leader answers.
    pub async fn learners(&self, deadline: Instant) -> Result<Vec<Learner>, NodeRefusal> {
        self.enter(learners::learners(&self.lifecycle, &self.proposals, deadline)).await
    }

    /// Returns a snapshot that contains every write that was answered before this call, and no history that the machine has
    /// compacted. Writes one if necessary.
    ///
    /// # Errors
    /// Fails if no quorum confirmed the freshness of the state in time, if the snapshot was not written in
    /// time, or if the disk failed.
    pub async fn backup(&self, deadline: Instant) -> Result<Backup, ReadError> {
        self.enter(backup::take(&self.lifecycle, &self.proposals, deadline)).await
    }

    /// Starts an export of the machine's rows that contains every write that was answered before this call.
    ///
    /// # Errors
    /// Fails if no quorum confirmed the freshness of the state in time, or if the disk failed.
    pub async fn export(&self, deadline: Instant) -> Result<Export, ReadError> {
        self.enter(backup::export(&self.lifecycle, &self.proposals, deadline)).await
    }

    /// As [`Node::export`], for the state that this node has applied. It needs no quorum, and may be outdated.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub async fn export_own(&self) -> Result<Export, ReadError> {
        self.enter(async { self.lifecycle.engine.snapshots.export().await.map_err(ReadError::Disk) }).await
    }

    /// Returns up to `length` bytes at `offset` of a snapshot that [`Node::backup`] returned. Returns no
    /// bytes after its end.
    ///
    /// # Errors
    /// Fails with `NotFound` if newer snapshots have replaced it; otherwise with the error of the disk.
    pub fn read_backup(&self, name: &str, offset: u64, length: usize) -> std::io::Result<Bytes> {
        self.lifecycle.engine.snapshots.read(name, offset, length)
    }

    /// Stops the node: refuses new requests, waits for open proposals and transfers leadership for at most
    /// `grace` in total, and makes all data durable.
    pub async fn shutdown(&self, grace: Duration) {
        let lifecycle = &self.lifecycle;
        let deadline = lifecycle.runtime.now() + grace;
        self.proposals.close();
        if let Some(running) = lifecycle.drain().await {
            let settled = async {
                self.proposals.settled().await;
                // The next start knows nothing of the answered writes, so the saved state should have them. A node that
                // is cut off stops without them.
                let _ = reads::await_own_writes(lifecycle, &self.proposals, deadline).await;
            };
            // The outcome of late proposals is unknown. Their callers have been told so, or will be.
            let _ = lifecycle.runtime.timeout(grace / 2, settled).await;
            if leads_others(running) {
                // A cluster that elects no leader in this time has lost its quorum.
                let deadline = deadline.min(transfer_deadline(running));
                let handed = self.enter(transfer_leadership(running, None, deadline)).await;
                if let Err(refusal) = handed {
                    tracing::warn!(%refusal, "could not hand over leadership");
                }
            }
            let ended = self.enter(running.end()).await;
            if ended.is_err() {
                tracing::warn!("raft had already ended before the shutdown");
            }
        }
        let saved = lifecycle.engine.save();
        if let Err(error) = lifecycle.log.sync().await {
            return lifecycle.fail(error);
        }
        let copied = match saved {
            Ok(()) => lifecycle.engine.copy_index(deadline).await,
            Err(error) => Err(error),
        };
        if let Err(error) = copied {
            tracing::warn!(%error, "the next start has to read all keys");
        }
        lifecycle.set_phase(Phase::Stopped(StopReason::Shutdown));
    }

    /// Polls `future`, which calls openraft, with this node's runtime.
    fn enter<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F, S> {
        self.lifecycle.runtime.enter(future)
    }
}

impl<S: StateMachine> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self {
            lifecycle: Arc::clone(&self.lifecycle),
            proposals: Arc::clone(&self.proposals),
            machine: PhantomData,
        }
    }
}

impl<S: StateMachine> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Node")
    }
}

impl<S: StateMachine> fmt::Debug for Boot<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Boot")
    }
}

/// Returns whether this node is the leader, and another voter could take over from it.
fn leads_others(running: &Running) -> bool {
    let metrics = running.metrics.borrow_watched();
    metrics.state == ServerState::Leader && metrics.membership_config.voter_ids().nth(1).is_some()
}

/// Interval at which values without notifications are checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

fn check(config: &NodeConfig) -> Result<(), StartError> {
    let refuse = |what: String| Err(StartError::Config(what));
    let mut ids: Vec<u64> = config.members.iter().map(|(id, _)| *id).collect();
    ids.sort_unstable();
    if ids.windows(2).any(|pair| pair[0] == pair[1]) {
        return refuse("a member is listed twice".to_owned());
    }
    if ids.iter().chain([&config.id]).any(|id| *id > CONFIGURED_ID_MAX) {
        return refuse(format!("ids are numbers from 0 to {CONFIGURED_ID_MAX}"));
    }
    if !config.joining && !ids.contains(&config.id) {
        return refuse(format!("node {} is not among the members {ids:?}", config.id));
    }
    crate::lifecycle::raft_config(config).map(|_| ()).or_else(|error| refuse(error.to_string()))
}
