//! Members with their names and URLs.

use raft_types::{Roster, RosterMember};

use crate::api::{ChangeError, KvError, Member, Status};
use crate::endpoint::Endpoint;

/// Reason why a change of the roster was not made.
pub type RosterError = raft_types::RosterError<KvError>;

impl From<KvError> for RosterError {
    fn from(error: KvError) -> Self {
        Self::Change(ChangeError::Refused(error))
    }
}

impl Status {
    /// Returns the roster as far as a status shows it. Only nodes that were never replaced have their numbers.
    pub fn roster(&self) -> Roster {
        let member = |member: &Member| {
            let number = Some(member.id).filter(|id| *id <= NUMBER_MAX);
            RosterMember::of_node(member.id, member.address.clone(), member.voter, number)
        };
        Roster::new(self.members.iter().map(member).collect(), false)
    }
}

/// Returns the address in a peer URL, which is `scheme://host:port` or `host:port`.
///
/// # Errors
/// Fails with a sentence that names the URL.
pub fn peer_address(url: &str) -> Result<String, String> {
    let invalid = |problem: &dyn std::fmt::Display| format!("not a peer URL: {problem}");
    let (scheme, address) = url.split_once("://").unwrap_or(("udp", url));
    if !["http", "https", "udp"].contains(&scheme) {
        return Err(invalid(&"its scheme must be http, https or udp"));
    }
    if url.contains(|letter: char| letter.is_whitespace() || letter.is_control()) {
        return Err(invalid(&"it has spaces or control characters"));
    }
    let endpoint = address.trim_end_matches('/').parse::<Endpoint>().map_err(|error| invalid(&error))?;
    Ok(endpoint.to_string())
}

/// Highest number of a node in a configuration.
const NUMBER_MAX: u64 = 999;
