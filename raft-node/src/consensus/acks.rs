//! Acknowledgements: the newest message that each member has answered while this node was the leader. The
//! member followed this node at least until that message was sent.
//!
//! openraft has a similar clock. But it has only one heartbeat in flight, so `network::raft_network` reports a late
//! answer as the answer to the current one. That can seem to confirm a time after the member elected another
//! leader. Here an answer counts only for its own message, and the order is determined by numbers instead of
//! a clock.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::BootTime;

/// Answered messages.
#[derive(Debug, Default)]
pub(crate) struct Acks(Mutex<Memory>);

#[derive(Debug, Default)]
struct Memory {
    /// Number of messages sent.
    sent: u64,
    /// Last term in which this node was the leader.
    term: u64,
    /// Time of the first message of that term.
    begun: Option<BootTime>,
    /// Newest message of that term that each member answered.
    answered: BTreeMap<u64, Sent>,
    /// Number of the last message before each member was last found to lack an entry.
    lacking: BTreeMap<u64, u64>,
}

/// Message to a member: its number, from 1, the term of this leader, and the time of sending.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent {
    pub(crate) number: u64,
    pub(crate) term: u64,
    pub(crate) at: BootTime,
}

impl Acks {
    /// Returns the number of the last message.
    pub(crate) fn last(&self) -> u64 {
        self.lock().sent
    }

    /// Returns the time of the first message as the leader of the last term.
    pub(crate) fn term_begun(&self) -> Option<BootTime> {
        self.lock().begun
    }

    /// Records that this node, the leader of `term`, is about to send a message. Answers of earlier terms no
    /// longer count, since another node may have been the leader in between.
    pub(crate) fn send(&self, term: u64, at: BootTime) -> Sent {
        let mut memory = self.lock();
        memory.sent += 1;
        if term > memory.term {
            (memory.term, memory.begun) = (term, Some(at));
            memory.answered.clear();
        }
        Sent { number: memory.sent, term, at }
    }

    /// Records the answer of a `member` that follows this node.
    pub(crate) fn answered(&self, member: u64, sent: Sent) {
        let mut memory = self.lock();
        if sent.term != memory.term {
            return;
        }
        let newest = memory.answered.entry(member).or_insert(sent);
        if sent.number > newest.number {
            *newest = sent;
        }
    }

    /// Records that `member` lacks an entry that this leader expected in its log.
    pub(crate) fn lacks(&self, member: u64) {
        let mut memory = self.lock();
        let last = memory.sent;
        memory.lacking.insert(member, last);
    }

    /// Returns whether an answer of `member` to this message proves what its log contains. An answer to a
    /// message before the member was found to lack an entry may come from before it lost that entry.
    ///
    /// openraft ignores such answers too, but only after a conflict that it has seen. It does not see a late
    /// conflict of a heartbeat once it expects another entry.
    pub(crate) fn proves_log(&self, member: u64, sent: Sent) -> bool {
        self.lock().lacking.get(&member).is_none_or(|last| sent.number > *last)
    }

    /// Returns the newest message such that a quorum of each of these sets of voters answered it or a later
    /// one. `own` counts as having answered. Returns `Missing` if a quorum has not answered, and `Alone` if
    /// `own` is a quorum by itself.
    pub(crate) fn quorum<'a>(&self, own: u64, voters: impl IntoIterator<Item = &'a BTreeSet<u64>>) -> Quorum {
        let memory = self.lock();
        let mut oldest = Quorum::Alone;
        for voters in voters {
            // Number of voters needed besides this node.
            let needed = voters.len() / 2 + usize::from(!voters.contains(&own));
            let mut answered: Vec<Sent> = voters
                .iter()
                .filter(|id| **id != own)
                .filter_map(|id| memory.answered.get(id))
                .copied()
                .collect();
            answered.sort_unstable_by_key(|sent| std::cmp::Reverse(sent.number));
            let Some(last) = needed.checked_sub(1) else { continue };
            let Some(sent) = answered.get(last) else { return Quorum::Missing };
            match oldest {
                Quorum::Answered(other) if other.number <= sent.number => {}
                _ => oldest = Quorum::Answered(*sent),
            }
        }
        oldest
    }

    fn lock(&self) -> MutexGuard<'_, Memory> {
        self.0.lock()
    }
}

