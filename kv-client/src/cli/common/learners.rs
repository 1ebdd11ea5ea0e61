//! Progress of members that receive the state, and the wait until they have a vote.

use std::convert::Infallible;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use kv_client::Endpoint;
use kv_client::api::{ChangeError, Changed, KvClusterClient, Learner, MemberChange};
use rpc_core::rpc::{CallError, CallOutcome};
use rpc_core::runtime::Instant;

use super::context::Context;
use super::nodes;
use crate::cli::Format;
use crate::cli::io::output::note;

/// Requests the progress of members that receive the state from these nodes in turn. Returns `None` if there
/// is no leader that reports it.
pub(crate) async fn learners<'a>(
    context: &Context,
    nodes: impl IntoIterator<Item = &'a str>,
    timeout: Duration,
) -> Option<Vec<Learner>> {
    let deadline = context.runtime.now() + timeout;
    for name in nodes {
        let found = context.runtime.timeout_at(deadline, context.client.addresses(name)).await;
        let Some(address) = found.ok()?.unwrap_or_default().first().copied() else { continue };
        let node = KvClusterClient::new(context.remote(address));
        let patience = deadline.min(context.runtime.now() + ANSWER_TIMEOUT);
        if let Ok(answer) = node.learners().deadline(patience).once().await {
            return Some(answer.learners);
        }
    }
    None
}

/// Returns one sentence about a member that receives the state.
pub(crate) fn sentence(learner: &Learner) -> String {
    format!("node {} {}", learner.id, predicate(learner))
}

/// As [`sentence`], without the subject.
pub(crate) fn predicate(learner: &Learner) -> String {
    let part = if learner.voter { "catches up" } else { "has no vote yet" };
    let silence = if learner.answers { "" } else { "; it does not answer" };
    format!("{part}: {}{silence}", how_far(learner))
}

/// Returns how much of the state a member has, as a clause.
pub(crate) fn how_far(learner: &Learner) -> String {
    let Some(snapshot) = learner.snapshot else {
        let [matched, last] = [learner.matched, learner.last_log].map(|index| index.unwrap_or(0));
        return format!("it holds the log up to {matched} of {last}");
    };
    match snapshot.size {
        None => format!("the leader has written {} of a snapshot for it", HumanBytes(snapshot.written)),
        Some(size) if snapshot.received < size => {
            format!("{} of {} received", HumanBytes(snapshot.received), HumanBytes(size))
        }
        Some(size) => format!("{} of {} installed", HumanBytes(snapshot.installed), HumanBytes(size)),
    }
}

/// Node that is being added to the cluster, with its last known progress.
pub(crate) struct Newcomer<'a> {
    context: &'a Context,
    change: MemberChange,
    /// Last known progress of the node.
    pub(crate) seen: Option<Learner>,
    /// Number of times that the node had made progress.
    steps: u64,
    printed_at: Instant,
    bar: ProgressBar,
}

