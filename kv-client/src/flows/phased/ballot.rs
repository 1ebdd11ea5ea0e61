//! Decisions about changes that several services make together, or not at all.
//!
//! One key of the store decides. It is written once: whoever is in doubt tries to write *abort* there, and
//! obeys what it finds. The key is removed when the flow and all services have recorded the outcome.

use std::fmt;

use bytes::Bytes;
use rpc_core::rpc::{Ctx, Never};
use serde::{Deserialize, Serialize};

use crate::Client;
use crate::api::{Condition, Item, Operation, OperationResult, Transaction};
use crate::flows::state::record::{pack, unpack};
use crate::flows::state::store::{Store, Trouble};
use crate::plant::DECISION_WRITTEN_TWICE;

/// Service that takes part in a common change. [`serve_ballots`](crate::flows::serve_ballots) implements it.
#[rpc_core::service(name = "ballots")]
pub trait Ballots {
    /// Prepares the change, and votes.
    #[rpc(idempotent)]
    async fn prepare(&self, ctx: Ctx, ballot: Ballot, request: Bytes) -> Result<Vote, Never>;

    /// Makes the change or drops it. Answers when that is recorded.
    #[rpc(idempotent)]
    async fn conclude(&self, ctx: Ctx, ballot: Ballot, decision: Decision) -> Result<(), Never>;
}

/// Common change of several services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    /// Unique id. It has no `/`.
    pub id: String,
    /// Key that decides.
    pub key: Bytes,
    /// Names of the services.
    pub participants: Vec<String>,
}

/// Answer of a service that was asked to prepare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Vote {
    /// The change is durable, and can be made or dropped at any time.
    Yes,
    /// The service does not make the change, for this reason.
    No(String),
    /// The service recorded this outcome earlier.
    Concluded(Decision),
}

/// Outcome of a common change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// All services make the change.
    Commit,
    /// No service makes it.
    Abort,
}

/// Reason why a common change was not made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct Aborted {
    /// Names of the services that voted no or did not answer, with their reasons. Empty if the worker that
    /// asked them has died, or if the function no longer waited for them.
    pub reasons: Vec<(String, String)>,
}

impl fmt::Display for Aborted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the change was aborted")?;
        self.reasons.iter().try_for_each(|(name, reason)| write!(f, "; {name}: {reason}"))
    }
}

/// Value of the key that decides.
#[derive(Debug, Serialize, Deserialize)]
struct Decided {
    decision: Decision,
    participants: Vec<String>,
}

/// Record of one service about a ballot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BallotRecord {
    pub(crate) ballot: Ballot,
    /// `None` as long as the outcome is not recorded. Then the service asks for it by itself.
    pub(crate) decision: Option<Decision>,
}

impl Ballot {
    /// Returns the decision, if there is one.
    pub(crate) async fn decision(&self, store: &Store) -> Result<Option<Decision>, Trouble> {
        let Some(item) = store.item(&self.key).await?.0 else { return Ok(None) };
        Ok(Some(unpack::<Decided>(&item)?.decision))
    }

    /// Writes the decision if there is none and `condition` holds. Returns the one that counts.
    ///
    /// # Errors
    /// Fails if no decision is certain. The call can be repeated.
    pub(crate) async fn decide(
        &self,
        client: &Client,
        wanted: Decision,
        condition: Option<Condition>,
    ) -> Result<Decision, Trouble> {
        let decided = Decided { decision: wanted, participants: self.participants.clone() };
        let mut decide = Transaction { when: condition.into_iter().collect(), ..Transaction::default() }
            .then(Operation::put(self.key.clone(), pack(&decided)))
            .or_else(Operation::get(self.key.clone()));
        if !DECISION_WRITTEN_TWICE.is_planted() {
            decide = decide.when(Condition::absent(self.key.clone()));
        }
        let performed = client.commit(decide).await.committed()?;
        if performed.branch.held {
            return Ok(wanted);
        }
        let found = performed.branch.results.into_iter().find_map(|result| match result {
            OperationResult::Got { items, .. } => items.into_iter().next(),
            _ => None,
        });
        let found = found.ok_or("the decision was not made, because the flow has another worker")?;
        Ok(unpack::<Decided>(&found)?.decision)
    }

    /// Returns the key of the record of service `name`.
    pub(crate) fn record_of(&self, name: &str) -> Bytes {
        format!("{name}/ballots/{}", self.id).into()
    }

    /// Returns whether these services have recorded the decision. An abort is recorded in the place of those
    /// that have never heard of the ballot: they will not prepare it any more.
    pub(crate) async fn is_recorded(
        &self,
        store: &Store,
        names: &[String],
        decision: Decision,
    ) -> Result<bool, Trouble> {
        for name in names {
            let key = self.record_of(name);
            match store.item(&key).await?.0 {
                Some(item) if unpack::<BallotRecord>(&item)?.decision.is_none() => return Ok(false),
                None if decision == Decision::Abort => {
                    let known = pack(&BallotRecord { ballot: self.clone(), decision: Some(decision) });
                    let is_new = Transaction::default().when(Condition::absent(key.clone()));
                    store.commit_kept(is_new, key, known).await?;
                }
                // A service that voted for a commit has had a record, and has removed it after the outcome.
                _ => {}
            }
        }
        Ok(true)
    }
}

/// Removes a decision that was left behind, if its flow has ended and all services have recorded it.
pub(crate) async fn sweep(store: &Store, decision: &Item) -> Result<(), Trouble> {
    let key = store.keys.split(&decision.key).and_then(|(_, key)| key.split_once('/'));
    let Some((flow, ballot)) = key else { return Ok(()) };
    // A flow that is stuck may continue.
    if store.item(&store.keys.stuck(flow)).await?.0.is_some() {
        return Ok(());
    }
    let (Decided { decision, participants }, key) = (unpack(decision)?, decision.key.clone());
    let ballot = Ballot { id: ballot.to_owned(), key, participants };
    if ballot.is_recorded(store, &ballot.participants, decision).await? {
        let remove = Transaction::default()
            .when(Condition::absent(store.keys.active(flow)))
            .when(Condition::absent(store.keys.stuck(flow)))
            .then(Operation::delete(ballot.key));
        store.client.commit(remove).await.committed()?;
    }
    Ok(())
}