/// Newest message that a quorum has answered.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Quorum {
    /// This node is a quorum by itself.
    Alone,
    /// The whole quorum answered this message or a later one.
    Answered(Sent),
    /// A quorum has not answered yet.
    Missing,
}

impl Quorum {
    /// Returns whether the quorum followed this node after message `number` was sent.
    pub(crate) fn is_after(self, number: u64) -> bool {
        match self {
            Self::Alone => true,
            Self::Answered(sent) => sent.number > number,
            Self::Missing => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates ten messages, of which members answered these.
    fn acks(answers: &[(u64, usize)]) -> Acks {
        let acks = Acks::default();
        let sent: Vec<Sent> = (0..10).map(|_| acks.send(1, BootTime::default())).collect();
        for (member, message) in answers {
            acks.answered(*member, sent[message - 1]);
        }
        acks
    }

    fn number(acks: &Acks, voters: &[&[u64]]) -> Option<u64> {
        let voters: Vec<BTreeSet<u64>> = voters.iter().map(|ids| ids.iter().copied().collect()).collect();
        match acks.quorum(1, &voters) {
            Quorum::Answered(sent) => Some(sent.number),
            Quorum::Alone => Some(u64::MAX),
            Quorum::Missing => None,
        }
    }

    #[test]
    fn a_majority_counts_with_its_slowest_member() {
        let acks = acks(&[(2, 9), (3, 4), (4, 7), (2, 3)]);
        assert_eq!(number(&acks, &[&[1, 2, 3]]), Some(9));
        assert_eq!(number(&acks, &[&[1, 2, 3, 4]]), Some(7));
        assert_eq!(number(&acks, &[&[1, 2, 3, 4, 5]]), Some(7));
        assert_eq!(number(&acks, &[&[1, 3, 5]]), Some(4));
        assert_eq!(number(&acks, &[&[1, 5, 6]]), None);
        assert_eq!(number(&acks, &[&[1]]), Some(u64::MAX));
    }

    #[test]
    fn while_members_change_both_majorities_count_and_who_leaves_is_no_voter() {
        let acks = acks(&[(2, 9), (3, 4), (4, 7)]);
        assert_eq!(number(&acks, &[&[1, 2, 3], &[1, 3, 5]]), Some(4));
        assert_eq!(number(&acks, &[&[1, 2, 3], &[1, 5, 6]]), None);
        assert_eq!(number(&acks, &[&[2, 3, 4]]), Some(7));
        assert_eq!(number(&acks, &[&[2]]), Some(9));
    }

    #[test]
    fn a_late_answer_from_before_a_loss_proves_no_entries() {
        let acks = Acks::default();
        let (before, other) = (acks.send(1, BootTime::default()), acks.send(1, BootTime::default()));
        assert!(acks.proves_log(2, before));
        acks.lacks(2);
        let after = acks.send(1, BootTime::default());
        assert!(!acks.proves_log(2, before) && acks.proves_log(2, after));
        assert!(acks.proves_log(3, other), "another member has lost nothing");
    }

    #[test]
    fn a_new_term_begins_without_answers_and_late_ones_of_the_last_do_not_count() {
        let acks = acks(&[(2, 9)]);
        let late = acks.send(1, BootTime::default());
        let first = acks.send(4, BootTime::default());
        assert_eq!(number(&acks, &[&[1, 2, 3]]), None);
        acks.answered(2, late);
        // Messages of the last term may still be sent later.
        acks.answered(2, acks.send(1, BootTime::default()));
        assert_eq!(number(&acks, &[&[1, 2, 3]]), None);
        acks.answered(2, first);
        assert_eq!(number(&acks, &[&[1, 2, 3]]), Some(first.number));
    }
}
