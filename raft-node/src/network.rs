//! Calls from this node to other members: addresses, headers, deadlines and lanes. The messages are in
//! [`messages`].
//!
//! This module only carries calls; other modules decide when to make them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use rpc_core::endpoint::Lane;
use rpc_core::peer::{Peer, PeerInfo};
use rpc_core::rpc::{CallError, CallOutcome, Code, Ctx, Remote, RpcError};
use rpc_core::runtime::{Instant, Runtime};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::addresses::Addresses;
use self::distance::Distance;
use self::messages::{Denied, Envelope, Header, KnownCommit, Supported, VERSION};
use self::pace::Pace;
use self::resolver::KnownAddresses;
use self::return_paths::{ReturnPaths, Route};
pub(crate) use self::roles::{RoleView, Roles, deposed};
use self::traffic::Traffic;
use self::transfers::Transfers;
use self::watch_notice::WatchNotice;
use crate::bootstrap::introduction::Introduction;
use crate::config::Timers;
use crate::consensus::acks::{Acks, Quorum};
use crate::consensus::freshness::Freshness;
use crate::consensus::old_copy::{LogPosition, MemberRecords};
use crate::observe::timings::Timings;
use crate::state::thread_pool::ThreadPool;
use crate::storage::identity::NodeName;
use crate::storage::log::LogStore;
use crate::types::{Member, TypeConfig};

pub(crate) mod addresses;
mod distance;
pub(crate) mod messages;
mod pace;
pub(crate) mod part_window;
pub(crate) mod raft_network;
pub mod resolver;
mod return_paths;
mod roles;
mod traffic;
pub(crate) mod transfers;
pub(crate) mod watch_notice;

/// Path of this crate's services.
pub(crate) const SERVICE: &str = "raft";

/// Number of pauses of a spare follower ([`pace`]) in the time between two heartbeats.
const PAUSES_PER_HEARTBEAT: u32 = 5;

/// Number of round trips that a request in an election may take. Followers rarely call each other, so it may
/// need one each for the handshake, the introduction and the call itself, and one more for a lost packet.
const ELECTION_ROUND_TRIPS: u32 = 4;

/// Time limits of [`Network::probe`], for the name and for the answer.
const PROBE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);

/// Names of the methods below [`SERVICE`].
pub(crate) mod method {
    use rpc_core::rpc::MethodId;

    pub(crate) const HELLO: &str = "hello";
    pub(crate) const ASSIGN: &str = "assign";
    pub(crate) const APPEND: &str = "append";
    pub(crate) const HEARTBEAT: &str = "heartbeat";
    pub(crate) const VOTE: &str = "vote";
    pub(crate) const PRE_VOTE: &str = "pre_vote";
    pub(crate) const TRANSFER: &str = "transfer_leader";
    pub(crate) const SNAPSHOT_BEGIN: &str = "snapshot.begin";
    pub(crate) const SNAPSHOT_PART: &str = "snapshot.part";
    pub(crate) const SNAPSHOT_FINISH: &str = "snapshot.finish";
    pub(crate) const ASK: &str = "ask";
    pub(crate) const ASK_ALL: &str = "ask_all";
    pub(crate) const READ_INDEX: &str = "read_index";
    pub(crate) const WITNESS: &str = "witness";
    pub(crate) const CHANGE: &str = "change";
    pub(crate) const ROSTER: &str = "roster";
    pub(crate) const PUBLISH: &str = "publish";
    pub(crate) const MARKS: &str = "marks";
    pub(crate) const LEARNERS: &str = "learners";
    pub(crate) const LEVEL: &str = "level";
    pub(crate) const SPACE: &str = "space";
    pub(crate) const HISTORY_BUDGET: &str = "history_budget";
    pub(crate) const COPY: &str = "copy";
    pub(crate) const WATCHED: &str = "watched";

