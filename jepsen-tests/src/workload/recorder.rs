//! Records the operations of the clients with their answers. An unanswered write is in the history too, with
//! unknown outcome, since a run can end at any time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::future::join_all;
use kv_client::api::{
    Consistency, Entry, Expect, Item, KeyRange, RangeReply, RangeRequest, ReadReply, ReadRequest, Resolved,
    Txn, Wanted, WriteOp,
};
use kv_client::{Client, Outcome, Reason, Token};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};

use super::released::{self, Requests};
use super::switch::UserChange;
use crate::checker::copies::{self, Expectations};
use crate::checker::etcd::{self, Observations};
use crate::checker::fencing::{self, Guarded, Hold};
use crate::checker::leasing::{self, Delays, Leased};
use crate::checker::loss::Loss;
use crate::checker::past::{self, Past};
use crate::checker::rights::{self, Denied};
use crate::checker::staleness::StaleRead;
use crate::checker::watching::{self, Watched};
use crate::history::{Action, Completion, History, Nemesis, Operation};
use crate::plan::{Fault, FaultKind};

/// Number of outcomes that are resolved at once. Each takes a commit, so one by one, a slow cluster would miss the deadline.
const RESOLVE_BATCH_SIZE: usize = 32;

/// Shared state of the clients of one run.
#[derive(Clone)]
pub struct Recorder {
    clock: Runtime,
    started: Instant,
    prefix: Arc<str>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    history: Mutex<History>,
    /// Unanswered writes, by process.
    open: Mutex<BTreeMap<u64, Operation>>,
    unknown: Mutex<Vec<(usize, Token)>>,
    contradictions: Mutex<Vec<String>>,
    stale: Mutex<Vec<StaleRead>>,
    watched: Mutex<Vec<Watched>>,
    observed: Mutex<Observed>,
    processes: AtomicU64,
    operations: AtomicU64,
    acknowledged: AtomicU64,
}

/// Observations that are not operations of the history. Each kind has a checker of its own.
#[derive(Default)]
pub(super) struct Observed {
    /// Keys on leases.
    pub leased: Vec<Leased>,
    /// Acquisitions of the lock.
    pub holds: Vec<Hold>,
    /// Writes under the guard of the lock.
    pub guarded: Vec<Guarded>,
    /// Answers about earlier revisions.
    pub past: Vec<Past>,
    /// Times without the right of the user to write.
    pub denied: Vec<Denied>,
    /// Revisions at which the user has written.
    pub user_writes: Vec<u64>,
    /// Requests and watches at the gRPC ports.
    pub etcd: Observations,
    /// States and changes of two clusters.
    pub copies: copies::Observations,
    /// Changes of users during a switch.
    pub user_changes: Vec<UserChange>,
    /// Sessions that two copies of a client have had.
    pub shared_sessions: Vec<u64>,
}

/// Circumstances of a run that the checkers take into account.
#[derive(Clone, Debug, Default)]
pub struct Circumstances {
    /// Circumstances that let leases live longer; `None` if they are not known.
    pub delays: Option<Delays>,
    /// True if disks were full or the history small, so that nodes removed earlier revisions.
    pub forgets: bool,
    /// Circumstances of a run with two clusters; `None` if it has one.
    pub copies: Option<Expectations>,
}

impl Recorder {
    /// Creates an empty history that starts now. All its keys start with `prefix`, which must be new: a
    /// history explains only values that were written in it.
    pub fn new(clock: Runtime, prefix: &str) -> Self {
        Self { started: clock.now(), clock, prefix: prefix.into(), shared: Arc::default() }
    }

