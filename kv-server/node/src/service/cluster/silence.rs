//! Members that do not answer this node, with the likely causes, for the status.

use std::fmt;

use kv_client_protocol::api::{Member, Unreachable};
use parking_lot::Mutex;

/// Member that does not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Silence {
    pub(crate) address: String,
    pub(crate) cause: Unreachable,
    /// Reason why a certificate is refused.
    pub(crate) details: Option<String>,
}

impl Silence {
    /// Returns whether something has answered for the member.
    pub(crate) fn is_running(&self) -> bool {
        !matches!(self.cause, Unreachable::Silent | Unreachable::Unresolved)
    }
}

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.details.as_ref().filter(|_| self.cause == Unreachable::Certificate) {
            Some(details) => write!(f, "{} does not answer: {details}", self.address),
            None => write!(f, "{} does not answer: {}", self.address, self.cause),
        }
    }
}

#[derive(Default)]
pub(crate) struct Silences(Mutex<Vec<Silence>>);

impl Silences {
    pub(crate) fn set(&self, silences: Vec<Silence>) {
        *self.0.lock() = silences;
    }

    /// Returns a sentence for each member that runs and cannot be reached.
    pub(crate) fn sentences(&self) -> Vec<String> {
        self.explained().iter().map(Silence::to_string).collect()
    }

    /// Returns the same as counters of the status.
    pub(crate) fn counters(&self, members: &[Member]) -> Vec<(String, u64)> {
        let counter = |silence: &Silence| {
            let member = members.iter().find(|member| member.address == silence.address)?;
            Some(silence.cause.counter(member.id))
        };
        self.explained().iter().filter_map(counter).collect()
    }

    /// Leaves out members that are simply down, which the status shows anyway.
    fn explained(&self) -> Vec<Silence> {
        let all = self.0.lock();
        all.iter().filter(|silence| silence.is_running()).cloned().collect()
    }
}
