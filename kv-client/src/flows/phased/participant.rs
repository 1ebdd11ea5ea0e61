//! Service that takes part in common changes.

use std::collections::BTreeMap;
use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rpc_core::rpc::{Ctx, Never, Services};

use super::ballot::{Ballot, BallotRecord, Ballots, Decision, Vote, ballots_services};
use crate::Client;
use crate::Refusal;
use crate::api::{Condition, KeyRange, Operation, Test, Transaction};
use crate::flows::state::record::{pack, unpack};
use crate::flows::state::retention::KEEP_DEFAULT;
use crate::flows::state::store::{Store, Trouble, pause_after};

/// State that a service changes in two phases. Each method may be called again with the same id, also
/// after a crash, and then has no further effect.
pub trait Resource: Send + Sync + 'static {
    /// Makes a change durable, so that it can be made or dropped at any time, but not effective. An error is
    /// a vote against the change, and leaves nothing behind.
    fn prepare(&self, id: &str, request: Bytes) -> impl Future<Output = Result<(), String>> + Send;

    /// Makes a prepared change, or drops it. It may be dropped without having been prepared. After an error
    /// it is called again.
    fn conclude(&self, id: &str, decision: Decision) -> impl Future<Output = Result<(), String>> + Send;
}

/// Returns the service `name`, which takes part in common changes with this resource. It continues with those
/// that it prepared before a restart. Its keys in the store begin with `NAME/ballots/`. Only one process may
/// run it.
///
/// The service votes yes only after a change is prepared, and from then on never decides alone. If it has not
/// learned the outcome after the time `patience`, it tries to abort the change. So a flow whose worker died
/// does not block the resource for longer. A good value is [`TTL_DEFAULT`](crate::TTL_DEFAULT).
///
/// # Errors
/// Fails if the prepared changes could not be read.
pub async fn serve_ballots<R: Resource>(
    client: &Client,
    name: impl Into<String>,
    patience: Duration,
    resource: R,
) -> Result<Services, Refusal> {
    let (name, ballot_locks) = (name.into(), Mutex::default());
    let store = Store::new(client, &name, KEEP_DEFAULT);
    let participant = Arc::new(Participant { store, name, patience, resource, ballot_locks });
    let records = KeyRange::of_prefix(format!("{}/ballots/", participant.name));
    let (known, _) = participant.store.items(records).await?;
    for BallotRecord { ballot, decision } in known.iter().filter_map(|item| unpack(item).ok()) {
        if decision.is_none() {
            participant.doubt(ballot);
        }
    }
    Ok(ballots_services(Arc::new(Service(participant))))
}

struct Service<R>(Arc<Participant<R>>);

impl<R: Resource> Ballots for Service<R> {
    async fn prepare(&self, _: Ctx, ballot: Ballot, request: Bytes) -> Result<Vote, Never> {
        // This continues if the caller gives up, so that `conclude` waits for its end.
        let participant = Arc::clone(&self.0);
        let vote = async move { participant.repeat(|| participant.vote(&ballot, request.clone())).await };
        match self.0.store.runtime().spawn("vote", vote).await {
            Ok(vote) => Ok(vote),
            // This process ends, or the resource panicked. That is no vote: the caller asks again.
            Err(_) => pending().await,
        }
    }

    async fn conclude(&self, _: Ctx, ballot: Ballot, decision: Decision) -> Result<(), Never> {
        self.0.repeat(|| self.0.record(&ballot, decision)).await;
        Ok(())
    }
}

