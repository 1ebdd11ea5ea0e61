//! Registrations of the members: all that the cluster stores about them besides Raft's membership.
//!
//! A registration counts for no quorum. It may exist before its node does, and it passes to the node that replaces
//! that one. A node without a registration is a member too, with its id and address alone.
//!
//! Raft's membership has only nodes, whose ids are never used twice. Operators see the *roster*, which adds
//! the registrations. The leader adds learners and promotes them by the applied state alone
//! (`background::roster`), so the next leader continues where it stopped. A member is removed only on
//! request, never for being unreachable.

use raft_types::{Profile, Roster, RosterMember};
use serde::{Deserialize, Serialize};

use crate::config::CONFIGURED_ID_MAX;
use crate::types::StoredMembership;

/// Part of the state head since format level 7. This is a durable format: CBOR with these names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registry {
    /// Index of the entry that last set the registrations.
    #[serde(rename = "i")]
    pub(crate) index: u64,
    #[serde(rename = "m")]
    pub(crate) members: Vec<Registration>,
}

/// Registration of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registration {
    /// Id of the member. No node of another member ever has it.
    #[serde(rename = "i")]
    pub(crate) id: u64,
    /// Node of the member. It is set before that node enters the membership.
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<u64>,
    /// Node that takes over when `node` leaves the membership.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub(crate) successor: Option<u64>,
    /// Address at which the newest node is expected. For a node in the membership, the address there applies.
    #[serde(rename = "a")]
    pub(crate) address: String,
    /// Id in the configuration of the newest node.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub(crate) number: Option<u64>,
    /// Peer URLs from an operator. They take precedence over those in `published`.
    #[serde(rename = "u", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) peer_urls: Vec<String>,
    /// The member gets no vote until it is promoted.
    #[serde(rename = "l", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) learner: bool,
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub(crate) published: Option<Published>,
}

/// [`Profile`] in the format of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Published {
    #[serde(rename = "n")]
    pub(crate) name: String,
    #[serde(rename = "p")]
    pub(crate) peer_urls: Vec<String>,
    #[serde(rename = "c")]
    client_urls: Vec<String>,
}

impl From<Profile> for Published {
    fn from(Profile { name, peer_urls, client_urls, .. }: Profile) -> Self {
        Self { name, peer_urls, client_urls }
    }
}

impl Registry {
    /// Returns whether nothing was ever registered.
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the registration to which a node belongs.
    pub(crate) fn of_node(&self, node: u64) -> Option<&Registration> {
        self.members.iter().find(|member| member.has(node))
    }

    /// Follows a change of the membership: a registration ends with its node, unless it has a successor.
    pub(crate) fn follow(&mut self, before: &StoredMembership, after: &StoredMembership) {
        let has_left = |node: u64| before.get_node(&node).is_some() && after.get_node(&node).is_none();
        self.members.retain_mut(|member| {
            member.successor.take_if(|node| has_left(*node));
            let Some(node) = member.node else { return true };
            if has_left(node) {
                member.node = member.successor.take();
                return member.node.is_some();
            }
            if after.voter_ids().any(|voter| voter == node) {
                member.learner = false;
            }
            if let (Some(old), Some(new)) = (before.get_node(&node), after.get_node(&node))
                && old.address != new.address
            {
                member.move_to(&new.address);
            }
            true
        });
    }
}

impl Registration {
    /// Creates the registration of a node that is in the membership.
    pub(crate) fn of_node(node: u64, address: String) -> Self {
        Self { id: node, node: Some(node), address, ..Self::default() }
    }

    /// Returns whether a node belongs to this member.
    pub(crate) fn has(&self, node: u64) -> bool {
        self.node == Some(node) || self.successor == Some(node)
    }

    /// Returns the addresses at which the leader looks for the node.
    pub(crate) fn addresses(&self) -> Vec<&str> {
        let mut addresses: Vec<&str> = self.peer_urls.iter().map(|url| address_in(url)).collect();
        if !addresses.contains(&self.address.as_str()) {
            addresses.push(&self.address);
        }
        addresses
    }

    /// Returns whether the member's node is not in `membership` yet.
    pub(crate) fn is_unstarted(&self, membership: &StoredMembership) -> bool {
        self.node.is_none_or(|node| membership.get_node(&node).is_none())
    }

    /// Records a new address of the node. URLs from an operator that do not have it are outdated.
    pub(crate) fn move_to(&mut self, address: &str) {
        if !self.peer_urls.iter().any(|url| address_in(url) == address) {
            self.peer_urls.clear();
        }
        address.clone_into(&mut self.address);
    }

    /// Records what the node reports about itself.
    pub(crate) fn publish(&mut self, number: u64, published: Published) {
        // The newer of the two sources of peer URLs applies.
        let are_new = self.published.as_ref().is_some_and(|before| before.peer_urls != published.peer_urls);
        if are_new && !published.peer_urls.is_empty() {
            self.peer_urls.clear();
        }
        self.number = Some(number);
        self.published = Some(published);
    }

    /// Adds this registration to what is known about `member` without it.
    fn describe(&self, member: &mut RosterMember) {
        member.id = self.id;
        member.learner = self.learner;
        if let Some(number) = self.number.filter(|_| member.node.is_some()) {
            member.number = Some(number);
            member.name = number.to_string();
        }
        if let Some(Published { name, peer_urls, client_urls }) = &self.published {
            if !name.is_empty() {
                member.name.clone_from(name);
            }
            if !peer_urls.is_empty() {
                member.peer_urls.clone_from(peer_urls);
            }
            member.client_urls.clone_from(client_urls);
        }
        if !self.peer_urls.is_empty() {
            member.peer_urls.clone_from(&self.peer_urls);
        }
    }
}

/// Returns the members. `configured` has the numbers and addresses in the configuration of the asked node, which
/// identify nodes without a registration.
pub(crate) fn roster(
    membership: &StoredMembership,
    registrations: &[Registration],
    configured: &[(u64, String)],
) -> Roster {
    let listed = |node: u64| {
        let address = &membership.get_node(&node)?.address;
        let by_address =
            || configured.iter().find(|(_, listed)| listed == address).map(|(number, _)| *number);
        let number = if node <= CONFIGURED_ID_MAX { Some(node) } else { by_address() };
        let voter = membership.voter_ids().any(|voter| voter == node);
        Some(RosterMember::of_node(node, address.clone(), voter, number))
    };
    let mut members = Vec::new();
    for registration in registrations {
        let mut member = registration.node.and_then(listed).unwrap_or_else(|| {
            let mut unstarted =
                RosterMember::of_node(registration.id, registration.address.clone(), false, None);
            unstarted.node = None;
            unstarted.name.clear();
            unstarted
        });
        member.successor = registration.successor.filter(|node| membership.get_node(node).is_some());
        registration.describe(&mut member);
        members.push(member);
    }
    for (node, _) in membership.nodes() {
        if !registrations.iter().any(|registration| registration.has(*node)) {
            members.extend(listed(*node));
        }
    }
    Roster::new(members, true)
}

/// Returns the `host:port` in a peer URL.
pub(crate) fn address_in(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/')
}

/// Maximum size in bytes of all encoded registrations. The state head must fit into one block of a snapshot.
pub(crate) const REGISTRY_SIZE_MAX: usize = 40 * 1024;
