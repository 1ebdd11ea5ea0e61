//! Assigns the answers and silences to the members. Behind NAT, a member has one address in the membership and another one
//! among the endpoints, and only an answer shows that both are the same node.

use kv_client::api::{Member, Roster, Status};

use super::answered;
use crate::cli::common::names;
use crate::cli::common::nodes::{NO_ANSWER, NodeAnswer};

/// Knowledge of this command about the node of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Answers,
    /// A node answers in its place, but without its data.
    Emptied,
    /// It was asked in vain.
    Silent,
    /// This command has no address for it.
    Unasked,
}

/// Members of a cluster, and the nodes that were asked.
#[derive(Clone, Copy)]
pub(in crate::cli::cluster) struct Attendance<'a> {
    asked: &'a [NodeAnswer<Status>],
    roster: &'a Roster,
    /// As the node with the latest term lists them.
    pub(super) members: &'a [Member],
}

impl<'a> Attendance<'a> {
    pub(in crate::cli::cluster) fn new(asked: &'a [NodeAnswer<Status>], roster: &'a Roster) -> Self {
        let listing = answered(asked).filter(|status| !status.members.is_empty());
        let members = listing.max_by_key(|status| status.term).map_or(&[][..], |status| &status.members);
        Self { asked, roster, members }
    }

    /// Returns the asked nodes, without those that may be another one under a second address.
    pub(in crate::cli::cluster) fn nodes(self) -> impl Iterator<Item = &'a NodeAnswer<Status>> {
        self.asked.iter().filter(move |node| match self.member_at(&node.name) {
            _ if node.answer.is_ok() || node.is_stranger() => true,
            Some(member) => self.answer_for(member).is_none(),
            None => self.absent().next().is_none(),
        })
    }

    pub(super) fn presence(self, member: &Member) -> Presence {
        self.answer_for(member).unwrap_or_else(|| {
            // With a silent endpoint for each member that has no address here, none of them was left out.
            let unresolved_count = self.absent().filter(|absent| !self.is_silent_at(&absent.address)).count();
            let stray_count = self.strays().filter(|node| self.is_silent_at(&node.name)).count();
            if self.is_silent_at(&member.address) || stray_count >= unresolved_count {
                Presence::Silent
            } else {
                Presence::Unasked
            }
        })
    }

    pub(super) fn member_at(self, address: &str) -> Option<&'a Member> {
        self.members.iter().find(|member| member.address == address)
    }

    /// Returns a sentence about the endpoints that [`Self::nodes`] leaves out, if there are any.
    pub(super) fn stray_note(self) -> Option<String> {
        let strays: Vec<&str> = self.strays().map(|node| node.name.as_str()).collect();
        let absent: Vec<String> = self.absent().map(|member| names::node(self.roster, member.id)).collect();
        (!strays.is_empty() && !absent.is_empty())
            .then(|| format!("no answer at {}, which may be {}", strays.join(" or "), absent.join(" or ")))
    }

    /// Returns the presence of a member for which some node has answered.
    fn answer_for(self, member: &Member) -> Option<Presence> {
        if answered(self.asked).any(|it| (it.id, it.incarnation) == (member.id, member.incarnation)) {
            return Some(Presence::Answers);
        }
        // An empty node has the id from its settings, which is the number of its member.
        let number = self.roster.of_node(member.id).and_then(|listed| listed.number);
        let is_in_its_place = |node: &NodeAnswer<Status>| {
            node.answer.as_ref().is_ok_and(|status| {
                node.name == member.address
                    || status.id == member.id
                    || status.members.is_empty() && Some(status.id) == number
            })
        };
        self.asked.iter().any(is_in_its_place).then_some(Presence::Emptied)
    }

    fn absent(self) -> impl Iterator<Item = &'a Member> {
        self.members.iter().filter(move |member| self.answer_for(member).is_none())
    }

    /// Returns the endpoints without an answer that no member has as its address.
    fn strays(self) -> impl Iterator<Item = &'a NodeAnswer<Status>> {
        self.asked.iter().filter(move |node| {
            node.answer.is_err() && !node.is_stranger() && self.member_at(&node.name).is_none()
        })
    }

    fn is_silent_at(self, address: &str) -> bool {
        let mut asked = self.asked.iter().filter(|node| node.name == address);
        asked.any(|node| node.is_stranger() || node.answer.as_ref().is_err_and(|why| why == NO_ANSWER))
    }
}