/// State of a service.
struct Participant<R> {
    store: Store,
    name: String,
    patience: Duration,
    resource: R,
    /// One task at a time works on a ballot.
    ballot_locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl<R: Resource> Participant<R> {
    /// Aborts a change, unless its outcome is known in time.
    fn doubt(self: &Arc<Self>, ballot: Ballot) {
        let participant = Arc::clone(self);
        let runtime = self.store.runtime().clone();
        drop(runtime.clone().spawn("ballot in doubt", async move {
            runtime.sleep(participant.patience).await;
            participant.repeat(|| participant.resolve(&ballot)).await;
        }));
    }

    async fn resolve(&self, ballot: &Ballot) -> Result<(), Trouble> {
        if let BallotProgress::Concluded(_) = self.progress(ballot).await? {
            return Ok(());
        }
        let decision = ballot.decide(&self.store.client, Decision::Abort, None).await?;
        self.record(ballot, decision).await
    }

    async fn vote(self: &Arc<Self>, ballot: &Ballot, request: Bytes) -> Result<Vote, Trouble> {
        if !ballot.participants.contains(&self.name) {
            return Ok(Vote::No(format!("the name of this service is `{}`", self.name)));
        }
        let ballot_lock = self.ballot_lock(&ballot.id);
        let _guard = ballot_lock.lock().await;
        match self.progress(ballot).await? {
            BallotProgress::Concluded(decision) => return Ok(Vote::Concluded(decision)),
            BallotProgress::Begun(_) => {}
            BallotProgress::New => {
                self.doubt(ballot.clone());
                // The record comes first: after a crash, it shows that something may have been prepared.
                let key = ballot.record_of(&self.name);
                let known = pack(&BallotRecord { ballot: ballot.clone(), decision: None });
                let record = Transaction::default()
                    .when(Condition::absent(key.clone()))
                    .then(Operation::put(key, known));
                self.store.client.commit(record).await.committed()?;
            }
        }
        match self.resource.prepare(&ballot.id, request).await {
            Ok(()) => Ok(Vote::Yes),
            Err(reason) => Ok(Vote::No(reason)),
        }
    }

    /// Makes or drops a change, and records the outcome.
    async fn record(&self, ballot: &Ballot, decision: Decision) -> Result<(), Trouble> {
        let ballot_lock = self.ballot_lock(&ballot.id);
        let _guard = ballot_lock.lock().await;
        let modified = match self.progress(ballot).await? {
            BallotProgress::Concluded(_) => return Ok(()),
            BallotProgress::Begun(modified) => modified,
            BallotProgress::New => 0,
        };
        self.resource.conclude(&ballot.id, decision).await?;
        let key = ballot.record_of(&self.name);
        let is_unchanged = Condition::equal(key.clone(), Test::Modified(modified));
        let known = pack(&BallotRecord { ballot: ballot.clone(), decision: Some(decision) });
        self.store.commit_kept(Transaction::default().when(is_unchanged), key, known).await?;
        Ok(())
    }

    async fn progress(&self, ballot: &Ballot) -> Result<BallotProgress, Trouble> {
        let Some(item) = self.store.item(&ballot.record_of(&self.name)).await?.0 else {
            return Ok(BallotProgress::New);
        };
        let known: BallotRecord = unpack(&item)?;
        Ok(known.decision.map_or(BallotProgress::Begun(item.modified), BallotProgress::Concluded))
    }

    /// Repeats an action until it succeeds. The caller of a method limits the time.
    async fn repeat<T, C>(&self, action: impl Fn() -> C) -> T
    where
        C: Future<Output = Result<T, Trouble>>,
    {
        loop {
            let error = match action().await {
                Ok(value) => return value,
                Err(error) => error,
            };
            tracing::warn!(participant = self.name, %error, "ballot not certain yet");
            let pause = pause_after(&*error);
            self.store.runtime().sleep(pause).await;
        }
    }

    fn ballot_lock(&self, id: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut ballot_locks = self.ballot_locks.lock();
        ballot_locks.retain(|_, ballot_lock| Arc::strong_count(ballot_lock) > 1);
        Arc::clone(ballot_locks.entry(id.to_owned()).or_default())
    }
}

/// Progress of one ballot at a participant.
enum BallotProgress {
    New,
    /// Something may be prepared. Contains the revision of the record.
    Begun(u64),
    /// This outcome is recorded.
    Concluded(Decision),
}
