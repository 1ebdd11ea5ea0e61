//! Access to the records of flows.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rpc_core::rpc::codec::CodecError;
use rpc_core::runtime::Runtime;
use tokio::sync::Semaphore;

use super::denials::Denials;
use super::record::{Active, EndedFlow, FlowEnd, Keys, StepRecord, pack, unpack};
use super::retention::Retention;
use super::saves::Saves;
use super::timers::Timers;
use super::wait_leases::WaitLeases;
use crate::api::{
    At, Attach, Condition, Item, KeyRange, KvError, Operation, Performed, Relation, Test, Transaction, Wanted,
};
use crate::{Changes, Client, Refusal, WriteError};

/// Store with the records of flows below one prefix. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub(crate) client: Client,
    pub(crate) keys: Keys,
    pub(crate) denials: Arc<Denials>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) saves: Arc<Saves>,
    pub(crate) timers: Arc<Timers>,
    pub(crate) waits: Arc<WaitLeases>,
    /// One permit for each watch of a key that can begin at the same time.
    pub(crate) watches: Arc<Semaphore>,
}

/// Reason to repeat an action later.
pub(crate) type Trouble = Box<dyn Error + Send + Sync>;

/// State of a flow that has not ended.
pub(crate) struct Saved {
    pub(crate) flow: Active,
    pub(crate) input: Bytes,
    /// Steps with their names.
    pub(crate) steps: Vec<(String, StepRecord)>,
}

impl Store {
    /// Creates a store for the keys below `prefix`. Outcomes are kept for the time `keep`.
    pub(crate) fn new(client: &Client, prefix: &str, keep: Duration) -> Self {
        let (keys, retention) = (Keys::new(prefix), Arc::new(Retention::new(keep)));
        let watches = Arc::new(Semaphore::new(BEGUN_MAX));
        Self {
            client: client.clone(),
            keys,
            denials: Arc::new(Denials::new(client.runtime().clone(), DENIED_PAUSE)),
            retention,
            saves: Arc::new(Saves::new(client.clone())),
            timers: Arc::default(),
            waits: Arc::default(),
            watches,
        }
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        self.client.runtime()
    }

    /// Returns all keys of a range at one revision.
    pub(crate) async fn items(&self, keys: KeyRange) -> Result<(Vec<Item>, At), Refusal> {
        self.client.read_all(keys, Wanted::Values).await
    }

    /// Returns a key, and the revision of the read.
    pub(crate) async fn item(&self, key: &Bytes) -> Result<(Option<Item>, At), Refusal> {
        let (items, at) = self.items(KeyRange::of_key(key.clone())).await?;
        Ok((items.into_iter().next(), at))
    }

    /// Waits until `check` returns a value for the state of a key. Continues while no node answers, and fails
    /// if the user may not read the key.
    pub(crate) async fn until<T>(
        &self,
        key: &Bytes,
        mut check: impl FnMut(Option<Item>) -> Option<T>,
    ) -> Result<T, Refusal> {
        loop {
            let refusal = match self.item_to_watch(key).await {
                Ok((item, at)) => {
                    if let Some(value) = check(item) {
                        return Ok(value);
                    }
                    let mut changes = self.follow(KeyRange::of_key(key.clone()), at, false);
                    let Err(refusal) = changes.next().await else { continue };
                    refusal
                }
                Err(refusal) => refusal,
            };
            if refusal.is_denial() {
                return Err(refusal);
            }
            self.runtime().sleep(RETRY_PAUSE).await;
        }
    }

    /// As [`Client::follow`], but a wait fails after the client's timeout, so that its caller can read the keys again.
    pub(crate) fn follow(&self, keys: KeyRange, after: At, previous: bool) -> Changes {
        self.client.follow(keys, after, previous).outage_timeout(self.client.timeout())
    }

