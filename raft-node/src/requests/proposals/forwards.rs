//! Forwards commands to the leader. A call costs the leader's thread about as much as the write in it, so concurrent
//! writes share calls.

use std::sync::{OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use rpc_core::endpoint::Lane;
use rpc_core::rpc::{CallError, CallOutcome, Code, scope};
use rpc_core::runtime::{Instant, Runtime};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::capacity::LARGE_SIZE_MIN;
use crate::command::Reply;
use crate::lifecycle::Running;
use crate::network::messages::{Ask, AskAnswer, Denied};
use crate::network::{Target, deposed, method};
use crate::observe::timings::Stage;
use crate::outcome::NodeRefusal;
use crate::requests::batcher::Batcher;
use crate::requests::propose_error::ProposeError;
use crate::state::client_command::ClientCommand;

/// Time that a write must have left to share a call, which ends at the earliest deadline of its writes.
const SHARED_TIME_MIN: Duration = Duration::from_millis(500);
/// Size in bytes of its commands from which on a call takes no further one.
const CALL_SIZE_FULL: usize = 128 << 10;

/// Answer of the leader, or the reason why there is none.
type Answer = Result<AskAnswer, ProposeError>;

/// Write that waits for a shared call.
pub(super) struct Forward {
    leader: Target,
    command: ClientCommand,
    deadline: Instant,
    answer: oneshot::Sender<Answer>,
}

pub(super) fn batcher(runtime: &Runtime, running: Weak<OnceLock<Running>>) -> Batcher<Forward> {
    // The permits for forwarded commands limit the rounds.
    Batcher::start(runtime, "forwards", usize::MAX, move |writes| {
        let running = running.upgrade().and_then(|running| running.get().cloned());
        Box::pin(async move {
            if let Some(running) = &running {
                join_all(into_calls(writes).into_iter().map(|writes| send(running, writes))).await;
            }
        })
    })
}

/// Sends a command to `leader` once, and waits for the answer. If this node learns of another leader first, the outcome is unknown.
pub(super) async fn forward(
    batcher: &Batcher<Forward>,
    running: &Running,
    leader: Target,
    command: &ClientCommand,
    deadline: Instant,
) -> Answer {
    // A traced write needs a call of its own, which carries its trace.
    let may_share = matches!(command, ClientCommand::Write { .. })
        && command.size() < LARGE_SIZE_MIN
        && deadline - running.network.runtime.now() >= SHARED_TIME_MIN
        && scope::trace().is_none();
    if !may_share {
        // Boxed because it is large, and few commands need it.
        return Box::pin(call(running, &leader, method::ASK, deadline, Ask(command.clone()))).await;
    }

    let (answer, answered) = oneshot::channel();
    batcher.add(Forward { leader, command: command.clone(), deadline, answer });
    // Without an answer, the node has stopped, perhaps after it has sent the write.
    answered.await.unwrap_or(Err(ProposeError::Lost))
}

/// Divides writes into those of single calls, in their order. Those whose callers have left are not sent.
fn into_calls(batch: Vec<Forward>) -> Vec<Vec<Forward>> {
    let mut calls: Vec<Vec<Forward>> = Vec::new();
    let mut last_size = 0;
    for write in batch.into_iter().filter(|write| !write.answer.is_closed()) {
        let size = write.command.size();
        match calls.last_mut() {
            Some(last) if last_size < CALL_SIZE_FULL && last[0].leader.name == write.leader.name => {
                last_size += size;
                last.push(write);
            }
            _ => {
                last_size = size;
                calls.push(vec![write]);
            }
        }
    }
    calls
}

/// Sends writes for the same leader in one call, and answers each of them.
async fn send(running: &Running, writes: Vec<Forward>) {
    let deadline = writes.iter().map(|write| write.deadline).min().expect("a call has a write");
    let asks: Vec<_> = writes.iter().map(|write| Ask(write.command.clone())).collect();
    let answers: Result<Vec<AskAnswer>, _> =
        call(running, &writes[0].leader, method::ASK_ALL, deadline, asks).await;
    let answers: Vec<Answer> = match answers {
        Ok(answers) if answers.len() == writes.len() => answers.into_iter().map(Ok).collect(),
        Ok(_) => vec![Err(ProposeError::Lost); writes.len()],
        Err(error) => vec![Err(error); writes.len()],
    };
    for (write, answer) in writes.into_iter().zip(answers) {
        let answer = match answer {
            // The time of another write was over. This one is tried again.
            Ok(AskAnswer::Refused(NodeRefusal::Deadline))
            | Err(ProposeError::Refused(NodeRefusal::Deadline))
                if write.deadline > deadline =>
            {
                Err(ask_again())
            }
            answer => answer,
        };
        // Its caller may have left.
        let _ = write.answer.send(answer);
    }
}

/// Calls `leader` with commands, until this node learns of another leader. An error holds for all of them.
async fn call<R: DeserializeOwned + Send + 'static>(
    running: &Running,
    leader: &Target,
    method: &str,
    deadline: Instant,
    commands: impl Serialize,
) -> Result<R, ProposeError> {
    let begun = running.network.runtime.now();
    let answer: Result<R, CallError<Denied>> = tokio::select! {
        biased;
        answer = running.network.call(leader, method, Lane::Normal, deadline, commands) => answer,
        () = deposed(running.roles.clone(), leader.name.id) => return Err(ProposeError::Lost),
    };
    running.network.timings().record(Stage::Forward, begun);
    answer.map_err(|error| match error {
        CallError::Method(_) => ask_again(),
        CallError::Rpc(error) if error.outcome != CallOutcome::NotExecuted => ProposeError::Lost,
        CallError::Rpc(error) => match error.code {
            // The call was still waiting to be sent.
            Code::Timeout => NodeRefusal::Deadline.into(),
            // An overloaded leader must not be asked again immediately.
            Code::ServerBusy => NodeRefusal::Busy.into(),
            _ => ask_again(),
        },
    })
}

/// Returns what the leader's answer to one command means for this node.
pub(super) fn reply_in(answer: AskAnswer) -> Result<Reply, ProposeError> {
    match answer.into() {
        // That node is not the leader (any more). Another one will be.
        Err(ProposeError::Refused(NodeRefusal::Draining | NodeRefusal::NotMember)) => Err(ask_again()),
        answer => answer,
    }
}

/// Returns the refusal after which a command looks for the leader again.
fn ask_again() -> ProposeError {
    NodeRefusal::NotLeader { leader: None }.into()
}
