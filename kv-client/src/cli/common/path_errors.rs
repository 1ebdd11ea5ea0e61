//! What the network has said about the addresses that do not answer this command.

use std::net::SocketAddr;

use rpc_core::peer::{PathError, Peer};

/// Known causes of silence.
pub(crate) struct PathErrors {
    /// Each cause once, with its addresses.
    causes: Vec<(PathError, Vec<SocketAddr>)>,
    /// Some address is silent without a known cause.
    has_unexplained: bool,
}

impl PathErrors {
    pub(crate) fn of(peer: &Peer) -> Self {
        let mut errors = Self { causes: Vec::new(), has_unexplained: false };
        for address in peer.silent_addresses() {
            let Some(error) = peer.path_error(address) else {
                errors.has_unexplained = true;
                continue;
            };
            match errors.causes.iter_mut().find(|(cause, _)| *cause == error) {
                Some((_, addresses)) => addresses.push(address),
                None => errors.causes.push((error, vec![address])),
            }
        }
        errors
    }

    /// Returns whether every silent address has a known cause.
    pub(crate) fn explain_all(&self) -> bool {
        !self.causes.is_empty() && !self.has_unexplained
    }

    /// Returns whether no cause is one that a stopped server would explain.
    pub(crate) fn is_network_at_fault(&self) -> bool {
        let may_be_stopped =
            |cause: &PathError| matches!(cause, PathError::Refused(_) | PathError::Unreachable(_));
        self.explain_all() && !self.causes.iter().any(|(cause, _)| may_be_stopped(cause))
    }

    /// Returns a line for each cause, which begins with its addresses.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |(cause, addresses): &(PathError, Vec<SocketAddr>)| {
            let addresses: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
            format!("{}: {cause}", addresses.join(", "))
        };
        self.causes.iter().map(line).collect()
    }

    /// Returns the causes as the end of a sentence that has named the addresses.
    pub(crate) fn suffix(&self) -> String {
        match &self.causes[..] {
            [] => String::new(),
            [(cause, _)] if self.explain_all() => format!(": {cause}"),
            _ => format!(": {}", self.lines().join("; ")),
        }
    }
}
