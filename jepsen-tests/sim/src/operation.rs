//! One operation of a workload.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rpc_core::runtime::Runtime;

use crate::history::{self, Action, Completion, History};

/// Gives one operation its random numbers, and records its requests for the checker.
///
/// The checker treats each key as a register that is absent at first. Record a request just before you make it. Its outcome
/// is unknown until you say otherwise, which also covers a crash of its node.
#[derive(Clone)]
pub struct Operation {
    pub(crate) number: u64,
    pub(crate) node: u64,
    /// The observer's, whose clock all nodes share.
    pub(crate) runtime: Runtime,
    pub(crate) history: Arc<Mutex<History>>,
}

impl Operation {
    /// Returns a number that no other operation on this cluster has. Unique values let the checker find more.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns a random number below `bound`.
    pub fn random(&self, bound: u64) -> u64 {
        self.runtime.random_u64() % bound
    }

    /// Records a read. Its answer is the value, if there is one.
    pub fn get(&self, key: impl Into<String>) -> Pending<Option<Bytes>> {
        self.record(key.into(), |outcome| Action::Get { outcome })
    }

    /// Records a write.
    pub fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Pending<()> {
        let value: Bytes = value.into();
        self.record(key.into(), move |outcome| Action::Put {
            value: value.clone(),
            outcome: outcome.map(|()| None),
        })
    }

    /// Records a write that takes effect only if the key has the value `expect`. Its answer is whether it had.
    pub fn cas(
        &self,
        key: impl Into<String>,
        expect: Option<Bytes>,
        value: impl Into<Bytes>,
    ) -> Pending<bool> {
        let value: Bytes = value.into();
        self.record(key.into(), move |outcome| Action::Cas {
            expect: expect.clone(),
            value: value.clone(),
            outcome,
        })
    }

    /// Records a removal. Its answer is whether the key had a value, if the service tells.
    pub fn delete(&self, key: impl Into<String>) -> Pending<Option<bool>> {
        self.record(key.into(), |outcome| Action::Delete { outcome })
    }

    fn record<T>(
        &self,
        key: String,
        action: impl Fn(Completion<T>) -> Action + Send + Sync + 'static,
    ) -> Pending<T> {
        let now = self.runtime.now().as_nanos();
        let operations = &mut self.history.lock().operations;
        let index = operations.len();
        operations.push(history::Operation {
            // A process has one request open at a time, and none after an unknown one.
            process: index as u64,
            key,
            action: action(Completion::Info),
            rev: None,
            node: Some(self.node),
            token: None,
            call: now,
            ret: now,
        });
        Pending { operation: self.clone(), index, action: Box::new(action) }
    }
}

/// Request whose answer is a `T`. If this is dropped, its outcome stays unknown.
pub struct Pending<T> {
    operation: Operation,
    index: usize,
    action: Box<dyn Fn(Completion<T>) -> Action + Send + Sync>,
}

impl<T> Pending<T> {
    /// Records that the request has succeeded just now, with this answer.
    pub fn ok(self, answer: T) {
        self.complete(Completion::Ok(answer));
    }

    /// Records that the request has no effect, and never will.
    pub fn fail(self) {
        self.complete(Completion::Fail);
    }

    fn complete(self, completion: Completion<T>) {
        let recorded = &mut self.operation.history.lock().operations[self.index];
        recorded.action = (self.action)(completion);
        recorded.ret = self.operation.runtime.now().as_nanos();
    }
}

impl fmt::Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Operation({} at node {})", self.number, self.node)
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pending({})", self.index)
    }
}