    /// Ids of [`ASK`] and [`ASK_ALL`].
    pub(crate) const PROPOSALS: [MethodId; 2] = [MethodId::of("raft.ask"), MethodId::of("raft.ask_all")];
    /// Ids of all other methods. They carry no proposals of clients.
    pub(crate) const BESIDE_PROPOSALS: [MethodId; 22] = [
        MethodId::of("raft.hello"),
        MethodId::of("raft.assign"),
        MethodId::of("raft.append"),
        MethodId::of("raft.heartbeat"),
        MethodId::of("raft.vote"),
        MethodId::of("raft.pre_vote"),
        MethodId::of("raft.transfer_leader"),
        MethodId::of("raft.snapshot.begin"),
        MethodId::of("raft.snapshot.part"),
        MethodId::of("raft.snapshot.finish"),
        MethodId::of("raft.read_index"),
        MethodId::of("raft.witness"),
        MethodId::of("raft.change"),
        MethodId::of("raft.roster"),
        MethodId::of("raft.publish"),
        MethodId::of("raft.marks"),
        MethodId::of("raft.learners"),
        MethodId::of("raft.level"),
        MethodId::of("raft.space"),
        MethodId::of("raft.history_budget"),
        MethodId::of("raft.watched"),
        MethodId::of("raft.copy"),
    ];

    /// Returns whether a repeated call has no further effect.
    pub(super) fn is_idempotent(method: &str) -> bool {
        matches!(method, HELLO | ASSIGN | MARKS | LEARNERS | LEVEL | SPACE | HISTORY_BUDGET | WATCHED)
    }
}

/// openraft's metrics.
pub(crate) type Metrics = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// Sender of this node's calls to other members.
pub(crate) struct Network {
    pub(crate) runtime: Runtime,
    pub(crate) timers: Timers,
    peer: Peer,
    resolver: Arc<dyn KnownAddresses>,
    freshness: Arc<Freshness>,
    /// Log of this node, which holds its vote.
    log: LogStore,
    /// Cluster of this node and its name there, once known.
    own: OnceLock<(u128, NodeName)>,
    metrics: OnceLock<Metrics>,
    streams: AtomicU64,
    acks: Acks,
    distance: Distance,
    /// Time until which the chosen successor of a leader may need to take over.
    successor_due: Mutex<Instant>,
    /// Paces of appends and of heartbeats. A follower with a slow disk is slow for the first ones only.
    appends: Pace,
    heartbeats: Pace,
    /// Members that answer at another address than the one in the membership.
    pub(crate) addresses: Addresses,
    pub(crate) return_paths: ReturnPaths,
    /// Snapshots that this node sends.
    pub(crate) transfers: Transfers,
    snapshot_reader: ThreadPool,
    pub(crate) watch_notice: WatchNotice,
    pub(crate) traffic: Traffic,
    /// Time after sending a message that a quorum answered, during which reads use the lease. `None` disables
    /// lease reads.
    lease: Option<Duration>,
}

/// Member to call.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) name: NodeName,
    pub(crate) address: String,
}

impl Target {
    pub(crate) fn of(id: u64, member: &Member) -> Self {
        let name = NodeName { id, incarnation: member.incarnation };
        Self { name, address: member.address.clone() }
    }
}

