//! Members as operators know them: with names and URLs, and with an id that outlasts a replacement.

use serde::{Deserialize, Serialize};

use crate::ChangeError;

/// Members of a cluster, including those that were added and have not started yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Roster {
    /// Members in the order of their ids.
    pub members: Vec<RosterMember>,
    /// The roster is the one in the cluster's log. Otherwise it is derived from a status, and lacks names and URLs.
    pub is_replicated: bool,
}

/// Member of a cluster. It stays the same member when its node is replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RosterMember {
    /// Id of the member, which never changes. It is usually the id of its first node.
    pub id: u64,
    /// Id of its present node, as in a [`MemberChange`](crate::MemberChange); `None` until it has started.
    pub node: Option<u64>,
    /// Id of the node that is replacing the present one.
    pub successor: Option<u64>,
    /// Name of the member: its number unless it was given one. Empty until it has started.
    pub name: String,
    /// Id in the configuration of its node, if that is known.
    pub number: Option<u64>,
    /// Address at which the other members call it, as `host:port`.
    pub address: String,
    /// URLs for other members, as they were given; otherwise `udp://` with the address.
    pub peer_urls: Vec<String>,
    /// URLs for clients, as they were given.
    pub client_urls: Vec<String>,
    /// The member has a vote.
    pub voter: bool,
    /// The member gets no vote until it is promoted. Any other member gets its vote when it has caught up.
    pub learner: bool,
}

/// Name and URLs that a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Profile {
    /// Name of the member; empty for its number.
    pub name: String,
    /// URLs for other members.
    pub peer_urls: Vec<String>,
    /// URLs for clients.
    pub client_urls: Vec<String>,
}

/// Change of the roster. Ids are those of [`RosterMember::id`], and a peer URL is `scheme://host:port` or `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RosterChange {
    /// Adds a member whose node need not run yet. It counts for no quorum until that node has caught up.
    Add {
        /// URLs at which the leader looks for the node.
        peer_urls: Vec<String>,
        /// The member gets no vote until it is promoted.
        learner: bool,
    },
    /// Gives a vote to a learner that has caught up.
    Promote {
        /// Id of the member.
        id: u64,
    },
    /// Sets the peer URLs of a member. The others call it there as soon as it answers there.
    Update {
        /// Id of the member.
        id: u64,
        /// New URLs.
        peer_urls: Vec<String>,
    },
    /// Removes a member, whether it has started or not.
    Remove {
        /// Id of the member.
        id: u64,
    },
}

/// Reason why a change of the roster was not made. The parameters are those of [`ChangeError`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum RosterError<R, N = u64> {
    /// Reason that any change of the members can have.
    #[error("{0}")]
    Change(ChangeError<R, N>),
    /// The member to promote has a vote.
    #[error("member {id} is not a learner: it has a vote")]
    NotLearner {
        /// Id of the member.
        id: u64,
    },
    /// The member to promote has not started, does not answer, or has not caught up.
    #[error("member {id} is not in sync with the leader: promote it when it runs and has caught up")]
    NotInSync {
        /// Id of the member.
        id: u64,
    },
    /// A name or a URL is invalid, or the roster is full.
    #[error("{reason}")]
    Invalid {
        /// Description for people.
        reason: String,
    },
}

/// Reason why a text names no single member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FindError {
    /// No member has this name, number or id.
    #[error("no member has the name, number or id `{}`", .0.escape_debug())]
    Unknown(String),
    /// Several members have this name or number. The list has their ids.
    #[error("several members are called `{name}`: use one of the ids {1:?}", name = .0.escape_debug())]
    Ambiguous(String, Vec<u64>),
}

impl Roster {
    /// Creates a roster of these members.
    pub fn new(mut members: Vec<RosterMember>, is_replicated: bool) -> Self {
        members.sort_by_key(|member| member.id);
        Self { members, is_replicated }
    }

