//! Decisions of the leader about the members, without I/O: whether a node gets a slot, and how the cluster shrinks.

use std::cmp::Reverse;

use kv_client_protocol::api::{JoinReply, JoinRequest};
use raft_node::ClusterSize;

/// Cluster as its leader sees it.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) cluster: Option<u128>,
    /// Id of the leader.
    pub(crate) leader: u64,
    /// Size in the log; `None` before the first resize.
    pub(crate) size: Option<ClusterSize>,
    pub(crate) members: Vec<Member>,
}

/// One member in a [`View`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) incarnation: u128,
    /// `None` for a member outside the pattern.
    pub(crate) number: Option<u64>,
    pub(crate) is_voter: bool,
    /// An operator wants the member to stay a learner. It does not count towards the size.
    pub(crate) is_replica: bool,
    pub(crate) answers: bool,
}

/// Reaction to a node that asks for its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Change nothing, and answer this.
    Answer(JoinReply),
    /// Add the node as a voter.
    Add,
    /// Give the node the slot of the member with this id.
    Replace(u64),
}

/// Decides whether the node that sent `request` gets a slot.
pub(crate) fn admission(view: &View, request: &JoinRequest) -> Admission {
    if request.cluster.is_some() && request.cluster != view.cluster {
        return Admission::Answer(JoinReply::Foreign);
    }
    let own = view.members.iter().find(|member| member.incarnation == request.incarnation);
    if own.is_some_and(|own| own.is_voter || own.is_replica) {
        return Admission::Answer(JoinReply::Member);
    }
    // An interrupted replacement leaves a learner beside the voter. It is the voter that must go.
    let others = view.members.iter().filter(|member| member.incarnation != request.incarnation);
    let holder = others.filter(|member| member.number == Some(request.number)).max_by_key(|it| it.is_voter);

    let size = view.size.map_or(request.size, |size| size.voters);
    // A node's own setting may be outdated, so it does not keep a lost voter from healing.
    let heals = holder.is_some_and(|holder| holder.is_replica || holder.is_voter && view.size.is_none());
    if request.number >= size && !heals {
        return Admission::Answer(JoinReply::BeyondSize { size });
    }
    if let Some(holder) = holder {
        // Ids grow, so data with a lower one is from before that member.
        let is_outdated = request.cluster.is_some() && request.id < holder.id;
        return if holder.answers || is_outdated {
            Admission::Answer(JoinReply::Taken { id: holder.id })
        } else if (holder.is_voter || holder.is_replica) && !request.replaces_lost {
            Admission::Answer(JoinReply::Lost { id: holder.id })
        } else {
            Admission::Replace(holder.id)
        };
    }
    // A node that has applied entries and is no member was removed. If it has seen the last resize, which includes
    // its number, an operator has removed it since.
    if own.is_none()
        && let Some(applied) = request.applied
        && view.size.is_none_or(|size| size.index <= applied)
    {
        return Admission::Answer(JoinReply::Removed);
    }
    Admission::Add
}

/// Next steps to a size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Resize {
    /// Remove these members, in this order. There may be none.
    Remove(Vec<Surplus>),
    /// The leader is among the members to remove. This voter must lead first.
    HandOver(u64),
    /// Too few of the voters that would remain answer.
    QuorumAtRisk { alive: Vec<u64>, needed: u64 },
    /// The voter with this id has no number, so it is unknown whether its node will go on running.
    Unnumbered(u64),
}

/// Member whose number is not below the size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Surplus {
    pub(crate) id: u64,
    pub(crate) number: u64,
}