/// Receiver of a call.
#[derive(Clone, Copy)]
enum Callee<'a> {
    /// Whoever answers at this address.
    At(&'a str),
    /// The node of this incarnation: at this address, or else on its [return path](return_paths).
    Node(u128, &'a str),
}

impl Network {
    pub(crate) fn new(
        runtime: Runtime,
        timers: Timers,
        peer: Peer,
        resolver: Arc<dyn KnownAddresses>,
        freshness: Arc<Freshness>,
        log: LogStore,
        lease: Option<Duration>,
    ) -> Self {
        let (own, metrics, streams) = (OnceLock::new(), OnceLock::new(), AtomicU64::new(0));
        let (acks, addresses, transfers) = (Acks::default(), Addresses::default(), Transfers::default());
        let [appends, heartbeats] = [timers.heartbeat / PAUSES_PER_HEARTBEAT; 2].map(Pace::new);
        Self {
            snapshot_reader: ThreadPool::new(runtime.clone(), "snapshot-send", 1),
            runtime,
            timers,
            peer,
            resolver,
            freshness,
            log,
            own,
            metrics,
            streams,
            acks,
            distance: Distance::default(),
            successor_due: Mutex::default(),
            appends,
            heartbeats,
            addresses,
            return_paths: ReturnPaths::default(),
            transfers,
            watch_notice: WatchNotice::default(),
            traffic: Traffic::default(),
            lease,
        }
    }

    /// Sets this node's name and cluster for all later messages. Only the first call has an effect.
    pub(crate) fn speak_as(&self, cluster: u128, name: NodeName) {
        // A later call would set the same values: an identity with a cluster does not change.
        let _ = self.own.set((cluster, name));
    }

    /// Sets the metrics with role and members. Only the first call has an effect.
    pub(crate) fn watch(&self, metrics: Metrics) {
        let _ = self.metrics.set(metrics);
    }

    /// Calls `method` of `target`, once.
    pub(crate) async fn call<Q: Serialize, R: DeserializeOwned + Send + 'static>(
        &self,
        target: &Target,
        method: &str,
        lane: Lane,
        deadline: Instant,
        body: Q,
    ) -> Result<R, CallError<Denied>> {
        let Some((cluster, from)) = self.own.get().copied() else {
            return Err(not_sent("this node belongs to no cluster yet"));
        };
        let header = Header { version: VERSION, cluster, from, to: target.name };
        let address = self.addresses.of(target.name.incarnation, &target.address);
        let callee = Callee::Node(target.name.incarnation, &address);
        let answer = self.send(callee, method, lane, deadline, &Envelope { header, body }).await;
        if let Err(CallError::Method(Denied::NotMe(other))) = &answer {
            self.addresses.seen_at(other.incarnation, address);
        }
        // Other methods may fail because a client allows them too little time.
        if answer.as_ref().is_err_and(is_unanswered)
            && matches!(method, method::HEARTBEAT | method::APPEND | method::VOTE | method::PRE_VOTE)
        {
            self.traffic.count_unanswered(target.name.id);
        }
        answer
    }

    /// Adds the present counters and round trip times of the members' connections to [`Network::traffic`].
    pub(crate) fn sample_traffic(&self) {
        self.traffic.sample(&self.other_addresses(), &self.peer.peers());
    }

    /// Returns the smoothed round trip time to each member that is connected.
    pub(crate) fn member_round_trips(&self) -> BTreeMap<u64, Duration> {
        let connections = self.peer.peers();
        let times = self.other_addresses().into_iter().filter_map(|(id, address)| {
            let its_own = connections.iter().filter(|it| it.established && Some(it.address) == address);
            // Heartbeats keep the estimate of the outbound connection current.
            Some((id, its_own.min_by_key(|it| it.inbound)?.rtt))
        });
        times.collect()
    }

    /// Returns the recent times of this node.
    pub(crate) fn timings(&self) -> &Timings {
        self.log.timings()
    }

    /// Returns the other members, with their addresses if these are known.
    fn other_addresses(&self) -> BTreeMap<u64, Option<SocketAddr>> {
        let (Some(metrics), Some((_, own))) = (self.metrics.get(), self.own.get()) else {
            return BTreeMap::new();
        };
        let membership = metrics.borrow_watched().membership_config.clone();
        let others = membership.nodes().filter(|(id, _)| **id != own.id).map(|(id, member)| {
            (*id, self.address_of(&self.addresses.of(member.incarnation, &member.address)))
        });
        others.collect()
    }

    /// Introduces this node to the node at `address`.
    pub(crate) async fn hello(
        &self,
        address: &str,
        introduction: &Introduction,
        deadline: Instant,
    ) -> Result<Introduction, CallError<Denied>> {
        // A name may have to be resolved when it is used for the first time.
        resolver::known(&*self.resolver, &self.runtime, address, deadline).await;
        self.send(Callee::At(address), method::HELLO, Lane::Control, deadline, introduction).await
    }

    /// As [`Network::hello`], for a node that is to become a member. If it has called this node, it is also reached that way.
    pub(crate) async fn hello_newcomer(
        &self,
        address: &str,
        introduction: &Introduction,
        deadline: Instant,
    ) -> Result<Introduction, CallError<Denied>> {
        let Some(incarnation) = self.return_paths.caller_at(address) else {
            return self.hello(address, introduction, deadline).await;
        };
        resolver::known(&*self.resolver, &self.runtime, address, deadline).await;
        // A call that was sent before the address counted as silent would wait there for all of its time.
        let mut patience = self.answer_timeout();
        loop {
            let until = deadline.min(self.runtime.now() + patience);
            let callee = Callee::Node(incarnation, address);
            match self.send(callee, method::HELLO, Lane::Control, until, introduction).await {
                Err(CallError::Rpc(error)) if error.code == Code::Timeout && until < deadline => {
                    patience *= 2
                }
                answer => return answer,
            }
        }
    }

    /// As [`Network::hello`], for a member, on any path to it.
    pub(crate) async fn hello_member(
        &self,
        target: &Target,
        introduction: &Introduction,
        deadline: Instant,
    ) -> Result<Introduction, CallError<Denied>> {
        let address = self.addresses.of(target.name.incarnation, &target.address);
        resolver::known(&*self.resolver, &self.runtime, &address, deadline).await;
        let callee = Callee::Node(target.name.incarnation, &address);
        self.send(callee, method::HELLO, Lane::Control, deadline, introduction).await
    }

    /// Introduces this node to the one that called it, over the connection of that call.
    pub(crate) async fn hello_back(
        &self,
        caller: &Remote,
        introduction: &Introduction,
        deadline: Instant,
    ) -> Result<Introduction, CallError<Denied>> {
        let service = caller.at(SERVICE);
        service.call(method::HELLO, introduction).deadline(deadline).lane(Lane::Control).once().await
    }

    /// Returns the highest format level that `target` supports, or `None` if it does not answer that until
    /// `deadline`.
    pub(crate) async fn level_of(&self, target: &Target, deadline: Instant) -> Option<Supported> {
        let address = self.addresses.of(target.name.incarnation, &target.address);
        let callee = Callee::Node(target.name.incarnation, &address);
        let answer = self.send(callee, method::LEVEL, Lane::Control, deadline, &()).await;
        // Another node may use this address by now.
        answer.ok().filter(|it: &Supported| it.incarnation == target.name.incarnation)
    }

    /// Returns whether a node at the address of `target` answers until `deadline`.
    pub(crate) async fn reaches(&self, target: &Target, deadline: Instant) -> bool {
        let address = self.addresses.of(target.name.incarnation, &target.address);
        let callee = Callee::Node(target.name.incarnation, &address);
        match self.send::<_, Supported>(callee, method::LEVEL, Lane::Control, deadline, &()).await {
            Ok(answer) => answer.incarnation == target.name.incarnation,
            // A node that repairs its data refuses the call.
            Err(error) => !is_unanswered(&error),
        }
    }

    async fn send<Q: Serialize, R: DeserializeOwned + Send + 'static>(
        &self,
        callee: Callee<'_>,
        method: &str,
        lane: Lane,
        deadline: Instant,
        message: &Q,
    ) -> Result<R, CallError<Denied>> {
        let (Callee::At(address) | Callee::Node(_, address)) = callee;
        let Some(socket) = self.resolver.resolve(address) else {
            return Err(not_sent(format_args!("address of {address} not known yet")));
        };
        let Route { remote, suspect } = match callee {
            Callee::At(_) => Route::plain(self.peer.remote(socket)),
            Callee::Node(incarnation, _) => {
                self.return_paths.route(&self.peer, incarnation, socket, self.runtime.now())
            }
        };
        let service = remote.at(SERVICE);
        let call = || service.call(method, message).deadline(deadline).lane(lane).once();
        match call().await {
            // The receiver was restarted since it last answered, which only the first message reveals.
            Err(CallError::Rpc(error))
                if method::is_idempotent(method)
                    && (error.code, error.outcome) == (Code::ConnectionLost, CallOutcome::Unknown) =>
            {
                call().await
            }
            Err(error) if is_elsewhere(&error) => {
                self.resolver.unanswered(address, socket);
                if let (Callee::Node(incarnation, _), CallError::Method(_)) = (callee, &error) {
                    self.return_paths.note_misled(incarnation, socket, self.runtime.now());
                }
                Err(error)
            }
            Ok(answer) => {
                // The other two methods are answered by any node.
                if let Some(clone) = suspect.filter(|_| !matches!(method, method::HELLO | method::LEVEL)) {
                    self.return_paths.note_clone(clone);
                }
                Ok(answer)
            }
            answer => answer,
        }
    }

    /// As [`Network::hello`], but looks a name up again first.
    pub(crate) async fn hello_anew(
        &self,
        address: &str,
        introduction: &Introduction,
        deadline: Instant,
    ) -> Option<Introduction> {
        self.runtime.timeout_at(deadline, self.resolver.renew(address)).await.ok()?;
        self.hello(address, introduction, deadline).await.ok()
    }

    /// As [`Network::hello`], for an address that probably does not exist.
    pub(crate) async fn probe(&self, address: &str, introduction: &Introduction) -> Option<Introduction> {
        let socket =
            self.runtime.timeout(PROBE_LOOKUP_TIMEOUT, self.resolver.look_up_once(address)).await.ok()??;
        self.hello_back(&self.peer.remote(socket), introduction, self.runtime.now() + PROBE_TIMEOUT)
            .await
            .ok()
    }

    /// Returns whether some address is silent, while the caller of `ctx` is unknown and at no member's address.
    pub(crate) fn may_lack_path(&self, ctx: &Ctx) -> bool {
        !self.peer.silent_addresses().is_empty()
            && ctx.caller.connection().is_some_and(|connection| !self.return_paths.has(connection))
            && !self.other_addresses().values().any(|address| *address == Some(ctx.address))
    }

    /// Returns whether `address` is that of this node's socket.
    pub(crate) fn is_own(&self, address: &str) -> bool {
        self.address_of(address) == Some(self.peer.local_addr())
    }

    /// Returns the socket address of a member's `address`, if it is known.
    pub(crate) fn address_of(&self, address: &str) -> Option<SocketAddr> {
        self.resolver.resolve(address)
    }

    /// Returns the time to add to a timeout that must cover `count` round trips to any member. It is zero
    /// unless a member is far away ([`distance`]).
    pub(crate) fn round_trips(&self, count: u32) -> Duration {
        self.distance.round_trip(self.runtime.now(), || self.measure_round_trip()) * count
    }

    /// Returns the time within which every working member answers a message, even if one packet is lost.
    pub(crate) fn answer_timeout(&self) -> Duration {
        self.timers.election_max + self.round_trips(2)
    }

    /// Returns the leader that this node followed before its start, until its vote changes. openraft does not
    /// know that leader, because the log reports the vote as uncommitted.
    pub(crate) fn leader_before_start(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
        let saved = self.log.bounds().vote?;
        let is_hidden =
            saved.committed && !metrics.vote.committed && saved.leader_id == metrics.vote.leader_id;
        let leader = saved.leader_id.node_id;
        (is_hidden && leader != metrics.id).then_some(leader)
    }

    /// Records that the leader has asked a successor to take over.
    pub(crate) fn expect_successor(&self) {
        let due = self.runtime.now() + self.round_trips(ELECTION_ROUND_TRIPS);
        *self.successor_due.lock() = due;
    }

    /// Returns whether a distant successor may still be taking over. This node then takes no part in pre-votes:
    /// members that are close to each other would elect one of them before the successor has their votes.
    pub(crate) fn awaits_successor(&self) -> bool {
        self.runtime.now() < *self.successor_due.lock()
    }

    /// Returns the longest round trip to a member that is far away, or zero if there is none. The connection
    /// to a lost leader still counts for some seconds, so a candidate has an estimate before it has called
    /// the other voters.
    fn measure_round_trip(&self) -> Duration {
        let Some(metrics) = self.metrics.get() else { return Duration::ZERO };
        let mut far = self.peer.peers();
        far.retain(|peer| distance::is_far(peer.rtt));
        if far.is_empty() {
            return Duration::ZERO;
        }
        // The other peers are clients.
        let membership = metrics.borrow_watched().membership_config.clone();
        let of_members = membership.nodes().flat_map(|(_, member)| self.connections_with(member, &far));
        of_members.map(|peer| peer.rtt).max().unwrap_or_default()
    }

    /// Returns those of `connections` that lead to `member`.
    fn connections_with<'a>(
        &self,
        member: &Member,
        connections: &'a [PeerInfo],
    ) -> impl Iterator<Item = &'a PeerInfo> + use<'a> {
        let address = self.address_of(&self.addresses.of(member.incarnation, &member.address));
        let back = self.return_paths.connection_of(member.incarnation);
        connections.iter().filter(move |it| Some(it.address) == address || Some(it.connection) == back)
    }

    /// Returns the number of a new stream of appends. It is higher than all earlier ones.
    fn stream(&self) -> u64 {
        self.streams.fetch_add(1, Ordering::Relaxed)
    }

    /// Waits until a follower may get its next message. This node needs `own_time` to accept one itself.
    async fn pause(&self, pace: &Pace, member: u64, own_time: Duration) {
        let (Some(metrics), Some((_, own))) = (self.metrics.get(), self.own.get()) else { return };
        let membership = metrics.borrow_watched().membership_config.clone();
        let voters = membership.membership().get_joint_config();
        if let Some(end) = pace.pause(member, self.runtime.now(), (own.id, own_time), voters) {
            let _ = self.runtime.timeout_at(end, pace.resumed.notified()).await;
        }
    }

    /// Returns the followers that answer heartbeats, the fastest first. Before each is the time at which its answer to a call would be late.
    pub(crate) fn fastest_followers(&self) -> Vec<(Instant, u64)> {
        self.heartbeats.fastest(self.runtime.now())
    }

    /// Records that a follower serves a linearizable read, which waits for the entries up to `index` and their commit.
    pub(crate) fn reads_at(&self, member: u64, index: Option<u64>) {
        for pace in [&self.appends, &self.heartbeats] {
            pace.reads(member, index, self.runtime.now());
        }
    }

    /// Records that clients watch changes at a follower, which therefore learns of each commit at once.
    pub(crate) fn watched_at(&self, member: u64) {
        self.appends.watched(member, self.runtime.now());
    }

    /// Returns the number of the last message to a follower.
    pub(crate) fn last_sent(&self) -> u64 {
        self.acks.last()
    }

    /// Returns the newest message that a quorum of the current voters has answered.
    pub(crate) fn quorum(&self) -> Quorum {
        let (Some(metrics), Some((_, name))) = (self.metrics.get(), self.own.get()) else {
            return Quorum::Missing;
        };
        let membership = metrics.borrow_watched().membership_config.clone();
        self.acks.quorum(name.id, membership.membership().get_joint_config())
    }

    /// Returns whether this leader receives nothing from its followers, and should be silent. Messages that
    /// still arrive would prevent the followers from electing another leader. In every second interval of
    /// [`Timers::quorum_loss_probe`], it tries again.
    pub(crate) fn is_deaf(&self) -> bool {
        let Some(age) = self.unheard_for() else { return false };
        let interval_ms = self.timers.quorum_loss_probe.as_millis().max(1);
        (age.as_millis() / interval_ms).is_multiple_of(2)
    }

    /// Returns whether this leader has not heard from its followers for a maximum election timeout. They may
    /// follow another leader.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.unheard_for().is_some_and(|age| age >= self.timers.election_max + self.round_trips(1))
    }

    /// Returns whether this leader has distant followers whose answers are not overdue. An answer from so far
    /// may be older than openraft's lease when it arrives.
    pub(crate) fn awaits_distant_answers(&self) -> bool {
        !self.round_trips(1).is_zero() && !self.is_cut_off()
    }

    /// Returns the time since this leader sent the last message that a quorum has answered, or its first one.
    /// Returns `None` until three answers are overdue, and if a quorum has sent any packet within three
    /// heartbeats: a member that is busy or has a slow disk still acknowledges packets.
    fn unheard_for(&self) -> Option<Duration> {
        let (metrics, (_, own)) = (self.metrics.get()?, self.own.get()?);
        let since = match self.quorum() {
            Quorum::Alone => return None,
            Quorum::Answered(sent) => sent.at,
            Quorum::Missing => self.acks.term_begun()?,
        };
        let (now, unheard) = (self.runtime.now(), self.runtime.boot_time().since(since));
        if unheard < self.timers.heartbeat * 3 + self.round_trips(1) {
            return None;
        }
        let mut peers = self.peer.peers();
        peers.retain(|peer| now - peer.last_seen < self.timers.heartbeat * 3);
        let membership = metrics.borrow_watched().membership_config.clone();
        let is_heard = |id: &&u64| {
            let has_spoken = |member| self.connections_with(member, &peers).next().is_some();
            **id == own.id || membership.get_node(id).is_some_and(has_spoken)
        };
        let mut sets = membership.membership().get_joint_config().iter();
        let is_lost = sets.any(|voters| voters.iter().filter(is_heard).count() <= voters.len() / 2);
        is_lost.then_some(unheard)
    }

    /// Returns whether lease reads are enabled on this node.
    pub(crate) fn has_lease_reads(&self) -> bool {
        self.lease.is_some()
    }

    /// Returns whether a quorum has answered a message of `term` that was sent within the lease time
    /// ([`crate::consensus::lease`]). That is only one of the conditions in `requests::read_alone`.
    pub(crate) fn has_lease(&self, term: u64) -> bool {
        let Some(lease) = self.lease else { return false };
        let Quorum::Answered(sent) = self.quorum() else { return false };
        sent.term == term && self.runtime.boot_time().since(sent.at) < lease
    }

    /// Returns the log positions that the members have acknowledged to this leader. Includes committed
    /// entries only, because others may be removed.
    pub(crate) fn acknowledged(&self) -> MemberRecords {
        let mut memory = MemberRecords::default();
        let Some(metrics) = self.metrics.get() else { return memory };
        let metrics = metrics.borrow_watched();
        for (id, matched) in metrics.replication.iter().flatten() {
            if let Some(member) = metrics.membership_config.get_node(id) {
                memory.add(member.incarnation, LogPosition::from((*matched).min(metrics.cluster_committed)));
            }
        }
        memory
    }

    /// Returns the commit index and the age of the last quorum acknowledgement, if this node leads and has
    /// committed an entry of its term. Before that, a new leader does not know everything that is committed.
    pub(crate) fn known(&self) -> Option<KnownCommit> {
        // Such a leader serves nothing, so its followers must not report that they are ready.
        if self.log.stall().is_blocked() {
            return None;
        }
        let metrics = self.metrics.get()?.borrow_watched();
        let committed = metrics.cluster_committed?;
        if metrics.state != ServerState::Leader || committed.leader_id != metrics.vote.leader_id {
            return None;
        }
        drop(metrics);
        let now = self.runtime.boot_time();
        let age = match self.quorum() {
            Quorum::Alone => Duration::ZERO,
            Quorum::Answered(sent) => now.since(sent.at),
            Quorum::Missing => return None,
        };
        self.freshness.hear(now, Some(committed.index), age);
        Some(KnownCommit { commit: committed.index, age_us: age.as_micros() as u64 })
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").field("own", &self.own.get()).finish_non_exhaustive()
    }
}

/// Returns whether nothing was received from the address, or the answer of another node.
fn is_elsewhere(error: &CallError<Denied>) -> bool {
    match error {
        CallError::Method(denied) => matches!(denied, Denied::NotMe(_)),
        CallError::Rpc(error) => {
            error.outcome == CallOutcome::NotExecuted
                && matches!(error.code, Code::ConnectionLost | Code::Timeout)
        }
    }
}

/// Returns whether the member that was called has not answered, not even with an error.
fn is_unanswered(error: &CallError<Denied>) -> bool {
    match error {
        CallError::Method(denied) => matches!(denied, Denied::NotMe(_)),
        CallError::Rpc(error) => matches!(error.code, Code::ConnectionLost | Code::Timeout),
    }
}

fn not_sent(reason: impl fmt::Display) -> CallError<Denied> {
    RpcError::not_executed(Code::ConnectionLost, reason.to_string()).into()
}