    /// Returns an unused process number.
    pub fn process(&self) -> u64 {
        self.shared.processes.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the time since the start of the run, in nanoseconds.
    pub fn now(&self) -> u64 {
        self.time_of(self.clock.now())
    }

    /// Returns the time of an instant of the run's clock, as [`Recorder::now`] does.
    pub fn time_of(&self, instant: Instant) -> u64 {
        u64::try_from((instant - self.started).as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns the number of answered operations.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns the number of answered operations that have changed a key.
    pub(crate) fn acknowledged_writes(&self) -> u64 {
        self.with_history(|history| {
            history.operations.iter().filter(|it| it.is_ok() && it.action.writes()).count() as u64
        })
    }

    /// Returns the number of operations.
    pub fn operations(&self) -> u64 {
        self.shared.operations.load(Ordering::Relaxed)
    }

    /// Returns the history and clears it. Unanswered writes are included, with unknown outcome.
    pub fn finish(&self) -> History {
        let mut history = std::mem::take(&mut *lock(&self.shared.history));
        history.operations.extend(std::mem::take(&mut *lock(&self.shared.open)).into_values());
        history
    }

    /// Records the start of a fault.
    pub(crate) fn fault(&self, kind: FaultKind, fault: &Fault, leader: Option<u64>) {
        let value = Some(match leader {
            Some(leader) => format!("{fault} (leader {leader})"),
            None => fault.to_string(),
        });
        let begun = Nemesis { f: kind.to_string(), value, call: self.now(), ret: None };
        lock(&self.shared.history).nemeses.push(begun);
    }

    /// Records the end of the faults that `end` ends.
    pub(crate) fn faults_end(&self, end: &Fault) {
        let now = self.now();
        let is_ended = |nemesis: &&mut Nemesis| {
            nemesis.ret.is_none() && nemesis.f.parse().is_ok_and(|kind: FaultKind| kind.is_ended_by(end))
        };
        for nemesis in lock(&self.shared.history).nemeses.iter_mut().filter(is_ended) {
            nemesis.ret = Some(now);
        }
    }

    /// Records the start of a fault or step that is not part of a plan. Returns its number.
    pub(crate) fn begin_event(&self, kind: String, details: String) -> usize {
        self.clock.trace(|| format!("{kind} begins: {details}"));
        let mut history = lock(&self.shared.history);
        history.nemeses.push(Nemesis { f: kind, value: Some(details), call: self.now(), ret: None });
        history.nemeses.len() - 1
    }

    /// Records the end of what [`Recorder::begin_event`] has begun.
    pub(crate) fn end_event(&self, number: usize) {
        if let Some(event) = lock(&self.shared.history).nemeses.get_mut(number) {
            event.ret = Some(self.now());
        }
    }

    /// Removes what a forced switch has lost. Unknown outcomes cannot be resolved afterwards.
    pub(crate) fn forget(&self, loss: &Loss) {
        lock(&self.shared.unknown).clear();
        lock(&self.shared.history).operations.retain(|operation| !loss.has_operation(operation));
        lock(&self.shared.stale).retain(|read| !loss.has(read.rev));
        for watched in lock(&self.shared.watched).iter_mut() {
            loss.trim_watch(watched);
        }
        for leased in &mut lock(&self.shared.observed).leased {
            loss.trim_lease(leased);
        }
    }

    /// Calls `look` with the history so far.
    pub(crate) fn with_history<T>(&self, look: impl FnOnce(&History) -> T) -> T {
        look(&lock(&self.shared.history))
    }

    pub(super) fn record(&self, operation: Operation, unknown: Option<Token>) {
        self.shared.operations.fetch_add(1, Ordering::Relaxed);
        if operation.is_ok() {
            self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        lock(&self.shared.open).remove(&operation.process);
        let mut history = lock(&self.shared.history);
        if let Some(token) = unknown {
            lock(&self.shared.unknown).push((history.operations.len(), token));
        }
        self.clock.trace(|| format!("operation {operation}"));
        history.operations.push(operation);
    }

    /// Returns the name of a key with the prefix of this run.
    pub fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    pub(super) fn clock(&self) -> &Runtime {
        &self.clock
    }

    /// Records a contradiction between two answers.
    pub(super) fn contradiction(&self, what: String) {
        lock(&self.shared.contradictions).push(what);
    }

    /// Records a stale read.
    pub(super) fn stale(&self, read: StaleRead) {
        self.clock.trace(|| format!("stale read {read}"));
        lock(&self.shared.stale).push(read);
    }

    /// Records the changes that a watcher received.
    pub(super) fn watched(&self, watched: Watched) {
        let (after, upto, count) = (watched.after, watched.upto, watched.changes.len());
        self.clock.trace(|| format!("watched {after} to {upto}: {count} changes"));
        lock(&self.shared.watched).push(watched);
    }

    /// Adds observations with `add`.
    pub(super) fn observe(&self, add: impl FnOnce(&mut Observed)) {
        add(&mut lock(&self.shared.observed));
    }

    /// Returns the contradictions between answers, and everything that watchers and the holders of leases and
    /// locks must not see.
    pub fn contradictions(&self, circumstances: &Circumstances) -> Vec<String> {
        let mut found = lock(&self.shared.contradictions).clone();
        let history = lock(&self.shared.history);
        found.extend(
            lock(&self.shared.watched).iter().filter_map(|watched| watching::check(&history, watched).err()),
        );
        let Circumstances { delays, forgets, copies: expectations } = circumstances;
        let Observed { leased, holds, guarded, past, denied, user_writes, etcd, copies, .. } =
            &*lock(&self.shared.observed);
        found.extend(leased.iter().filter_map(|leased| leasing::check(leased, delays.as_ref()).err()));
        found.extend(match expectations.and_then(|expectations| expectations.loss) {
            Some(loss) => loss.check_lock(holds, guarded).err(),
            None => fencing::check(holds, guarded).err(),
        });
        found.extend(past::check(&history, past, *forgets).err());
        found.extend(rights::check(denied, user_writes).err());
        found.extend(etcd::check(etcd, *forgets));
        if let Some(expectations) = expectations {
            found.extend(copies::check(&history, copies, expectations));
        }
        found
    }

    /// Returns the stale reads.
    pub fn stale_reads(&self) -> Vec<StaleRead> {
        lock(&self.shared.stale).clone()
    }

    /// Reads `key` and records the answer.
    pub async fn get(
        &self,
        client: &Client,
        process: u64,
        node: Option<u64>,
        key: &str,
    ) -> Option<Option<Bytes>> {
        let call = self.now();
        let answer = client.get(key.as_bytes().to_vec()).await;
        let (rev, outcome) = match &answer {
            Ok(reply) => {
                (Some(reply.revision), Completion::Ok(reply.value.as_ref().map(|found| found.value.clone())))
            }
            // A failed read has no effect, whatever the reason.
            Err(_) => (None, Completion::Fail),
        };
        let action = Action::Get { outcome };
        let ret = self.now();
        self.record(
            Operation { process, key: key.to_owned(), action, rev, node, token: None, call, ret },
            None,
        );
        answer.ok().map(|reply| reply.value.map(|found| found.value))
    }

    /// Reads `keys` as one page of a range. Records the result for each key as a read by a separate process,
    /// since all of them are open at the same time. Returns the values of the first keys, up to the end of
    /// the page.
    pub(super) async fn range(
        &self,
        client: &Client,
        requests: Requests,
        node: Option<u64>,
        keys: &[String],
        limit: u32,
    ) -> Vec<Option<Bytes>> {
        let (Some(first), Some(last)) = (keys.iter().min(), keys.iter().max()) else { return Vec::new() };
        let range = KeyRange { from: first.clone().into(), to: Some(format!("{last}\0").into()) };
        let call = self.now();
        let Some(page) = read_page(client, requests, range, limit).await else { return Vec::new() };
        let ret = self.now();
        // The page contains no information about keys after its end.
        let is_covered = |key: &&String| page.next.as_ref().is_none_or(|next| key.as_bytes() < next.as_ref());
        let returned = keys.iter().filter(is_covered).map(|key| {
            let found = page.entries.iter().find(|entry| entry.key == key.as_bytes());
            let value = found.and_then(|entry| entry.value.clone());
            let action = Action::Get { outcome: Completion::Ok(value.clone()) };
            let (process, key, rev) = (self.process(), key.clone(), Some(page.revision));
            self.record(Operation { process, key, action, rev, node, token: None, call, ret }, None);
            value
        });
        returned.collect()
    }

    /// Writes `key` and records the answer. Returns false if the outcome is unknown.
    pub async fn write(&self, client: &Client, process: u64, key: &str, change: KeyWrite) -> bool {
        let call = self.now();
        self.begin(process, key, change.clone(), call);
        let answer = match &change {
            KeyWrite::Put(value) => client.put(key.as_bytes().to_vec(), value.clone()).await,
            KeyWrite::Delete => client.delete(key.as_bytes().to_vec()).await,
            KeyWrite::Cas(expect, value) => {
                let expect = expect.clone().map_or(Expect::Absent, Expect::Value);
                client.cas(key.as_bytes().to_vec(), expect, value.clone()).await
            }
        };
        self.end(process, key, change, call, &answer);
        !matches!(answer, Outcome::Unknown(_))
    }

    /// Makes the same change to all `keys` in one transaction. Records it as one write per key, each by a
    /// separate process.
    pub(super) async fn write_all(
        &self,
        client: &Client,
        requests: Requests,
        keys: &[String],
        change: &KeyWrite,
    ) {
        let call = self.now();
        let keys: Vec<_> = keys.iter().map(|key| (self.process(), key)).collect();
        let mut txn = Txn::default();
        for (process, key) in &keys {
            self.begin(*process, key, change.clone(), call);
            let key = Bytes::copy_from_slice(key.as_bytes());
            txn = match change {
                KeyWrite::Put(value) => txn.put(key, value.clone()),
                KeyWrite::Delete => txn.delete(key),
                KeyWrite::Cas(expect, value) => {
                    let expect = expect.clone().map_or(Expect::Absent, Expect::Value);
                    txn.when(key.clone(), expect).put(key, value.clone())
                }
            };
        }
        let answer = match requests {
            Requests::Current => client.write(WriteOp::Txn(txn)).await,
            Requests::Released => released::write(client, txn).await,
        };
        for (process, key) in keys {
            self.end(process, key, change.clone(), call, &answer);
        }
    }

    fn end(&self, process: u64, key: &str, change: KeyWrite, call: u64, answer: &Outcome) {
        let (settled, rev) = settle(answer);
        let unknown = if let Outcome::Unknown(token) = answer { Some(*token) } else { None };
        let token = unknown.map(|token| crate::history::Token(token.session, token.sequence));
        let (key, action, ret) = (key.to_owned(), change.answered(settled), self.now());
        self.record(Operation { process, key, action, rev, node: None, token, call, ret }, unknown);
    }

    pub(super) fn begin(&self, process: u64, key: &str, change: KeyWrite, call: u64) {
        let action = change.answered(Settled::Info);
        let key = key.to_owned();
        let open = Operation { process, key, action, rev: None, node: None, token: None, call, ret: call };
        lock(&self.shared.open).insert(process, open);
    }

    /// Resolves all unknown outcomes and updates the history: the outcome was decided between the call and
    /// now. Returns the number of unknown outcomes, and of those that are still unknown at the `deadline`.
    pub async fn resolve(&self, client: &Client, deadline: Instant) -> (usize, usize) {
        self.resolve_with(|_| Some(client), deadline).await
    }

    /// As [`Recorder::resolve`], with a client for each token. An outcome without one stays unknown, and is not counted.
    pub(crate) async fn resolve_with<'a>(
        &self,
        client_for: impl Fn(&Token) -> Option<&'a Client>,
        deadline: Instant,
    ) -> (usize, usize) {
        let waiting = std::mem::take(&mut *lock(&self.shared.unknown));
        let waiting: Vec<_> = waiting
            .into_iter()
            .filter_map(|(index, token)| Some((client_for(&token)?, index, token)))
            .collect();
        let mut open = waiting.len();
        for batch in waiting.chunks(RESOLVE_BATCH_SIZE) {
            if self.clock.now() >= deadline {
                break;
            }
            let resolves = batch.iter().map(|(client, index, token)| self.resolve_one(client, *index, token));
            open -= join_all(resolves).await.into_iter().filter(|is_done| *is_done).count();
        }
        (waiting.len(), open)
    }

    /// Resolves the operation at `index` of the history. Returns false if its outcome stays unknown without a good reason.
    async fn resolve_one(&self, client: &Client, index: usize, token: &Token) -> bool {
        let is_shared = lock(&self.shared.observed).shared_sessions.contains(&token.session);
        let reply = match client.resolve(token).await {
            Ok(Resolved::Settled(reply)) => reply,
            // The other copy has moved the floor, or closed the session.
            Ok(Resolved::Unknowable(_)) if is_shared => return true,
            Ok(Resolved::Unknowable(_)) | Err(_) => return false,
        };
        let ret = self.now();
        let mut history = lock(&self.shared.history);
        let operation = &mut history.operations[index];
        let (settled, rev) = settle(&reply.into());
        operation.action = KeyWrite::of(&operation.action).answered(settled);
        operation.rev = rev;
        operation.ret = ret;
        true
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Change of one key.
#[derive(Clone, Debug)]
pub enum KeyWrite {
    /// Sets the value unconditionally.
    Put(Bytes),
    /// Sets the value if the key holds the first one (`None`: absent).
    Cas(Option<Bytes>, Bytes),
    /// Removes the key.
    Delete,
}

/// Answer to a write, in the terms of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Settled {
    Done { existed: bool },
    Mismatch,
    Fail,
    Info,
}

impl KeyWrite {
    pub(super) fn answered(self, settled: Settled) -> Action {
        let plain = match settled {
            Settled::Done { existed } => Completion::Ok(Some(existed)),
            Settled::Mismatch | Settled::Fail => Completion::Fail,
            Settled::Info => Completion::Info,
        };
        match self {
            Self::Put(value) => Action::Put { value, outcome: plain },
            Self::Delete => Action::Delete { outcome: plain },
            Self::Cas(expect, value) => {
                let outcome = match settled {
                    Settled::Mismatch => Completion::Ok(false),
                    _ => plain.map(|_| true),
                };
                Action::Cas { expect, value, outcome }
            }
        }
    }

    /// Returns the change of a write.
    fn of(action: &Action) -> Self {
        match action {
            Action::Put { value, .. } => Self::Put(value.clone()),
            Action::Cas { expect, value, .. } => Self::Cas(expect.clone(), value.clone()),
            Action::Delete { .. } => Self::Delete,
            Action::Get { .. } | Action::Append { .. } => unreachable!("only writes have tokens"),
        }
    }
}

/// Reads one page of keys with their values. Returns `None` without an answer.
async fn read_page(client: &Client, requests: Requests, keys: KeyRange, limit: u32) -> Option<RangeReply> {
    let consistency = Consistency::Linearizable;
    if requests == Requests::Released {
        return released::range(client, RangeRequest { keys, limit, values: true, consistency }).await;
    }
    let request = ReadRequest { keys, at: None, limit, what: Wanted::Values, consistency };
    let ReadReply { items, next, revision, age, leader, .. } = client.read(request).await.ok()?;
    let entry = |Item { key, value, modified, .. }| Entry { key, value, mod_revision: modified };
    Some(RangeReply { entries: items.into_iter().map(entry).collect(), next, revision, age, leader })
}

pub(super) fn settle(answer: &Outcome) -> (Settled, Option<u64>) {
    match answer {
        Outcome::Committed { revision, existed } => (Settled::Done { existed: *existed }, Some(*revision)),
        Outcome::NotCommitted(Reason::ConditionFailed { revision, .. }) => {
            (Settled::Mismatch, Some(*revision))
        }
        Outcome::NotCommitted(_) => (Settled::Fail, None),
        Outcome::Unknown(_) => (Settled::Info, None),
    }
}