    /// Returns the member with this [`RosterMember::id`].
    pub fn get(&self, id: u64) -> Option<&RosterMember> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns the member to which a node belongs.
    pub fn of_node(&self, node: u64) -> Option<&RosterMember> {
        self.members.iter().find(|member| member.node == Some(node) || member.successor == Some(node))
    }

    /// Returns the member that an operator means by `text`: the id of its node, its name, its number, or its own id,
    /// in this order.
    ///
    /// # Errors
    /// Fails if no member matches, or if several match in the same way.
    pub fn find(&self, text: &str) -> Result<&RosterMember, FindError> {
        let number = text.parse::<u64>().ok();
        let is = |id: Option<u64>| id.is_some() && id == number;
        let ways: [&dyn Fn(&RosterMember) -> bool; 4] = [
            &|member| is(member.node) || is(member.successor),
            &|member| !text.is_empty() && member.name == text,
            &|member| is(member.number),
            &|member| is(Some(member.id)),
        ];
        for matches in ways {
            let found: Vec<&RosterMember> = self.members.iter().filter(|member| matches(member)).collect();
            match found[..] {
                [] => {}
                [member] => return Ok(member),
                _ => {
                    return Err(FindError::Ambiguous(
                        text.to_owned(),
                        found.iter().map(|it| it.id).collect(),
                    ));
                }
            }
        }
        Err(FindError::Unknown(text.to_owned()))
    }
}

impl RosterMember {
    /// Returns the member for a node about which only the membership is known.
    pub fn of_node(node: u64, address: String, voter: bool, number: Option<u64>) -> Self {
        Self {
            id: node,
            node: Some(node),
            name: number.unwrap_or(node).to_string(),
            number,
            peer_urls: vec![format!("udp://{address}")],
            address,
            voter,
            ..Self::default()
        }
    }
}

impl Profile {
    /// Maximum size of a name in bytes.
    pub const NAME_SIZE_MAX: usize = 255;
    /// Maximum total size in bytes of the peer URLs of a member, and of its client URLs.
    pub const URLS_SIZE_MAX: usize = 1_024;

    /// Creates a profile.
    pub fn new(name: String, peer_urls: Vec<String>, client_urls: Vec<String>) -> Self {
        Self { name, peer_urls, client_urls }
    }
}

impl<R> RosterError<R, usize> {
    /// Returns the same error with another reason of the refusal.
    pub fn with_refusal<Q>(self, convert: impl FnOnce(R) -> Q) -> RosterError<Q> {
        match self {
            Self::Change(error) => RosterError::Change(error.with_refusal(convert)),
            Self::NotLearner { id } => RosterError::NotLearner { id },
            Self::NotInSync { id } => RosterError::NotInSync { id },
            Self::Invalid { reason } => RosterError::Invalid { reason },
        }
    }
}

impl<R, N> From<ChangeError<R, N>> for RosterError<R, N> {
    fn from(error: ChangeError<R, N>) -> Self {
        Self::Change(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_found_by_node_name_number_or_id() {
        let member = |id, node, number, name: &str| RosterMember {
            id,
            name: name.to_owned(),
            ..RosterMember::of_node(node, "a:1".to_owned(), true, Some(number))
        };
        let unstarted = RosterMember { id: 1_090, ..RosterMember::default() };
        let members =
            vec![member(1, 1_064, 1, "a"), member(2, 2, 2, "b"), member(1_010, 1_068, 3, "b"), unstarted];
        let roster = Roster::new(members, true);
        let id = |text| roster.find(text).map(|member| member.id);
        for (text, expected) in
            [("1064", 1), ("a", 1), ("1", 1), ("3", 1_010), ("1010", 1_010), ("1090", 1_090)]
        {
            assert_eq!(id(text), Ok(expected), "{text}");
        }
        assert_eq!(id("b"), Err(FindError::Ambiguous("b".to_owned(), vec![2, 1_010])));
        assert_eq!(id(""), Err(FindError::Unknown(String::new())));
    }
}
