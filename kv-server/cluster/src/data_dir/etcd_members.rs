//! The members of etcd that a takeover has to hear, and which of them this node is.

use kv_client_protocol::api::peer_address;
use kv_etcd_file::folder::Member;
use raft_node::startup::Predecessor;

use super::records::EtcdMembership;

/// Members of etcd, as one of them knows them.
#[derive(Clone, Debug)]
pub struct EtcdMembers {
    /// Members that its files confirm, including learners.
    pub confirmed: Vec<Member>,
    /// Members that only its flags or one of its files name.
    pub unconfirmed: Vec<Member>,
}

impl EtcdMembers {
    /// Returns the place of the member `id`; `None` if it was removed, or has never received its data.
    pub fn membership_of(&self, id: u64) -> Option<EtcdMembership> {
        let own = self.confirmed.iter().find(|member| member.id == id)?;
        let voters = self.confirmed_voters();
        let others = voters.iter().filter(|voter| voter.id != id && !voter.peer_urls.is_empty());
        Some(EtcdMembership {
            number: voters.iter().position(|voter| voter.id == id).map(|position| position as u64 + 1),
            own_urls: own.peer_urls.clone(),
            other_urls: others.map(|voter| voter.peer_urls.clone()).collect(),
        })
    }

    /// Returns the ids and addresses of all that may be voters, for [`Predecessor::voters`].
    pub fn possible_voters(&self) -> Vec<(u64, String)> {
        let mut voters = Vec::new();
        for voter in self.confirmed_voters() {
            // A voter counts even if its address is unknown.
            voters.push((voter.id, address_of(voter).unwrap_or_default()));
        }
        for address in self.unconfirmed.iter().filter_map(address_of) {
            voters.push((Predecessor::UNKNOWN, address));
        }
        voters
    }

    /// Returns the voters in an order that is the same on all members.
    fn confirmed_voters(&self) -> Vec<&Member> {
        let mut voters: Vec<&Member> = self.confirmed.iter().filter(|member| !member.is_learner).collect();
        voters.sort_by_key(|member| (&member.name, member.id));
        voters
    }
}

fn address_of(member: &Member) -> Option<String> {
    peer_address(member.peer_urls.first()?).ok()
}
