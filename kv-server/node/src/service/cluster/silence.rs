//! Members that do not answer this node, with the likely causes, for the status.

use std::fmt;

use kv_client_protocol::api::{Member, Unreachable};
use parking_lot::Mutex;
use rpc_core::peer::PathError;

/// Member that does not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Silence {
    /// Its address, as `host:port`.
    pub address: String,
    /// Likely cause.
    pub cause: Unreachable,
    /// Sentence that says more than the cause: why a certificate is refused, or the error of the network.
    pub details: Option<String>,
}

impl Silence {
    /// Returns whether something has answered for the member.
    pub fn is_running(&self) -> bool {
        use Unreachable::{Certificate, Mtu, OtherKey, OtherSource, OwnPort, UdpBlocked};
        matches!(self.cause, UdpBlocked | Mtu | OtherKey | Certificate | OtherSource | OwnPort)
    }

    /// Describes a member to which calls fail with `error`.
    pub fn of_error(address: &str, error: &PathError) -> Self {
        let cause = match error {
            PathError::Forbidden(_) => Unreachable::Forbidden,
            PathError::NoRoute(_) => Unreachable::NoRoute,
            PathError::NotSent(_) => Unreachable::NotSent,
            PathError::Refused(_) | PathError::Unreachable(_) => Unreachable::Refused,
            PathError::OtherSource(_) => Unreachable::OtherSource,
        };
        Self { address: address.to_owned(), cause, details: Some(error.to_string()) }
    }
}

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.details {
            Some(details) => write!(f, "{} does not answer: {details}", self.address),
            None => write!(f, "{} does not answer: {}", self.address, self.cause),
        }
    }
}

/// Members that do not answer at present.
#[derive(Default)]
pub struct Silences(Mutex<Vec<Silence>>);

impl Silences {
    /// Replaces the list.
    pub fn set(&self, silences: Vec<Silence>) {
        *self.0.lock() = silences;
    }

    /// Returns a sentence for each member that may run and cannot be reached.
    pub(crate) fn sentences(&self) -> Vec<String> {
        let explained = self.explained();
        explained
            .iter()
            .filter(|silence| silence.cause != Unreachable::Refused)
            .map(Silence::to_string)
            .collect()
    }

    /// Returns the known causes as counters of the status.
    pub(crate) fn counters(&self, members: &[Member]) -> Vec<(String, u64)> {
        let counter = |silence: &Silence| {
            let member = members.iter().find(|member| member.address == silence.address)?;
            Some(silence.cause.counter(member.id))
        };
        self.explained().iter().filter_map(counter).collect()
    }

    /// Leaves out members of which nothing is known but their silence, which the status shows anyway.
    fn explained(&self) -> Vec<Silence> {
        let all = self.0.lock();
        all.iter()
            .filter(|silence| !matches!(silence.cause, Unreachable::Silent | Unreachable::Unresolved))
            .cloned()
            .collect()
    }
}
