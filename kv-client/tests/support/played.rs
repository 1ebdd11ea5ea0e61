//! Simulated cluster: one table behind any number of nodes. It fulfills the guarantees for sessions, and
//! fails in the ways that a test selects.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    Age, ChangeError, Changed, CommitReply, Connection, Connections, ConnectionsRequest, EndSessions, Expect,
    FaultsReply, FaultsRequest, FollowOrder, FollowStatus, GetReply, Health, Hint, HttpAddress,
    InspectRequest, Inspected, KeyUse, KvCluster, KvError, KvNode, KvStandby, Learner, Learners,
    ListedSession, Member, MemberChange, MemberFaults, MemberFaultsRequest, MemberLoad, Opened, PROTOCOL,
    QuotasReply, ResolveRequest, Resolved, Role, Roster, RosterChange, RosterError, SESSIONS_MAX,
    SessionTable, SessionsEnded, SessionsRequest, SnapshotBytes, SnapshotOffer, SnapshotPart,
    SnapshotProgress, Status, TraceRequest, TraceSpan, TraceSplits, TraceStep, Traced, Unknowable, Version,
    Versioned, WriteOp, WriteReply, WriteRequest, kv_cluster_services, kv_node_services, kv_services,
    kv_standby_services,
};
use kv_client::{Client, Endpoint};
use rpc_core::peer::Peer;
use rpc_core::random::SeededRandom;
use rpc_core::rpc::{Ctx, Never, Services};
use rpc_core::runtime::Runtime;
use rpc_core::sim::World;
use tokio::sync::Notify;

use crate::support::keyspace::Keyspace;

pub(crate) const LIFETIME_MS: u64 = 86_400_000;
/// Address of a new member that takes long to receive the state.
pub(crate) const SLOW: &str = "slow:7301";

/// Table of the cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Table {
    state: Arc<Mutex<State>>,
    /// Wakes the long polls after a request has made a revision.
    changed: Arc<Notify>,
}

