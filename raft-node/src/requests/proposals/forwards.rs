//! Commands on their way to the leader. A call costs the leader's thread about as much as the write in it, so concurrent
//! writes share calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rpc_core::endpoint::Lane;
use rpc_core::rpc::{CallError, CallOutcome, Code, scope};
use rpc_core::runtime::Instant;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::batches::{FILLING_TIME_MAX, LOADED_COUNT};
use super::room::LARGE_SIZE_MIN;
use crate::command::Reply;
use crate::lifecycle::Running;
use crate::network::batch::Batch;
use crate::network::messages::{Ask, AskAnswer, Denied};
use crate::network::{Target, deposed, method};
use crate::outcome::NodeRefusal;
use crate::requests::propose_error::ProposeError;
use crate::state::client_command::ClientCommand;
use crate::state::levels::SHARED_ASKS_LEVEL;

/// Time that a write must have left to share a call, which ends at the earliest deadline of its writes.
const SHARED_TIME_MIN: Duration = Duration::from_millis(500);
/// Size in bytes of its commands from which on a call takes no further one.
const CALL_SIZE_FULL: usize = 128 << 10;

type Answer = Result<Reply, ProposeError>;

/// Commands that one node is forwarding.
#[derive(Default)]
pub(super) struct Forwards {
    /// Number of them, whether they share a call or not.
    count: AtomicUsize,
    waiting: Arc<Batch<Waiting>>,
}

/// Write that waits for a shared call.
struct Waiting {
    leader: Target,
    command: ClientCommand,
    deadline: Instant,
    answer: oneshot::Sender<Answer>,
}

impl Forwards {
    /// Sends a command to `leader` once, and waits for the answer. If this node learns of another leader first, the outcome
    /// is unknown. `level` is the cluster's format level.
    pub(super) async fn forward(
        &self,
        running: &Running,
        leader: Target,
        level: u8,
        command: &ClientCommand,
        deadline: Instant,
    ) -> Answer {
        let runtime = &running.network.runtime;
        let (_counted, other_count) = Counted::new(&self.count);
        // A traced write needs a call of its own, which carries its trace.
        let may_share = level >= SHARED_ASKS_LEVEL
            && other_count >= LOADED_COUNT
            && matches!(command, ClientCommand::Write { .. })
            && command.size() < LARGE_SIZE_MIN
            && deadline - runtime.now() >= SHARED_TIME_MIN
            && scope::trace().is_none();
        if !may_share {
            // Boxed because the future is large, and neither the leader nor a busy node needs it.
            let answer = Box::pin(call(running, &leader, method::ASK, deadline, Ask(command.clone()))).await;
            return answer.and_then(reply_in);
        }

        let (answer, answered) = oneshot::channel();
        if self.waiting.add(Waiting { leader, command: command.clone(), deadline, answer }) {
            runtime.spawn("forward batch", send_all(Arc::clone(&self.waiting), running.clone()));
        }
        // Without an answer, the node has stopped, perhaps after it has sent the write.
        answered.await.unwrap_or(Err(ProposeError::Lost))
    }
}

/// Sends the waiting writes, until none is left. The next batch fills while the last one is being answered.
async fn send_all(waiting: Arc<Batch<Waiting>>, running: Running) {
    let runtime = &running.network.runtime;
    tokio::task::yield_now().await;
    while !waiting.is_done() {
        let batch = waiting.take();
        let is_loaded = batch.len() >= LOADED_COUNT;
        let mut last_call = None;
        for writes in into_calls(batch) {
            last_call = Some(runtime.spawn("forward", send(running.clone(), writes)));
        }
        if is_loaded && let Some(last_call) = last_call {
            // The call goes on if it takes longer.
            let _ = runtime.timeout(FILLING_TIME_MAX, last_call).await;
        }
    }
}

/// Divides writes into those of single calls, in their order. Those whose callers have left are not sent.
fn into_calls(batch: Vec<Waiting>) -> Vec<Vec<Waiting>> {
    let mut calls: Vec<Vec<Waiting>> = Vec::new();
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
async fn send(running: Running, writes: Vec<Waiting>) {
    let deadline = writes.iter().map(|write| write.deadline).min().expect("a call has a write");
    let asks: Vec<_> = writes.iter().map(|write| Ask(write.command.clone())).collect();
    let answers: Result<Vec<AskAnswer>, _> =
        call(&running, &writes[0].leader, method::ASK_ALL, deadline, asks).await;
    let answers: Vec<Answer> = match answers {
        Ok(answers) if answers.len() == writes.len() => answers.into_iter().map(reply_in).collect(),
        Ok(_) => vec![Err(ProposeError::Lost); writes.len()],
        Err(error) => vec![Err(error); writes.len()],
    };
    for (write, answer) in writes.into_iter().zip(answers) {
        let answer = match answer {
            // The time of another write was over. This one is tried again.
            Err(ProposeError::Refused(NodeRefusal::Deadline)) if write.deadline > deadline => {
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
    let answer: Result<R, CallError<Denied>> = tokio::select! {
        biased;
        answer = running.network.call(leader, method, Lane::Normal, deadline, commands) => answer,
        () = deposed(running.roles.clone(), leader.name.id) => return Err(ProposeError::Lost),
    };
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
fn reply_in(answer: AskAnswer) -> Answer {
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

/// Command that counts until this is dropped.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    /// Also returns the number of the others.
    fn new(count: &'a AtomicUsize) -> (Self, usize) {
        (Self(count), count.fetch_add(1, Ordering::Relaxed))
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
