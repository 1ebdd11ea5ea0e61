//! Step of a flow that changes several services together, or none of them.

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use rpc_core::gather::{PeerReply, scatter};
use rpc_core::runtime::{Elapsed, Instant, Runtime};
use serde::Serialize;

use super::ballot::{Aborted, Ballot, BallotsClient, Decision, Vote};
use super::commit_error::{CommitError, PartyError};
use crate::flows::once::Once;
use crate::flows::outcome::StepError;
use crate::flows::state::record::{encode_within, shortened};
use crate::flows::state::store::{RETRY_PAUSE, Trouble};
use crate::flows::steps::flow::{Flow, Step};

/// Attempt of a common change, with the error of the step.
type Concluding<'a, E> = Pin<Box<dyn Future<Output = Result<(), StepError<E>>> + Send + 'a>>;

/// Service that takes part in a common change, with its part of the change.
#[derive(Clone, Debug)]
pub struct Party {
    name: String,
    service: BallotsClient,
    request: Result<Bytes, String>,
}

impl Party {
    /// Creates a party from the name with which the service was started, and the request for its
    /// [`Resource`](crate::flows::Resource), which gets it encoded by [`rpc_core::rpc::codec`], in at most 8 MiB.
    pub fn new(name: impl Into<String>, service: &BallotsClient, request: &impl Serialize) -> Self {
        Self {
            name: name.into(),
            service: service.clone(),
            request: encode_within(request, REQUEST_SIZE_MAX),
        }
    }

    /// Asks for a vote until `end`. After another party has refused, no call is repeated.
    async fn vote(
        &self,
        runtime: &Runtime,
        ballot: &Ballot,
        request: Bytes,
        end: Instant,
        is_refused: &AtomicBool,
    ) -> Result<Vote, String> {
        let mut silence = "the call has not ended".to_owned();
        loop {
            let call = self.service.prepare(ballot.clone(), request.clone());
            match runtime.timeout_at(end, call.into_future()).await {
                Ok(Ok(vote)) => {
                    is_refused.fetch_or(matches!(vote, Vote::No(_)), Relaxed);
                    return Ok(vote);
                }
                Ok(Err(error)) => silence = error.to_string(),
                Err(Elapsed) => return Err(silence),
            }
            if is_refused.load(Relaxed) || runtime.now() + RETRY_PAUSE >= end {
                return Err(silence);
            }
            runtime.sleep(RETRY_PAUSE).await;
        }
    }
}

