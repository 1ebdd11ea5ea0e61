//! Renewals of leases, many in one log entry.
//!
//! No timer gathers them: a renewal is proposed at once, together with those that have just arrived. Only while several
//! entries are on their way do further renewals wait for one of them. An entry has the renewals of one login and names
//! it, so that the rights are checked when it is applied.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kv_client_protocol::api::{KvError, Login};
use kv_server_machine::native_txn::{RENEWED_MAX, Rejection, TransactionAnswer, TransactionCommand};
use kv_server_machine::{KvMachine, lease, sender};
use parking_lot::{Mutex, MutexGuard};
use raft_node::Node;
use raft_node::machine::VersionsRead;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::oneshot;

use super::LeasesState;
use crate::plant;
use crate::replica::proposal;
use crate::service::Running;
use crate::service::admit::access;
use crate::types::{Error, RENEWALS_MAX};

const _: () = assert!(RENEWALS_MAX <= RENEWED_MAX);

impl LeasesState {
    /// Proposes renewals, and returns the time to live of each lease that still exists.
    pub(in crate::service) async fn renew(
        &self,
        runtime: &Runtime,
        running: &Running,
        login: &Login,
        leases: &[u64],
        deadline: Instant,
    ) -> Result<Vec<Option<u64>>, Error> {
        let node = &running.node;
        if plant::RENEWAL_NOT_PROPOSED.is_planted() && running.other_leader().is_some() {
            return node
                .look(|rows, _| times_to_live(rows, leases, &vec![true; leases.len()]))
                .map_err(Error::disk);
        }
        let answer = self.renewals.add(runtime, node, login.clone(), leases);
        // An id that clients choose may have been granted again with another time to live, which a follower may not
        // know yet. It catches up while the entry is committed. That is not worth it for the ids that the store gives.
        if running.other_leader().is_some() && leases.iter().any(|id| !lease::GIVEN.contains(id)) {
            Box::pin(access::catch_up(node, deadline)).await?;
        }
        let answer = runtime.timeout_at(deadline, answer).await;
        let exist = answer.ok().and_then(Result::ok).ok_or(KvError::Unknown)??;

        let read = || node.look(|rows, _| times_to_live(rows, leases, &exist)).map_err(Error::disk);
        let times = read()?;
        if times.iter().zip(&exist).all(|(time, exists)| time.is_some() == *exists) {
            return Ok(times);
        }
        // This node has not applied the grant yet, or the lease has ended just now.
        Box::pin(access::catch_up(node, deadline)).await?;
        read()
    }
}

fn times_to_live(rows: &dyn VersionsRead, leases: &[u64], exist: &[bool]) -> io::Result<Vec<Option<u64>>> {
    let time = |(id, exists): (&u64, &bool)| {
        Ok(if *exists { lease::find(rows, *id)?.map(|lease| lease.ttl_ms) } else { None })
    };
    leases.iter().zip(exist).map(time).collect()
}

/// Renewals that wait for a log entry, by the encoded sender of that entry.
#[derive(Clone, Default)]
pub(crate) struct Renewals(Arc<Mutex<BTreeMap<Vec<u8>, Queue>>>);

/// Renewals of one login. It exists while it has a task.
#[derive(Default)]
struct Queue {
    waiting: VecDeque<Request>,
    /// Number of tasks, each of which proposes one entry at a time.
    task_count: usize,
    /// One of the tasks has not begun, and will take the waiting renewals.
    has_new_task: bool,
}

struct Request {
    leases: Vec<u64>,
    /// Receives whether each of the leases exists.
    answer: oneshot::Sender<Result<Vec<bool>, Error>>,
}