/// Decides how the cluster gets rid of the numbers from `size` on.
pub(crate) fn resize(view: &View, size: u64) -> Resize {
    let voters = || view.members.iter().filter(|member| member.is_voter);
    if let Some(voter) = voters().find(|voter| voter.number.is_none()) {
        return Resize::Unnumbered(voter.id);
    }
    let is_surplus =
        |member: &Member| !member.is_replica && member.number.is_some_and(|number| number >= size);
    if voters().any(is_surplus) {
        let remaining = || voters().filter(|voter| !is_surplus(voter));
        let alive: Vec<u64> = remaining().filter(|voter| voter.answers).map(|voter| voter.id).collect();
        let needed = remaining().count() / 2 + 1;
        if alive.len() < needed {
            return Resize::QuorumAtRisk { alive, needed: needed as u64 };
        }
        if remaining().all(|voter| voter.id != view.leader) {
            return Resize::HandOver(alive[0]);
        }
    }
    // Silent members go first. Then every step has a quorum if the cluster has one before and after all of them.
    let mut surplus: Vec<&Member> = view.members.iter().filter(|member| is_surplus(member)).collect();
    surplus.sort_by_key(|member| (member.answers, Reverse(member.number)));
    let named = |member: &Member| Some(Surplus { id: member.id, number: member.number? });
    Resize::Remove(surplus.into_iter().filter_map(named).collect())
}

/// Returns the numbers below `size` that have no voter.
pub(crate) fn missing(view: &View, size: u64) -> Vec<u64> {
    let has_voter = |number: u64| view.members.iter().any(|it| it.is_voter && it.number == Some(number));
    (0..size).filter(|number| !has_voter(*number)).collect()
}

#[cfg(test)]
mod tests {
    use super::Admission::{Add, Answer, Replace};
    use super::*;

    /// Log index of the size in all views.
    const ORDERED_AT: u64 = 100;

    /// Returns a view with a member for each character: `v` is a voter, `l` a learner that joins, `r` a read replica,
    /// and `-` none. Capitals are silent.
    /// The position is the number, the id and the incarnation. Member 0 leads.
    fn view(members: &str, size: Option<u64>) -> View {
        let member = |(number, kind): (u64, char)| Member {
            id: number,
            incarnation: number.into(),
            number: Some(number),
            is_voter: kind.eq_ignore_ascii_case(&'v'),
            is_replica: kind.eq_ignore_ascii_case(&'r'),
            answers: kind.is_lowercase(),
        };
        View {
            cluster: Some(7),
            leader: 0,
            size: size.map(|voters| ClusterSize { voters, index: ORDERED_AT }),
            members: (0..).zip(members.chars()).filter(|(_, kind)| *kind != '-').map(member).collect(),
        }
    }

    fn empty(number: u64, size: u64) -> JoinRequest {
        let id = number;
        JoinRequest { number, size, replaces_lost: true, cluster: None, id, incarnation: 99, applied: None }
    }

    fn with_data(number: u64, size: u64, applied: u64) -> JoinRequest {
        let incarnation = number.into();
        JoinRequest { cluster: Some(7), incarnation, applied: Some(applied), ..empty(number, size) }
    }

    #[test]
    fn a_node_gets_a_place_only_within_the_size() {
        let beyond = |size| Answer(JoinReply::BeyondSize { size });
        let cautious = |request| JoinRequest { replaces_lost: false, ..request };
        let assigned = |request| JoinRequest { cluster: Some(7), id: 1_050, ..request };
        let foreign = |request| JoinRequest { cluster: Some(8), ..request };
        let table = [
            ("a voter", view("vvv", Some(1)), with_data(2, 1, 5), Answer(JoinReply::Member)),
            ("grown by the setting", view("vvv", None), empty(3, 5), Add),
            ("more pods than the setting", view("vvv", None), empty(3, 3), beyond(3)),
            ("grown by the log", view("vvv", Some(5)), empty(4, 3), Add),
            ("the log wins over the setting", view("vvv", Some(3)), empty(3, 5), beyond(3)),
            ("removed by the size", view("vvv", Some(3)), with_data(4, 5, 105), beyond(3)),
            ("grown again, old data", view("vvv", Some(5)), with_data(4, 5, 99), Add),
            ("removed by hand", view("vv-v", Some(4)), with_data(2, 4, 100), Answer(JoinReply::Removed)),
            ("removed, never resized", view("vv", None), with_data(2, 3, 5), Answer(JoinReply::Removed)),
            ("removed and wiped", view("vv", None), empty(2, 3), Add),
            ("has an id, but no log", view("vvv", None), assigned(empty(3, 5)), Add),
            ("half added", view("vvvl", Some(5)), with_data(3, 5, 120), Add),
            ("half added and wiped", view("vvvL", Some(5)), cautious(empty(3, 5)), Replace(3)),
            ("a learner beyond the size", view("vvvl", Some(3)), with_data(3, 5, 120), beyond(3)),
            ("a read replica", view("vvvr", Some(5)), with_data(3, 5, 120), Answer(JoinReply::Member)),
            ("a lost read replica", view("vvvR", Some(3)), empty(3, 3), Replace(3)),
            ("lost", view("vVv", Some(3)), empty(1, 3), Replace(1)),
            ("lost, old setting", view("vvvvV", None), empty(4, 3), Replace(4)),
            ("lost, about to be removed", view("vvvvV", Some(3)), empty(4, 5), beyond(3)),
            (
                "lost, without consent",
                view("vVv", None),
                cautious(empty(1, 3)),
                Answer(JoinReply::Lost { id: 1 }),
            ),
            ("half replaced", view("vVv", None), assigned(empty(1, 3)), Replace(1)),
            ("a twin", view("vvv", None), empty(1, 3), Answer(JoinReply::Taken { id: 1 })),
            (
                "another cluster",
                view("vvv", Some(5)),
                foreign(with_data(3, 5, 1)),
                Answer(JoinReply::Foreign),
            ),
        ];
        for (case, view, request, expected) in table {
            assert_eq!(admission(&view, &request), expected, "{case}");
        }
    }