    /// As [`Store::item`], once there is a permit to begin a watch.
    async fn item_to_watch(&self, key: &Bytes) -> Result<(Option<Item>, At), Refusal> {
        let store = self.clone();
        let key = key.clone();
        // A task, because a function that is stopped for a suspect would keep its permit.
        let read = self.runtime().spawn("read of an awaited key", async move {
            let _permit = store.watches.acquire().await;
            store.item(&key).await
        });
        read.await.unwrap_or(Err(Refusal::Node(KvError::Deadline)))
    }

    /// Reads a flow. Returns `None` if it has ended, or if a later version wrote it.
    pub(crate) async fn load(&self, id: &str) -> Result<Option<Saved>, Refusal> {
        let Some(item) = self.item(&self.keys.active(id)).await?.0 else { return Ok(None) };
        let (items, _) = self.items(self.keys.steps(id)).await?;
        let saved = self.parse(&item, items);
        if let Err(error) = &saved {
            tracing::warn!(flow = id, %error, "the flow cannot be read");
        }
        Ok(saved.ok())
    }

    fn parse(&self, flow: &Item, items: Vec<Item>) -> Result<Saved, CodecError> {
        let (mut input, mut steps) = (Bytes::new(), Vec::new());
        for item in items {
            match self.keys.split(&item.key).and_then(|(_, suffix)| suffix.split_once('/')) {
                Some((_, "")) => input = item.value.unwrap_or_default(),
                Some((_, name)) => steps.push((name.to_owned(), unpack(&item)?)),
                None => {}
            }
        }
        Ok(Saved { flow: unpack(flow)?, input, steps })
    }

    /// Ends a flow if the conditions hold. The steps of a flow that is stuck remain, and its outcome has no
    /// time limit.
    pub(crate) async fn end(
        &self,
        conditions: impl IntoIterator<Item = Condition>,
        id: &str,
        flow: Active,
        end: FlowEnd,
    ) -> Result<EndedFlow, WriteError> {
        let ended = EndedFlow { flow, ended_ms: self.runtime().wall_ms(), end };
        let (keys, record) = (&self.keys, pack(&ended));
        let end = Transaction { when: conditions.into_iter().collect(), ..Transaction::default() }
            .then(Operation::delete(keys.active(id)))
            .then(Operation::delete(keys.claim(id)))
            .then(Operation::delete(keys.waiting(id)));
        if matches!(ended.end, FlowEnd::Stuck(_)) {
            let flow = Active { returned: None, ..ended.flow.clone() };
            let end = end
                .then(Operation::put(keys.stuck(id), pack(&EndedFlow { flow, ..ended.clone() })))
                .then(Operation::put(keys.ended(id), record));
            self.client.commit(end).await.committed()?;
        } else {
            let end = end
                .then(Operation::delete(keys.stuck(id)))
                .then(Operation::Delete { keys: keys.steps(id) })
                .then(Operation::Delete { keys: keys.timers(id) });
            self.commit_kept(end, keys.ended(id), record).await?;
        }
        Ok(ended)
    }

    /// Commits a transaction that also sets `key`. The store removes it after the time for which this one
    /// keeps outcomes.
    pub(crate) async fn commit_kept(
        &self,
        transaction: Transaction,
        key: Bytes,
        value: Bytes,
    ) -> Result<Performed, WriteError> {
        let (attach, grant_ms) = self.retention.next(self.runtime());
        let transaction =
            Transaction { grant_ms, ..transaction }.then(Operation::put_with(key, value, attach));
        let committed = self.client.commit(transaction).await.committed();
        self.retention.answered(self.runtime(), &committed);
        committed
    }

    /// Returns whether a flow has ended, or is stuck.
    pub(crate) async fn has_ended(&self, id: &str) -> Result<bool, Refusal> {
        Ok(self.item(&self.keys.active(id)).await?.0.is_none())
    }

    /// Notes that a worker has lost its lease, but not its flows by their fault. `end` is committed with that.
    pub(crate) async fn note_stopped(&self, lease: u64, end: Transaction) -> Result<(), WriteError> {
        self.commit_kept(end, self.keys.stopped(lease), Bytes::new()).await.map(drop)
    }