impl Flow {
    /// Prepares a step that makes a change at all parties, or at none. It is prepared at each of them first,
    /// and made if all vote yes. The step fails if one votes no, or does not answer within 5 s.
    ///
    /// [`Flow::commit_within`] tells these two apart, and waits for another time.
    pub fn commit<'a>(
        &'a self,
        name: impl Into<String>,
        parties: &'a [Party],
    ) -> Step<'a, impl FnMut(Once) -> Concluding<'a, Aborted> + Send + 'a> {
        self.commit_step(name.into(), parties, PATIENCE, Aborted::from)
    }

    /// As [`Flow::commit`], with a time for the votes. A party that does not answer, for example because it
    /// restarts, is asked again until this time has passed.
    ///
    /// The time should be shorter than the one after which a party in doubt tries to abort the change
    /// ([`serve_ballots`](crate::flows::serve_ballots)).
    pub fn commit_within<'a>(
        &'a self,
        name: impl Into<String>,
        parties: &'a [Party],
        time: Duration,
    ) -> Step<'a, impl FnMut(Once) -> Concluding<'a, CommitError> + Send + 'a> {
        self.commit_step(name.into(), parties, time, |error| error)
    }

    fn commit_step<'a, E: 'a>(
        &'a self,
        name: String,
        parties: &'a [Party],
        time: Duration,
        convert: fn(CommitError) -> E,
    ) -> Step<'a, impl FnMut(Once) -> Concluding<'a, E> + Send + 'a> {
        let journal = &self.pass().journal;
        let id = format!("{:032x}-{name}", journal.once);
        let participants = parties.iter().map(|party| party.name.clone()).collect();
        let ballot = Ballot { key: journal.store.keys.decision(self.id(), &id), id, participants };
        self.step(name.clone(), move |_| {
            let (name, ballot) = (name.clone(), ballot.clone());
            let concluding = async move {
                let concluded = self.conclude(&name, &ballot, parties, time).await;
                concluded.map_err(|error| error.map(convert))
            };
            Box::pin(concluding) as Concluding<'a, E>
        })
    }

    async fn conclude(
        &self,
        step: &str,
        ballot: &Ballot,
        parties: &[Party],
        time: Duration,
    ) -> Result<(), StepError<CommitError>> {
        let retry = |error: Trouble| StepError::<CommitError>::Retry(error.to_string());
        let journal = &self.pass().journal;
        let (store, runtime) = (&journal.store, journal.store.runtime());
        let requests = requests(parties).map_err(StepError::Stuck)?;
        let (mut reasons, mut concluded) = (Vec::new(), None);
        // An earlier worker, or a party in doubt, may have decided. Then nothing is prepared any more.
        let decision = match ballot.decision(store).await.map_err(retry)? {
            Some(decision) => decision,
            // The function no longer waits for this step.
            None if self.pass().has_goal() => {
                ballot.decide(&store.client, Decision::Abort, Some(journal.fence())).await.map_err(retry)?
            }
            None => {
                let (end, is_refused) = (runtime.now() + time, AtomicBool::new(false));
                let prepare = parties.iter().zip(requests);
                let prepare =
                    prepare.map(|(party, request)| party.vote(runtime, ballot, request, end, &is_refused));
                let votes = scatter(prepare).all().await;
                if votes.values().next().is_none() && !parties.is_empty() {
                    return Err(StepError::Retry("no party answers".to_owned()));
                }
                for (party, vote) in parties.iter().zip(&votes) {
                    match vote {
                        PeerReply::Ok(Vote::Yes) => {}
                        PeerReply::Ok(Vote::Concluded(decision)) => concluded = Some(*decision),
                        PeerReply::Ok(Vote::No(reason)) => {
                            reasons.push((party.name.clone(), PartyError::Refused(shortened(reason))));
                        }
                        silence => {
                            reasons.push((party.name.clone(), PartyError::Silent(silence.to_string())));
                        }
                    }
                }
                let wanted = if reasons.is_empty() { Decision::Commit } else { Decision::Abort };
                match concluded {
                    // An earlier attempt was completed, and its decision removed.
                    Some(decision) => decision,
                    None => {
                        ballot.decide(&store.client, wanted, Some(journal.fence())).await.map_err(retry)?
                    }
                }
            }
        };
        let conclude = parties.iter().map(|party| party.service.conclude(ballot.clone(), decision));
        let concluded = scatter(conclude).until(runtime, runtime.now() + PATIENCE).all().await;
        let silent = parties.iter().zip(&concluded).filter(|(_, reply)| !matches!(reply, PeerReply::Ok(())));
        let silent: Vec<_> = silent.map(|(party, _)| party.name.clone()).collect();
        // A party that has prepared the change and does not answer will ask by itself. Workers remove the
        // decision after that.
        if ballot.is_recorded(store, &silent, decision).await.map_err(retry)? {
            journal.remove_with(step, ballot.key.clone());
        }
        match decision {
            Decision::Commit => Ok(()),
            Decision::Abort => Err(StepError::Failed(CommitError { parties: reasons })),
        }
    }
}

/// Returns the requests for the parties.
///
/// # Errors
/// Fails if there are too many, if two have one name, or if a request cannot be sent.
fn requests(parties: &[Party]) -> Result<Vec<Bytes>, String> {
    if parties.len() > PARTIES_MAX {
        return Err(format!("{} parties are more than the limit of {PARTIES_MAX}", parties.len()));
    }
    let request = |party: &Party| {
        if party.name.is_empty() || parties.iter().filter(|other| other.name == party.name).count() > 1 {
            return Err(format!("`{}` is not the name of one party", party.name));
        }
        party.request.clone().map_err(|reason| format!("the request for `{}`: {reason}", party.name))
    };
    parties.iter().map(request).collect()
}

/// Time for the parties to answer, unless the step states another one for their votes.
const PATIENCE: Duration = Duration::from_secs(5);
/// Maximum number of services that make one change.
const PARTIES_MAX: usize = 100;
/// Maximum size in bytes of the request for one party. It is not kept in the store, and only has to fit into a message.
const REQUEST_SIZE_MAX: usize = 8 << 20;
