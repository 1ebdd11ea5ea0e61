//! Store in memory for the tests of the adapter.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kv_client::api::{
    At, AuthAnswer, AuthChange, AuthChanged, AuthError, AuthQuestion, AuthToken, ChangeError, Changed,
    ChangesReply, ChangesRequest, CommitReply, Condition, Credentials, Expect, Health, Hint, HistoryReply,
    KvError, LeasesReply, LeasesRequest, Login, Member, MemberChange, Operation, OperationResult, Performed,
    ReadReply, ReadRequest, RenewRequest, Renewed, Resolved, Role, Status, Terms, Test, Transaction,
    VersionsRequest, WriteOp, WriteReply,
};
use kv_client::{CommitOutcome, Outcome, Refusal, Token, WriteError};
use rpc_core::rpc::CallError;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::Notify;

use super::keyspace::Keyspace;
use crate::compat::adapter::Adapter;
use crate::compat::store::Store;
use crate::config::Config;

const CLUSTER: u128 = 0x77 << 64 | 0x0c;
/// Token of the writes whose timeout is shorter than [`State::stall`].
pub(super) const STALLED: Token = Token { cluster: CLUSTER, session: 2, sequence: 3, expires_ms: 4 };

/// Store of one node. Clones share their state.
#[derive(Clone)]
pub(super) struct Memory {
    shared: Arc<Shared>,
    timeout: Duration,
}

struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

pub(super) struct State {
    pub(super) keyspace: Keyspace,
    revision: u64,
    /// Timeout that a write needs to get its outcome. No time passes.
    pub(super) stall: Duration,
    /// Maximum number of keys in a page.
    pub(super) page: usize,
    pub(super) ready: bool,
    pub(super) phase: &'static str,
    /// The node does not answer questions about its health.
    pub(super) silent: bool,
    /// The node does not answer questions about its status yet.
    pub(super) busy: bool,
    leader: u64,
    /// Members. One that was added twice votes.
    members: Vec<u64>,
}

impl Memory {
    pub(super) fn new() -> Self {
        let state = State {
            keyspace: Keyspace::default(),
            revision: 0,
            stall: Duration::ZERO,
            page: 1_000,
            ready: true,
            phase: "a phase",
            silent: false,
            busy: false,
            leader: 1,
            members: vec![1, 1, 2],
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Notify::new() });
        Self { shared, timeout: kv_client::TIMEOUT_DEFAULT }
    }

    /// Returns this store as the node of a port without hooks.
    pub(super) fn node(&self, runtime: &Runtime) -> Arc<dyn kv_port::Node> {
        let config = Config::new((std::net::Ipv4Addr::LOCALHOST, 0).into());
        Arc::new(Adapter::new(self.clone(), config, runtime.clone()))
    }

    fn is_stalled(&self) -> bool {
        self.timeout < self.state().stall
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap()
    }

    pub(super) fn put(&self, key: &str, value: &str) {
        let transaction = Transaction::default().then(Operation::put(key.to_owned(), value.to_owned()));
        let outcome = self.commit_now(transaction, Terms::default());
        assert!(matches!(outcome, CommitOutcome::Committed(_)), "{outcome:?}");
    }

    /// Waits until the state is as expected.
    async fn until(&self, is_expected: impl Fn(&State) -> bool) {
        loop {
            let changed = self.shared.changed.notified();
            if is_expected(&self.state()) {
                return;
            }
            changed.await;
        }
    }

    fn commit_now(&self, transaction: Transaction, terms: Terms) -> CommitOutcome {
        if self.is_stalled() {
            return CommitOutcome::Unknown(STALLED);
        }
        let outcome = self.state().commit(&transaction, &terms);
        self.shared.changed.notify_waiters();
        outcome
    }
}

impl State {
    fn at(&self) -> At {
        At { cluster: Some(CLUSTER), revision: self.revision }
    }

    fn commit(&mut self, transaction: &Transaction, terms: &Terms) -> CommitOutcome {
        let reply = self.keyspace.commit(Instant::default(), self.revision, self.page, transaction, terms);
        if let CommitReply::Committed(performed) = &reply {
            self.revision = performed.revision;
        }
        reply.into()
    }
}

impl Store for Memory {
    fn acting_for(&self, _: &Login, _: Option<SocketAddr>) -> Self {
        self.clone()
    }

    fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    async fn read(&self, request: ReadRequest) -> Result<ReadReply, Refusal> {
        let state = self.state();
        // Counts have pages as well.
        let request = ReadRequest { limit: request.limit.min(state.page as u32), ..request };
        Ok(state.keyspace.read(state.at(), state.page, &request)?)
    }

    async fn commit(&self, transaction: Transaction) -> CommitOutcome {
        self.commit_with(transaction, Terms::default()).await
    }

    async fn commit_bound(&self, transaction: Transaction) -> CommitOutcome {
        self.commit(transaction).await
    }

    async fn commit_with(&self, transaction: Transaction, terms: Terms) -> CommitOutcome {
        match transaction.check_with(&terms) {
            Ok(()) => self.commit_now(transaction, terms),
            Err(error) => CommitOutcome::NotCommitted(kv_client::Reason::Refused(error.into())),
        }
    }