    /// Returns whether a worker that has lost its lease has stopped, or lives.
    pub(crate) async fn has_stopped(&self, lease: u64) -> Result<bool, Refusal> {
        Ok(self.item(&self.keys.stopped(lease)).await?.0.is_some())
    }

    /// Returns whether any worker serves this kind.
    pub(crate) async fn is_served(&self, kind: &str) -> Result<bool, Refusal> {
        let (workers, _) = self.items(self.keys.workers()).await?;
        let mut served = workers.iter().filter_map(|worker| unpack::<Vec<String>>(worker).ok()).flatten();
        Ok(served.any(|served| served == kind))
    }

    /// Returns whether a flow has neither ended nor a worker.
    pub(crate) async fn needs_worker(&self, id: &str) -> Result<bool, Refusal> {
        Ok(!self.has_ended(id).await? && self.item(&self.keys.claim(id)).await?.0.is_none())
    }

    /// Claims a flow that has no worker for the one with this lease, with the record of workers that the flow
    /// has lost. Returns the fencing token, or `None` if another worker has it.
    pub(crate) async fn claim(
        &self,
        id: &str,
        lease: u64,
        losses: Option<Bytes>,
    ) -> Result<Option<u64>, WriteError> {
        let key = self.keys.losses(id);
        let losses = match losses {
            Some(losses) => Operation::put(key, losses),
            None => Operation::delete(key),
        };
        self.claim_if(id, lease, Test::Created(0), Transaction::default().then(losses)).await
    }

    /// Claims a flow again. Returns the new fencing token, or `None` if this worker has lost it.
    pub(crate) async fn claim_again(&self, id: &str, lease: u64) -> Result<Option<u64>, WriteError> {
        self.claim_if(id, lease, Test::Lease(lease), Transaction::default()).await
    }

    async fn claim_if(
        &self,
        id: &str,
        lease: u64,
        test: Test,
        transaction: Transaction,
    ) -> Result<Option<u64>, WriteError> {
        let claim = self.keys.claim(id);
        let transaction = transaction
            .when(exists(self.keys.active(id)))
            .when(Condition::equal(claim.clone(), test))
            .then(Operation::put_with(claim, Bytes::new(), Attach::To(lease)))
            .then(Operation::delete(self.keys.waiting(id)));
        let claim = Transaction { otherwise: Some(Vec::new()), ..transaction };
        let performed = self.client.commit(claim).await.committed()?;
        Ok(performed.branch.held.then_some(performed.revision))
    }

    /// Returns the condition that the claim with this fencing token still holds.
    pub(crate) fn fence(&self, id: &str, token: u64) -> Condition {
        Condition::equal(self.keys.claim(id), Test::Modified(token))
    }
}

/// Returns the pause before a task in the background repeats a request that failed. After a denial it is long:
/// such a task has no caller to tell, and must continue without a restart once its user has the rights.
pub(crate) fn pause_after(error: &(dyn Error + 'static)) -> Duration {
    let is_denial = error.downcast_ref().is_some_and(Refusal::is_denial)
        || error.downcast_ref().is_some_and(WriteError::is_denial);
    if is_denial { DENIED_PAUSE } else { RETRY_PAUSE }
}

pub(crate) fn exists(key: Bytes) -> Condition {
    Condition { key, relation: Relation::NotEqual, test: Test::Created(0) }
}

/// Maximum number of keys that are read at the same time in order to watch them. For each new watch, a node looks
/// at all changes since that read. With thousands at once, a busy node would answer nothing else.
const BEGUN_MAX: usize = 64;
/// Pause after a request that the user may not make.
pub(crate) const DENIED_PAUSE: Duration = Duration::from_secs(60);
/// Pause after a request that failed. No event announces that the store answers again. The client has already
/// looked for a leader for the whole timeout of the request, or the store refused it.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);