    #[test]
    fn old_data_does_not_replace_its_silent_successor() {
        let mut view = view("vVv", Some(3));
        view.members[1].id = 1_050;
        view.members[1].incarnation = 50;
        assert_eq!(admission(&view, &with_data(1, 3, 5)), Answer(JoinReply::Taken { id: 1_050 }));
    }

    #[test]
    fn a_cluster_shrinks_from_the_top_and_keeps_its_quorum() {
        let remove = |numbers: &[u64]| {
            Resize::Remove(numbers.iter().map(|number| Surplus { id: *number, number: *number }).collect())
        };
        let risk = |alive: &[u64], needed| Resize::QuorumAtRisk { alive: alive.to_vec(), needed };
        let table = [
            ("vvv", 3, 0, remove(&[])),
            ("vvV", 3, 0, remove(&[])),
            ("vvv", 7, 2, remove(&[])),
            ("vvvvv", 3, 0, remove(&[4, 3])),
            ("vvv", 1, 0, remove(&[2, 1])),
            ("vvvVV", 2, 0, remove(&[4, 3, 2])),
            ("vVvVv", 3, 0, remove(&[3, 4])),
            ("vvvl", 3, 0, remove(&[3])),
            ("vvvr", 2, 0, remove(&[2])),
            ("Vvvvv", 3, 4, Resize::HandOver(1)),
            ("vVvvv", 2, 0, risk(&[0], 2)),
            ("Vvv", 1, 1, risk(&[], 1)),
            ("-vv", 1, 1, risk(&[], 1)),
        ];
        for (members, size, leader, expected) in table {
            let view = View { leader, ..view(members, None) };
            assert_eq!(resize(&view, size), expected, "{members} to {size}");
        }
        assert_eq!(missing(&view("v-Vl", None), 5), [1, 3, 4]);
    }

    #[test]
    fn every_step_of_every_plan_has_a_quorum() {
        let has_quorum = |view: &View| {
            let voters = || view.members.iter().filter(|member| member.is_voter);
            voters().filter(|voter| voter.answers).count() > voters().count() / 2
        };
        for (silent, size) in (0..64).flat_map(|silent| (1..=7).map(move |size| (silent << 1, size))) {
            let members: String = (0..7).map(|bit| if silent >> bit & 1 == 1 { 'V' } else { 'v' }).collect();
            let mut view = view(&members, None);
            let (true, Resize::Remove(steps)) = (has_quorum(&view), resize(&view, size)) else { continue };
            for step in steps {
                view.members.retain(|member| member.id != step.id);
                assert!(has_quorum(&view), "{members} to {size}, without {}", step.id);
            }
        }
    }

    #[test]
    fn members_outside_the_pattern_are_never_removed() {
        let mut view = view("vvvl", None);
        view.members[3].number = None;
        assert_eq!(resize(&view, 3), Resize::Remove(Vec::new()));
        view.members[3].is_voter = true;
        assert_eq!(resize(&view, 3), Resize::Unnumbered(3));
    }
}