pub(crate) struct State {
    pub(crate) cluster: u128,
    pub(crate) revision: u64,
    pub(crate) sessions: BTreeMap<u64, Session>,
    nonces: BTreeMap<u128, u64>,
    pub(crate) keyspace: Keyspace,
    /// Answers to transactions, by session and sequence.
    pub(crate) answers: BTreeMap<(u64, u64), CommitReply>,
    /// Key that the client may neither read nor watch.
    pub(crate) hidden: Option<Bytes>,
    /// Number of requests that were denied for it.
    pub(crate) denied: u64,
    /// Number of times that each value was written.
    pub(crate) applied: BTreeMap<Bytes, u64>,
    /// Behaviour of each node. Nodes that are not listed serve normally.
    pub(crate) manners: BTreeMap<usize, Manner>,
    /// Leader that the nodes name in their answers, as if they had forwarded the request to it.
    pub(crate) leader: Option<Hint>,
    /// Answer to the request whether a node reaches a quorum.
    pub(crate) reaches_quorum: bool,
    /// A member receives the state.
    pub(crate) has_learner: bool,
    /// Trace, node and method of all traced requests.
    pub(crate) traced: Vec<(u128, usize, &'static str)>,
    /// Number of requests that each node received, by method.
    pub(crate) calls: BTreeMap<(usize, &'static str), u64>,
    pub(crate) random: SeededRandom,
}

#[derive(Default)]
pub(crate) struct Session {
    floor: u64,
    records: BTreeMap<u64, WriteReply>,
}

/// Behaviour of a node for requests that propose or read.
#[derive(Clone, Debug)]
pub(crate) enum Manner {
    /// Refuses the request.
    Refuse(KvError),
    /// Refuses the request after a delay.
    RefuseLate(Duration, KvError),
    /// Does nothing, and never answers.
    Swallow,
    /// As [`Manner::Swallow`], but opens sessions.
    SwallowWrites,
    /// Serves the first request of this kind, and swallows the later ones.
    SwallowSecond(&'static str),
    /// Performs the first request of this kind after a delay, in which it serves the later ones.
    DoFirstLate(&'static str),
    /// Performs the request, and never answers.
    DoAndSwallow,
    /// Selects a random failure for each request.
    Chaos,
}

/// Treatment of one request.
pub(crate) enum Fate {
    Serve,
    Refuse(KvError),
    RefuseLate(Duration, KvError),
    Swallow,
    DoAndSwallow,
    DoLate(Duration),
    DoAndForget,
}

impl Table {
    pub(crate) fn new(seed: u64) -> Self {
        let state = State {
            cluster: 0xc1,
            revision: 100,
            sessions: BTreeMap::new(),
            nonces: BTreeMap::new(),
            keyspace: Keyspace::default(),
            answers: BTreeMap::new(),
            hidden: None,
            denied: 0,
            applied: BTreeMap::new(),
            manners: BTreeMap::new(),
            leader: None,
            reaches_quorum: false,
            has_learner: false,
            traced: Vec::new(),
            calls: BTreeMap::new(),
            random: SeededRandom::new(seed),
        };
        Self { state: Arc::new(Mutex::new(state)), changed: Arc::default() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn set(&self, node: usize, manner: Manner) {
        self.lock().manners.insert(node, manner);
    }

    pub(crate) fn heal(&self) {
        self.lock().manners.clear();
    }

    pub(crate) fn calls(&self, node: usize, method: &'static str) -> u64 {
        self.lock().calls.get(&(node, method)).copied().unwrap_or(0)
    }

    /// Returns the present keys.
    pub(crate) fn keys(&self) -> Vec<String> {
        let state = self.lock();
        let keys = state.keyspace.present.keys();
        keys.map(|key| String::from_utf8(key.to_vec()).unwrap()).collect()
    }

    /// Returns a node of this cluster.
    pub(crate) fn node(&self, index: usize) -> Arc<Node> {
        Arc::new(Node { index, table: self.clone() })
    }
}

impl State {
    /// Denies a read of a range with the hidden key.
    pub(crate) fn check_read(&mut self, keys: &kv_client::api::KeyRange) -> Result<(), KvError> {
        if self.hidden.as_ref().is_some_and(|hidden| keys.contains(hidden)) {
            self.denied += 1;
            return Err(kv_client::api::AuthError::PermissionDenied.into());
        }
        Ok(())
    }

    pub(crate) fn fate(&mut self, node: usize, method: &str) -> Fate {
        match self.manners.get(&node) {
            None => Fate::Serve,
            Some(Manner::Refuse(error)) => Fate::Refuse(error.clone()),
            Some(Manner::RefuseLate(delay, error)) => Fate::RefuseLate(*delay, error.clone()),
            Some(Manner::SwallowWrites) if method == "open_session" => Fate::Serve,
            Some(Manner::Swallow | Manner::SwallowWrites) => Fate::Swallow,
            Some(Manner::SwallowSecond(kind)) => {
                let is_later = self.calls.get(&(node, *kind)).is_some_and(|count| *count > 1);
                if method == *kind && is_later { Fate::Swallow } else { Fate::Serve }
            }
            Some(Manner::DoFirstLate(kind)) => {
                let is_first = method == *kind && self.calls.get(&(node, *kind)) == Some(&1);
                if is_first { Fate::DoLate(Duration::from_millis(200)) } else { Fate::Serve }
            }
            Some(Manner::DoAndSwallow) => Fate::DoAndSwallow,
            Some(Manner::Chaos) => match self.random.below(100) {
                0..15 => Fate::Refuse(KvError::NotLeader { leader: None }),
                15..20 => Fate::Refuse(KvError::Busy { retry_after_ms: 5 }),
                20..30 => Fate::Swallow,
                30..40 => Fate::DoAndSwallow,
                40..50 => Fate::Refuse(KvError::Unknown),
                50..60 => Fate::DoAndForget,
                60..75 => Fate::DoLate(Duration::from_millis(self.random.below(600))),
                _ => Fate::Serve,
            },
        }
    }

    pub(crate) fn open(&mut self, nonce: u128) -> Opened {
        let session = match self.nonces.get(&nonce) {
            Some(session) => *session,
            None => {
                self.revision += 1;
                self.nonces.insert(nonce, self.revision);
                self.sessions.insert(self.revision, Session::default());
                self.revision
            }
        };
        Opened { session, cluster: self.cluster, lifetime_ms: LIFETIME_MS, leader: self.leader.clone() }
    }

    pub(crate) fn write(&mut self, request: &WriteRequest) -> Result<WriteReply, KvError> {
        assert!(1 <= request.floor && request.floor <= request.sequence, "{request:?}");
        if request.cluster != self.cluster {
            return Err(KvError::ForeignCluster { cluster: self.cluster });
        }
        self.revision += 1;
        let session = self.sessions.get_mut(&request.session).ok_or(KvError::SessionExpired)?;
        session.floor = session.floor.max(request.floor);
        let floor = session.floor;
        session.records.retain(|sequence, _| *sequence >= floor);
        if request.sequence < floor {
            return Err(KvError::Stale);
        }
        if let Some(record) = session.records.get(&request.sequence) {
            return Ok(record.clone());
        }
        let reply = self.apply(&request.op);
        if let Some(session) = self.sessions.get_mut(&request.session) {
            session.records.insert(request.sequence, reply.clone());
        }
        Ok(reply)
    }

    pub(crate) fn apply(&mut self, op: &WriteOp) -> WriteReply {
        let revision = self.revision;
        let (key, value) = match op.clone() {
            WriteOp::Put { key, value } => (key, Some(value)),
            WriteOp::Delete { key } => (key, None),
            WriteOp::Cas { key, expect, value } => {
                let item = self.keyspace.present.get(&key);
                let mod_revision = item.map(|item| item.modified);
                let holds = match expect {
                    Expect::Absent => item.is_none(),
                    Expect::Revision(expected) => mod_revision == Some(expected),
                    Expect::Value(expected) => item.is_some_and(|item| item.value == Some(expected)),
                };
                if !holds {
                    return WriteReply::ConditionFailed { revision, mod_revision, number: None };
                }
                (key, Some(value))
            }
            WriteOp::Txn(_) => unreachable!("the client sends transactions with `kv.commit`"),
        };
        if let Some(value) = &value {
            *self.applied.entry(value.clone()).or_default() += 1;
        }
        WriteReply::Committed { revision, existed: self.keyspace.set(revision, key, value, None) }
    }

    /// Stores the outcome of a transaction, so that it can be resolved.
    pub(crate) fn record(&mut self, (session, sequence): (u64, u64), reply: WriteReply) {
        if let Some(session) = self.sessions.get_mut(&session) {
            session.records.insert(sequence, reply);
        }
    }

    pub(crate) fn resolve(&mut self, request: &ResolveRequest) -> Resolved {
        if request.cluster != self.cluster {
            return Resolved::Unknowable(Unknowable::ForeignCluster);
        }
        self.revision += 1;
        let revision = self.revision;
        match self.sessions.get_mut(&request.session) {
            None => Resolved::Unknowable(Unknowable::SessionExpired),
            Some(session) if request.sequence < session.floor => {
                Resolved::Unknowable(Unknowable::AnswerReceived)
            }
            Some(session) => {
                let tombstone = WriteReply::RolledBack { revision };
                let record = session.records.entry(request.sequence).or_insert(tombstone);
                Resolved::Settled(record.clone())
            }
        }
    }

    pub(crate) fn get(&self, key: &Bytes) -> GetReply {
        let item = self.keyspace.present.get(key).cloned();
        let value = item.and_then(|item| Some(Versioned { value: item.value?, mod_revision: item.modified }));
        GetReply { value, revision: self.revision, age: Age::Linearizable, leader: self.leader.clone() }
    }
}

/// One node of the cluster.
pub(crate) struct Node {
    index: usize,
    table: Table,
}

impl Node {
    /// Counts a request of this kind. Returns the number of requests, including this one.
    pub(crate) fn count(&self, method: &'static str) -> u64 {
        let mut state = self.table.lock();
        let count = state.calls.entry((self.index, method)).or_default();
        *count += 1;
        *count
    }

    /// Waits for a new revision, for the end of a lease, or for `time`.
    pub(crate) async fn wait(&self, runtime: &Runtime, time: Duration) {
        let next_end = self.table.lock().keyspace.leases.values().map(|term| term.end).min();
        let time = next_end.map_or(time, |end| time.min(end.saturating_since(runtime.now())));
        let _ = runtime.timeout(time, self.table.changed.notified()).await;
    }

    pub(crate) async fn meet<T>(
        &self,
        ctx: &Ctx,
        method: &'static str,
        work: impl Fn(&mut State) -> Result<T, KvError>,
    ) -> Result<T, KvError> {
        let fate = {
            let mut state = self.table.lock();
            *state.calls.entry((self.index, method)).or_default() += 1;
            state.traced.extend(ctx.trace().map(|trace| (trace.id, self.index, method)));
            state.fate(self.index, method)
        };
        let perform = || {
            let mut state = self.table.lock();
            let before = state.revision;
            let result = work(&mut state);
            if state.revision != before {
                self.table.changed.notify_waiters();
            }
            result
        };
        match fate {
            Fate::Serve => perform(),
            Fate::Refuse(error) => Err(error),
            Fate::RefuseLate(delay, error) => {
                ctx.runtime.sleep(delay).await;
                Err(error)
            }
            Fate::Swallow => pending().await,
            Fate::DoAndSwallow => {
                let _ = perform();
                pending().await
            }
            Fate::DoLate(delay) => {
                ctx.runtime.sleep(delay).await;
                perform()
            }
            Fate::DoAndForget => {
                let _ = perform();
                Err(KvError::Unknown)
            }
        }
    }
}

impl KvNode for Node {
    async fn version(&self, _: Ctx) -> Result<Version, Never> {
        *self.table.lock().calls.entry((self.index, "version")).or_default() += 1;
        Ok(Version { version: "0.0.0".to_owned(), protocol: PROTOCOL })
    }

    async fn status(&self, _: Ctx) -> Result<Status, Never> {
        let id = self.index as u64;
        let state = self.table.lock();
        let members = vec![Member {
            id,
            address: address(self.index).to_string(),
            incarnation: 7,
            voter: true,
            matched: None,
            ack_age_ms: None,
        }];
        Ok(Status {
            id,
            incarnation: 7,
            cluster: Some(state.cluster),
            phase: "running".to_owned(),
            ready: true,
            role: Role::Leader,
            leader: None,
            term: 3,
            last_log: Some(9),
            committed: Some(9),
            applied: Some(9),
            snapshot: None,
            revision: state.revision,
            state_hash: 0xabc,
            members,
            sessions: state.sessions.len() as u64,
            version: "0.0.0".to_owned(),
            uptime_ms: 5,
            faults_enabled: false,
            insecure: true,
            counters: vec![("requests_answered".to_owned(), 4)],
        })
    }

    async fn health_local(&self, _: Ctx) -> Result<Health, Never> {
        let refuses = matches!(self.table.lock().manners.get(&self.index), Some(Manner::Refuse(_)));
        let reason = refuses.then(|| "the disk failed".to_owned());
        Ok(Health { healthy: !refuses, reason })
    }

    async fn reaches_quorum(&self, _: Ctx) -> Result<bool, Never> {
        Ok(self.table.lock().reaches_quorum)
    }

    async fn http_address(&self, _: Ctx) -> Result<HttpAddress, Never> {
        Ok(HttpAddress { url: None })
    }

    async fn key_use(&self, _: Ctx) -> Result<KeyUse, Never> {
        unreachable!("no test of this node changes keys")
    }

    async fn user_keys(&self, _: Ctx) -> Result<String, Never> {
        Ok(String::new())
    }

    async fn quotas(&self, _: Ctx) -> Result<QuotasReply, KvError> {
        Err(not_simulated())
    }

    async fn last_minute(&self, _: Ctx) -> Result<MemberLoad, KvError> {
        Err(not_simulated())
    }

    async fn trace(&self, ctx: Ctx, request: TraceRequest) -> Result<Traced, Never> {
        let state = self.table.lock();
        let mine = state.traced.iter().filter(|(id, node, _)| (*id, *node) == (request.trace, self.index));
        let span = |(call, (_, _, method)): (u64, &(u128, usize, &str))| TraceSpan {
            call,
            hops: 0,
            step: TraceStep::Served { method: format!("kv.{method}"), caller: ctx.address },
            age_us: 9_000 - call * 1_500,
            time_us: 1_250,
            outcome: "answered".to_owned(),
        };
        Ok(Traced { node: self.index as u64, spans: (0..).zip(mine).map(span).collect() })
    }

    async fn trace_splits(&self, _: Ctx, _: TraceRequest) -> Result<TraceSplits, Never> {
        Ok(TraceSplits::default())
    }

    async fn connections(&self, ctx: Ctx, request: ConnectionsRequest) -> Result<Connections, KvError> {
        let connection = Connection {
            address: ctx.address,
            inbound: true,
            encrypted: false,
            idle_ms: 1,
            rtt_us: 250,
            serving: 1,
            calling: 0,
            bytes_received: 100,
            bytes_sent: 200,
        };
        let closed = u64::from(request.close.is_some_and(|close| close.port() == 7301));
        Ok(Connections { node: 1, closed, connections: vec![connection] })
    }

    async fn faults(&self, _: Ctx, _: FaultsRequest) -> Result<FaultsReply, KvError> {
        Err(KvError::Denied { reason: "not enabled".to_owned() })
    }

    async fn member_faults(&self, _: Ctx, _: MemberFaultsRequest) -> Result<MemberFaults, KvError> {
        Err(not_simulated())
    }
}

impl KvCluster for Node {
    async fn roster(&self, ctx: Ctx) -> Result<Roster, KvError> {
        let status = self.status(ctx).await.unwrap();
        Ok(status.roster())
    }

    async fn learners(&self, _: Ctx) -> Result<Learners, KvError> {
        if !self.table.lock().has_learner {
            return Ok(Learners { learners: Vec::new() });
        }
        let received = self.count("learners") << 20;
        let snapshot = SnapshotProgress { written: 9 << 20, size: Some(9 << 20), received, installed: 0 };
        let learner = Learner {
            id: 5,
            address: SLOW.to_owned(),
            voter: false,
            answers: true,
            matched: None,
            last_log: Some(9),
            snapshot: Some(snapshot),
        };
        Ok(Learners { learners: vec![learner] })
    }

    async fn member_change(&self, ctx: Ctx, change: MemberChange) -> Result<Changed, ChangeError> {
        self.meet(&ctx, "member_change", |_| Ok(())).await.map_err(ChangeError::Refused)?;
        match change {
            // The first attempt ends before the new member has received the state, but after its progress was
            // checked.
            MemberChange::Add { address }
                if address == SLOW && self.table.calls(self.index, "member_change") == 1 =>
            {
                while self.table.calls(self.index, "learners") < 2 {
                    ctx.runtime.sleep(Duration::from_millis(5)).await;
                }
                Err(ChangeError::Unfinished { step: "sending the state".to_owned() })
            }
            MemberChange::Replace { old: 3, .. } => Ok(Changed { id: 4 }),
            MemberChange::Add { .. } => Ok(Changed { id: 5 }),
            MemberChange::Remove { id: 2 } => Err(ChangeError::QuorumAtRisk { alive: vec![1], needed: 2 }),
            MemberChange::Lead { id } => Ok(Changed { id: id.unwrap_or(2) }),
            MemberChange::Replace { old: id, .. } | MemberChange::Remove { id } => {
                Err(ChangeError::UnknownMember { id })
            }
        }
    }

    async fn roster_change(&self, _: Ctx, _: RosterChange) -> Result<Changed, RosterError> {
        Err(not_simulated().into())
    }

    async fn sessions(&self, _: Ctx, request: SessionsRequest) -> Result<SessionTable, KvError> {
        let state = self.table.lock();
        let listed = |session: &u64| ListedSession {
            session: *session,
            unused_ms: 7_200_000,
            lifetime_ms: LIFETIME_MS,
            outcomes: 1,
        };
        Ok(SessionTable {
            sessions: state.sessions.len() as u64,
            sessions_max: SESSIONS_MAX as u64,
            lifetime_ms: LIFETIME_MS,
            longest_unused: state.sessions.keys().take(request.count as usize).map(listed).collect(),
        })
    }

    /// Ends only one session per call.
    async fn end_sessions(&self, _: Ctx, which: EndSessions) -> Result<SessionsEnded, KvError> {
        let mut state = self.table.lock();
        let session = match which {
            EndSessions::One { session } => Some(session),
            EndSessions::Unused { .. } => state.sessions.keys().next().copied(),
        };
        let ended = session.and_then(|session| state.sessions.remove(&session)).map_or(0, |_| 1);
        let left = if matches!(which, EndSessions::One { .. }) { 0 } else { state.sessions.len() as u64 };
        Ok(SessionsEnded { ended, left })
    }

    async fn snapshot(&self, _: Ctx) -> Result<SnapshotOffer, KvError> {
        if let Some(Manner::Refuse(error)) = self.table.lock().manners.get(&self.index) {
            return Err(error.clone());
        }
        let crc = crc32c::crc32c(&SNAPSHOT);
        Ok(SnapshotOffer { name: "s".to_owned(), size: SNAPSHOT.len() as u64, crc, index: 8, revision: 9 })
    }

    async fn snapshot_part(&self, ctx: Ctx, request: SnapshotPart) -> Result<SnapshotBytes, KvError> {
        let remaining = &SNAPSHOT[request.offset as usize..];
        let bytes = Bytes::copy_from_slice(&remaining[..remaining.len().min(300)]);
        self.meet(&ctx, "snapshot_part", |_| Ok(SnapshotBytes { bytes: bytes.clone() })).await
    }
}

/// The cluster follows no other.
impl KvStandby for Node {
    async fn follow_status(&self, _: Ctx, _: bool) -> Result<FollowStatus, KvError> {
        Ok(FollowStatus::default())
    }

    async fn follow_order(&self, _: Ctx, _: FollowOrder) -> Result<FollowStatus, KvError> {
        Err(not_simulated())
    }

    async fn follow_inspect(&self, _: Ctx, _: InspectRequest) -> Result<Inspected, KvError> {
        Err(not_simulated())
    }
}

pub(crate) fn not_simulated() -> KvError {
    KvError::Denied { reason: "the request is not simulated".to_owned() }
}

/// Returns the services of node `index`, except those that tests replace with their own.
pub(crate) fn services(table: &Table, index: usize) -> Services {
    kv_services(table.node(index))
        .merge(kv_node_services(table.node(index)))
        .merge(kv_cluster_services(table.node(index)))
        .merge(kv_standby_services(table.node(index)))
}

/// Returns the address of node `index` in a simulated world.
pub(crate) fn address(index: usize) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 7_300 + index as u16))
}

/// Starts or restarts a node of a simulated world.
pub(crate) fn start(world: &World, table: &Table, index: usize) {
    let runtime = world.start(index as u64);
    let socket = world.bind(index as u64, address(index));
    Peer::builder(runtime).services(services(table, index)).start_insecure(socket).unwrap();
}

/// Creates a world with nodes 1, 2 and 3 that share one table, and a client of all of them with a timeout of
/// 2 s per request.
pub(crate) fn cluster(seed: u64) -> (World, Table, Client) {
    let table = Table::new(seed);
    let (world, client) = cluster_of(&table, seed);
    (world, table, client)
}

/// As [`cluster`], with an existing table.
pub(crate) fn cluster_of(table: &Table, seed: u64) -> (World, Client) {
    let world = World::new(seed);
    for index in 1..=3 {
        start(&world, table, index);
    }
    let client = client(&world, &[1, 2, 3]);
    (world, client)
}

/// Creates a world with one node, and clients on different machines.
pub(crate) fn world<const COUNT: usize>(seed: u64) -> (World, Table, [Client; COUNT]) {
    let (world, table) = (World::new(seed), Table::new(seed));
    start(&world, &table, 1);
    let clients = std::array::from_fn(|index| client_on(&world, CLIENT + index as u64, &[1]));
    (world, table, clients)
}

/// Creates a client for these nodes. It has its own node in the world.
pub(crate) fn client(world: &World, nodes: &[usize]) -> Client {
    client_on(world, CLIENT, nodes)
}

/// As [`client`], on another node of the world.
pub(crate) fn client_on(world: &World, number: u64, nodes: &[usize]) -> Client {
    let runtime = world.start(number);
    let socket = world.bind(number, SocketAddr::from((Ipv4Addr::LOCALHOST, 9_000 + number as u16)));
    let peer = Peer::builder(runtime.clone()).start_insecure(socket).unwrap();
    Client::builder(runtime, peer)
        .endpoints(nodes.iter().map(|index| Endpoint::from(address(*index))))
        .timeout(TIMEOUT)
        .build()
}

/// Node of the client in a world.
pub(crate) const CLIENT: u64 = 10;
/// Timeout of a request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);

/// Contents of every snapshot of the simulated server.
pub(crate) static SNAPSHOT: [u8; 1_000] = [0x5a; 1_000];