impl<'a> Newcomer<'a> {
    pub(crate) fn new(context: &'a Context, change: MemberChange) -> Self {
        let is_shown = !context.quiet && context.format == Format::Simple;
        let bar = if is_shown && io::stderr().is_terminal() {
            let style =
                ProgressStyle::with_template("{msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
            ProgressBar::new_spinner().with_style(style).with_finish(ProgressFinish::AndClear)
        } else {
            ProgressBar::hidden()
        };
        Self { context, change, seen: None, steps: 0, printed_at: context.runtime.now(), bar }
    }

    /// Adds the node to the cluster. Unless `--timeout` is given, this continues as long as the node makes
    /// progress.
    pub(crate) async fn take_in(&mut self, timeout: Duration) -> Result<Changed, CallError<ChangeError>> {
        let client = self.context.client_with_default(timeout);
        loop {
            let (change, steps) = (self.change.clone(), self.steps);
            let answer = tokio::select! {
                biased;
                answer = client.member_change(change) => answer,
                never = self.watch() => match never {},
            };
            match answer {
                Err(error) if self.steps > steps && !self.context.has_timeout() && is_half_done(&error) => {}
                // The answer to an earlier attempt was lost.
                Err(CallError::Method(ChangeError::UnknownMember { .. })) if self.votes().await => {
                    return Ok(Changed { id: self.seen.as_ref().map_or(0, |seen| seen.id) });
                }
                answer => return answer,
            }
        }
    }

    /// Checks the progress of the node regularly, and prints it.
    async fn watch(&mut self) -> Infallible {
        loop {
            self.context.runtime.sleep(LOOK_INTERVAL).await;
            let endpoints = self.context.client.endpoints().iter().map(Endpoint::as_str);
            let learners = learners(self.context, endpoints, LOOK_TIMEOUT).await.unwrap_or_default();
            let address = match &self.change {
                MemberChange::Add { address } => Some(address),
                MemberChange::Replace { address, .. } => address.as_ref(),
                MemberChange::Remove { .. } | MemberChange::Lead { .. } => None,
            };
            let is_new =
                |learner: &Learner| !learner.voter && address.is_none_or(|it| *it == learner.address);
            if let Some(seen) = learners.into_iter().find(is_new) {
                self.tell(&seen);
                if self.seen.as_ref().is_none_or(|before| is_ahead(&seen, before)) {
                    self.steps += 1;
                }
                self.seen = Some(seen);
            }
        }
    }

    /// Updates one line on a terminal. Otherwise, prints a new line at intervals.
    fn tell(&mut self, seen: &Learner) {
        self.bar.set_message(sentence(seen));
        let (now, context) = (self.context.runtime.now(), self.context);
        let is_plain = !context.quiet && context.format == Format::Simple && !io::stderr().is_terminal();
        if is_plain && now - self.printed_at >= LINE_INTERVAL {
            self.printed_at = now;
            note(sentence(seen));
        }
    }

    /// Returns whether the node now has a vote.
    async fn votes(&self) -> bool {
        let Some(seen) = &self.seen else { return false };
        let asked = nodes::find(self.context, ANSWER_TIMEOUT).await;
        let statuses = asked.iter().filter_map(|node| node.answer.as_ref().ok());
        statuses.flat_map(|status| &status.members).any(|member| member.voter && member.id == seen.id)
    }
}

/// Returns whether a repeated request may complete the same change.
fn is_half_done(error: &CallError<ChangeError>) -> bool {
    match error {
        CallError::Method(error) => matches!(error, ChangeError::Unfinished { .. }),
        CallError::Rpc(error) => error.outcome != CallOutcome::NotExecuted,
    }
}

/// Returns whether the member has made progress since `before`.
pub(crate) fn is_ahead(now: &Learner, before: &Learner) -> bool {
    let bytes =
        |learner: &Learner| learner.snapshot.map_or([0; 3], |it| [it.written, it.received, it.installed]);
    let steps = bytes(now).into_iter().zip(bytes(before));
    now.matched > before.matched || steps.into_iter().any(|(now, before)| now > before)
}

/// Time between two checks of a new member.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of one check.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the answer of one node. The leader waits half a second for the members that it asks.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two lines if they cannot be updated.
pub(crate) const LINE_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use kv_client::api::SnapshotProgress;

    use super::*;

    fn learner(matched: Option<u64>, snapshot: Option<[u64; 4]>) -> Learner {
        let snapshot = snapshot.map(|[written, size, received, installed]| SnapshotProgress {
            written,
            size: (size > 0).then_some(size),
            received,
            installed,
        });
        let address = "10.0.0.4:7301".to_owned();
        Learner { id: 1016, address, voter: false, answers: true, matched, last_log: Some(90), snapshot }
    }

    #[test]
    fn each_stage_is_told_and_counts_as_progress() {
        const MIB: u64 = 1 << 20;
        let stages = [
            (learner(None, None), "it holds the log up to 0 of 90"),
            (learner(None, Some([MIB, 0, 0, 0])), "the leader has written 1.00 MiB of a snapshot for it"),
            (learner(None, Some([4 * MIB, 4 * MIB, MIB, 0])), "1.00 MiB of 4.00 MiB received"),
            (learner(None, Some([4 * MIB, 4 * MIB, 4 * MIB, MIB])), "1.00 MiB of 4.00 MiB installed"),
            (learner(Some(80), None), "it holds the log up to 80 of 90"),
        ];
        for (learner, text) in &stages {
            assert_eq!(sentence(learner), format!("node 1016 has no vote yet: {text}"));
            assert!(!is_ahead(learner, learner));
        }
        assert!(stages.windows(2).all(|pair| is_ahead(&pair[1].0, &pair[0].0)));
    }
}