    async fn write(&self, op: WriteOp) -> Outcome {
        if let Err(error) = op.check() {
            return Outcome::NotCommitted(kv_client::Reason::Refused(error.into()));
        }
        let (key, value, revision) = match op {
            WriteOp::Put { key, value } => (key, value, None),
            WriteOp::Cas { key, expect: Expect::Absent, value } => (key, value, Some(0)),
            WriteOp::Cas { key, expect: Expect::Revision(revision), value } => (key, value, Some(revision)),
            other => panic!("the port does not write this way: {other:?}"),
        };
        let when = revision.map(|revision| Condition::equal(key.clone(), Test::Modified(revision)));
        let put = Transaction { when: when.into_iter().collect(), ..Transaction::default() };
        match self.commit_now(put.then(Operation::put(key, value)), Terms::default()).committed() {
            Ok(Performed { revision, branch, .. }) => {
                let existed = matches!(branch.results[..], [OperationResult::Put { existed: true }]);
                Outcome::Committed { revision, existed }
            }
            Err(error) => error.into(),
        }
    }

    async fn changes(&self, request: ChangesRequest) -> Result<ChangesReply, Refusal> {
        loop {
            let changed = self.shared.changed.notified();
            {
                let state = self.state();
                let reply = state.keyspace.changes(state.at(), &request)?;
                if !reply.changes.is_empty() || request.wait_ms == 0 {
                    return Ok(reply);
                }
            }
            changed.await;
        }
    }

    async fn history(&self, request: VersionsRequest) -> Result<HistoryReply, Refusal> {
        let state = self.state();
        let versions = state.keyspace.versions(state.at(), state.page, &request);
        let writers = vec![None; versions.versions.len()];
        Ok(HistoryReply { versions, writers })
    }

    async fn renew(&self, request: RenewRequest) -> Result<Renewed, Refusal> {
        assert_eq!(request.cluster, CLUSTER);
        Ok(self.state().keyspace.renew(Instant::default(), request.lease))
    }

    /// The clock stands still, but says half a second more here.
    async fn leases(&self, request: LeasesRequest) -> Result<LeasesReply, Refusal> {
        let (state, now) = (self.state(), Instant::from_nanos(500_000_000));
        Ok(state.keyspace.leases(now, state.at(), state.page, &request))
    }

    async fn auth(&self, question: AuthQuestion) -> Result<AuthAnswer, Refusal> {
        Ok(match question {
            AuthQuestion::Status => AuthAnswer::Status { enabled: false, revision: 0 },
            _ => AuthAnswer::Names(Vec::new()),
        })
    }

    async fn change_auth(&self, _: AuthChange) -> Result<AuthChanged, WriteError> {
        if self.is_stalled() {
            return Err(WriteError::Unknown(STALLED));
        }
        Ok(AuthChanged::Refused(AuthError::RootUserMissing))
    }

    async fn authenticate(&self, _: Credentials) -> Result<AuthToken, Refusal> {
        Err(KvError::from(AuthError::NotEnabled).into())
    }

    async fn resolve(&self, _: Token) -> Result<Resolved, Refusal> {
        Ok(Resolved::Settled(WriteReply::RolledBack { revision: self.state().revision }))
    }

    async fn member_change(&self, change: MemberChange) -> Result<Changed, CallError<ChangeError>> {
        if self.is_stalled() {
            return Err(CallError::Method(ChangeError::Unfinished { step: "waiting".to_owned() }));
        }
        let mut state = self.state();
        let id = match change {
            MemberChange::Lead { id } => {
                state.leader = id.unwrap_or(1);
                state.leader
            }
            MemberChange::Add { address } if address == "10.0.0.9:7301" => {
                state.members.push(9);
                // It stays a learner until it is asked for a second time.
                if state.members.iter().filter(|id| **id == 9).count() == 1 {
                    return Err(CallError::Method(ChangeError::Unfinished { step: "copying".to_owned() }));
                }
                9
            }
            MemberChange::Add { address } => {
                return Err(CallError::Method(ChangeError::Unreachable { address }));
            }
            MemberChange::Remove { id } | MemberChange::Replace { old: id, .. } => {
                state.members.retain(|member| *member != id);
                id
            }
        };
        Ok(Changed { id })
    }

    async fn status(&self) -> Result<Status, Refusal> {
        self.until(|state| !state.busy).await;
        let state = self.state();
        let member = |id: u64| Member {
            id,
            address: format!("10.0.0.{id}:7301"),
            incarnation: id.into(),
            voter: state.members.iter().filter(|member| **member == id).count() > 1,
            matched: None,
            ack_age_ms: None,
        };
        let leader = Hint { id: state.leader, address: format!("10.0.0.{}:7301", state.leader) };
        Ok(Status {
            id: 1,
            incarnation: 1,
            cluster: Some(CLUSTER),
            phase: state.phase.to_owned(),
            ready: state.ready,
            role: Role::Leader,
            leader: state.ready.then_some(leader),
            term: 3,
            last_log: Some(20),
            committed: Some(20),
            applied: Some(20),
            snapshot: None,
            revision: state.revision,
            state_hash: 0,
            members: state
                .members
                .iter()
                .collect::<BTreeSet<_>>()
                .into_iter()
                .map(|id| member(*id))
                .collect(),
            sessions: 1,
            version: "1".to_owned(),
            uptime_ms: 1,
            faults_enabled: false,
            insecure: true,
            counters: Vec::new(),
        })
    }

    async fn member(&self, address: &str) -> Result<(Status, Option<String>), Refusal> {
        Err(Refusal::Unreachable { detail: format!("{address} does not answer") })
    }

    async fn health(&self) -> Result<Health, Refusal> {
        if self.state().silent {
            return Err(Refusal::Unreachable { detail: "no answer".to_owned() });
        }
        Ok(Health { healthy: true, reason: None })
    }

    fn client(self) -> Option<kv_client::Client> {
        None
    }
}