impl Renewals {
    fn add(
        &self,
        runtime: &Runtime,
        node: &Node<KvMachine>,
        login: Login,
        leases: &[u64],
    ) -> oneshot::Receiver<Result<Vec<bool>, Error>> {
        let (answer, answered) = oneshot::channel();
        self.lock()
            .entry(sender::head(&login))
            .or_default()
            .waiting
            .push_back(Request { leases: leases.to_vec(), answer });
        Proposer { renewals: self.clone(), runtime: runtime.clone(), node: node.clone(), login }
            .start_if_needed();
        answered
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Vec<u8>, Queue>> {
        self.0.lock()
    }
}

/// Task that proposes the renewals of one login.
#[derive(Clone)]
struct Proposer {
    renewals: Renewals,
    runtime: Runtime,
    node: Node<KvMachine>,
    login: Login,
}

impl Proposer {
    /// Starts another task if renewals wait, no new task will take them, and there are not too many.
    fn start_if_needed(&self) {
        let mut queues = self.renewals.lock();
        let Some(queue) = queues.get_mut(&sender::head(&self.login)) else { return };
        if !queue.waiting.is_empty() && !queue.has_new_task && queue.task_count < ENTRIES_MAX {
            queue.has_new_task = true;
            queue.task_count += 1;
            drop(queues);
            self.runtime.spawn("lease renewals", self.clone().run());
        }
    }

    async fn run(self) {
        let mut is_new = true;
        while let Some(requests) = self.take(std::mem::take(&mut is_new)) {
            self.start_if_needed();
            let leases = requests.iter().flat_map(|request| &request.leases).copied().collect();
            match self.propose(leases).await {
                // An entry is denied as a whole, but not every request in it is to blame.
                Err(Error::Auth { .. }) if requests.len() > 1 => {
                    let alone = requests.into_iter().map(async |request| {
                        let _ = request.answer.send(self.propose(request.leases).await);
                    });
                    futures_util::future::join_all(alone).await;
                }
                exist => answer_all(requests, exist),
            }
        }
    }

    /// Takes the requests for the next entry. Returns `None` if there are none, and the task must end.
    fn take(&self, is_new: bool) -> Option<Vec<Request>> {
        let head = sender::head(&self.login);
        let mut queues = self.renewals.lock();
        let queue = queues.get_mut(&head)?;
        if is_new {
            queue.has_new_task = false;
        }
        let mut requests = Vec::new();
        let mut count = 0;
        while let Some(request) = queue.waiting.pop_front() {
            if request.answer.is_closed() {
                continue;
            }
            count += request.leases.len();
            if count > RENEWALS_MAX {
                queue.waiting.push_front(request);
                break;
            }
            requests.push(request);
        }
        if !requests.is_empty() {
            return Some(requests);
        }
        queue.task_count -= 1;
        if queue.task_count == 0 {
            queues.remove(&head);
        }
        None
    }

    /// Proposes one entry. Returns whether each of the leases exists.
    async fn propose(&self, leases: Vec<u64>) -> Result<Vec<bool>, Error> {
        let count = leases.len();
        let command = TransactionCommand::Renew(leases).encode_for(&self.login).map_err(Error::disk)?;
        let outcome = self.node.submit(command, self.runtime.now() + TIMEOUT).await;
        match TransactionAnswer::decode(&proposal::settled(outcome, &self.node)?.detail) {
            Some(TransactionAnswer::Renewed(bits)) => Ok((0..count)
                .map(|at| bits.get(at / 8).is_some_and(|byte| byte >> (at % 8) & 1 == 1))
                .collect()),
            Some(TransactionAnswer::Refused(Rejection::Denied(error))) => Err(error.into()),
            Some(TransactionAnswer::Refused(Rejection::Standby(standby))) => Err(proposal::too_late(standby)),
            _ => Err(KvError::Unknown.into()),
        }
    }
}

/// Gives each request its part of the answer to their entry.
fn answer_all(requests: Vec<Request>, exist: Result<Vec<bool>, Error>) {
    let mut start = 0;
    for Request { leases, answer } in requests {
        let end = start + leases.len();
        // The caller may have given up.
        let _ = answer.send(exist.as_ref().map(|exist| exist[start..end].to_vec()).map_err(Clone::clone));
        start = end;
    }
}

/// Maximum number of entries of one login that are on their way.
const ENTRIES_MAX: usize = 8;
/// Timeout of a log entry with renewals.
const TIMEOUT: Duration = Duration::from_secs(5);
