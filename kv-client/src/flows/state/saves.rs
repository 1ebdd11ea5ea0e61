//! Saves of steps. Those that the flows of a worker make at the same moment share one transaction, which costs the
//! nodes much less than one for each.

use std::mem;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::Client;
use crate::CommitOutcome;
use crate::api::{KvError, Operation, OperationResult, TXN_KEYS_MAX, Transaction};
use crate::{Refusal, WriteError};

/// Saves that wait for the next transaction.
#[derive(Debug)]
pub(crate) struct Saves {
    client: Client,
    gathered: Mutex<Vec<Save>>,
}

#[derive(Debug)]
struct Save {
    transaction: Transaction,
    answer: oneshot::Sender<Result<bool, WriteError>>,
}

impl Saves {
    pub(super) fn new(client: Client) -> Self {
        Self { client, gathered: Mutex::default() }
    }

    /// Commits a save together with others. Each keeps its own conditions.
    ///
    /// Returns false if it has certainly no effect: it is large, there are no others, its conditions do not hold, or
    /// the store has refused them all. The caller then commits it alone, and so gets an outcome of its own.
    ///
    /// # Errors
    /// Fails if the outcome is unknown.
    pub(super) async fn share(self: &Arc<Self>, save: &Transaction) -> Result<bool, WriteError> {
        if save.grant_ms.is_some() || save.then.len() > 1 || save.size() > SHARED_SIZE_MAX {
            return Ok(false);
        }
        let (answer, answered) = oneshot::channel();
        let is_first = {
            let mut gathered = self.gathered();
            gathered.push(Save { transaction: save.clone(), answer });
            gathered.len() == 1
        };
        if is_first {
            // A task, because the flow of the first save may be stopped.
            drop(self.client.runtime().spawn("saves of steps", Arc::clone(self).commit_gathered()));
        }
        answered.await.unwrap_or_else(|_| Err(Refusal::Node(KvError::Unknown).into()))
    }

    async fn commit_gathered(self: Arc<Self>) {
        // The other flows that are ready add their saves first.
        tokio::task::yield_now().await;
        let mut saves = mem::take(&mut *self.gathered());
        while saves.len() > SHARED_MAX {
            let more = saves.split_off(saves.len() - SHARED_MAX);
            drop(self.client.runtime().spawn("saves of steps", Arc::clone(&self).commit(more)));
        }
        self.commit(saves).await;
    }

    async fn commit(self: Arc<Self>, saves: Vec<Save>) {
        let (then, answers): (Vec<_>, Vec<_>) =
            saves.into_iter().map(|save| (Operation::Nested(save.transaction), save.answer)).unzip();
        let mut results = Ok(Vec::new());
        if then.len() > 1 {
            match self.client.commit(Transaction { then, ..Transaction::default() }).await {
                CommitOutcome::Committed(performed) => results = Ok(performed.branch.results),
                CommitOutcome::NotCommitted(_) => {}
                CommitOutcome::Unknown(token) => results = Err(token),
            }
        }
        let is_saved =
            |result: &OperationResult| matches!(result, OperationResult::Nested(save) if save.held);
        for (number, answer) in answers.into_iter().enumerate() {
            let saved = results.as_ref().map(|results| results.get(number).is_some_and(is_saved));
            // The flow may have been stopped.
            let _ = answer.send(saved.map_err(|token| WriteError::Unknown(*token)));
        }
    }

    fn gathered(&self) -> MutexGuard<'_, Vec<Save>> {
        self.gathered.lock()
    }
}

/// Maximum number of saves in a transaction. Each counts three times: itself, its condition and its put.
const SHARED_MAX: usize = TXN_KEYS_MAX / 3;
/// Maximum size in bytes of a save that shares a transaction. A large one would delay the others.
const SHARED_SIZE_MAX: usize = 2 * 1024;
