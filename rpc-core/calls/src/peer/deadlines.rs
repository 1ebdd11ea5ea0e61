//! Open calls in the order of their deadlines.

use std::collections::VecDeque;

use rpc_core_runtime::Instant;
use rpc_core_transport::endpoint::{CallId, ConnId};

type Entry = (Instant, ConnId, CallId);

/// Sorted queue. Most calls have the latest deadline when they begin and the earliest when they end, and then need no search.
/// Any other call moves at most half of the entries.
#[derive(Debug, Default)]
pub(super) struct Deadlines(VecDeque<Entry>);

impl Deadlines {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn earliest(&self) -> Option<Instant> {
        self.0.front().map(|(deadline, ..)| *deadline)
    }

    pub(super) fn insert(&mut self, entry: Entry) {
        if self.0.back().is_none_or(|last| *last < entry) {
            self.0.push_back(entry);
        } else if let Err(index) = self.0.binary_search(&entry) {
            self.0.insert(index, entry);
        }
    }

    pub(super) fn remove(&mut self, entry: Entry) {
        if self.0.front() == Some(&entry) {
            self.0.pop_front();
        } else if let Ok(index) = self.0.binary_search(&entry) {
            self.0.remove(index);
        }
    }

    pub(super) fn expired(&self, now: Instant) -> impl Iterator<Item = (ConnId, CallId)> {
        self.0.iter().take_while(move |(deadline, ..)| *deadline <= now).map(|(_, conn, call)| (*conn, *call))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn calls_expire_by_their_deadlines_however_they_begin_and_end() {
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        let entry = |seconds| (at(seconds), ConnId(1), CallId(seconds));
        let mut deadlines = Deadlines::default();
        for seconds in [5, 9, 1, 7, 3, 8] {
            deadlines.insert(entry(seconds));
        }
        for seconds in [1, 7, 9] {
            deadlines.remove(entry(seconds));
        }
        assert_eq!(deadlines.earliest(), Some(at(3)));
        let expired = |seconds| deadlines.expired(at(seconds)).map(|(_, call)| call.0).collect::<Vec<_>>();
        assert_eq!((expired(5), expired(9)), (vec![3, 5], vec![3, 5, 8]));
    }
}
