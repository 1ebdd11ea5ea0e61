//! Watches that wait for the next change of their rows.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::history::History;
use super::ranges::{RangeIndex, RowRange};

/// Number of a waiting watch.
pub(crate) type WatchId = u64;

/// Waiting watches. Each one is woken once, or removed.
#[derive(Default)]
pub(crate) struct Watchers {
    next_id: u64,
    waiting: BTreeMap<WatchId, Watcher>,
    index: RangeIndex,
    /// Last revision whose changes were compared with the watches that were waiting at the time.
    compared: u64,
}

struct Watcher {
    rows: RowRange,
    /// Only changes after this revision wake the watch.
    after: u64,
    /// Receives the revision up to which none of the rows have changed.
    woken: oneshot::Sender<u64>,
}

impl Watchers {
    /// Adds a watch that waits for a change of `rows` after a revision. Returns `None` if `count_max` watches
    /// are already waiting.
    pub(crate) fn add(
        &mut self,
        rows: RowRange,
        after: u64,
        count_max: usize,
    ) -> Option<(WatchId, oneshot::Receiver<u64>)> {
        if self.waiting.len() >= count_max {
            return None;
        }
        let (woken, receiver) = oneshot::channel();
        self.next_id += 1;
        let watch_id = self.next_id;
        self.index.add(&rows, watch_id);
        self.waiting.insert(watch_id, Watcher { rows, after, woken });
        Some((watch_id, receiver))
    }

    /// Removes a watch. Returns the revision up to which none of its rows have changed, or `None` if it was
    /// already woken.
    pub(crate) fn remove(&mut self, watch_id: &WatchId) -> Option<u64> {
        self.take(watch_id).map(|_| self.compared)
    }

    /// Wakes the watches whose rows have changed since the last call.
    pub(crate) fn wake(&mut self, history: &History) {
        let begin = if self.waiting.is_empty() { history.end() } else { self.compared };
        let compared = history.after(begin, |change| {
            self.wake_for(change.revision, &change.key);
            ControlFlow::Continue(())
        });
        if compared.is_err() {
            // Changes are missing, as after a snapshot, so each watch must check whether it missed one.
            self.wake_all();
        }
        self.compared = history.end();
    }

    /// Wakes every watch, so that it checks whether it can continue.
    pub(crate) fn wake_all(&mut self) {
        self.index = RangeIndex::default();
        for Watcher { after, woken, .. } in std::mem::take(&mut self.waiting).into_values() {
            // The receiver of a dropped watch is gone.
            let _ = woken.send(after.max(self.compared));
        }
    }

    /// Returns whether no watch is waiting.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Wakes the watches of a row that a write changed.
    pub(crate) fn wake_for(&mut self, revision: u64, key: &Bytes) {
        let mut watch_ids = Vec::new();
        self.index.each_with(key, |watch_id| watch_ids.push(watch_id));
        watch_ids.retain(|watch_id| self.waiting[watch_id].after < revision);
        for watch_id in watch_ids {
            if let Some(Watcher { woken, .. }) = self.take(&watch_id) {
                // The receiver of a dropped watch is gone.
                let _ = woken.send(revision - 1);
            }
        }
    }

    fn take(&mut self, watch_id: &WatchId) -> Option<Watcher> {
        let watcher = self.waiting.remove(watch_id)?;
        self.index.remove(&watcher.rows, *watch_id);
        Some(watcher)
    }
}

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;

    use super::*;
    use crate::mvcc::RowChange;

    fn range(from: &str, to: Option<&str>) -> RowRange {
        RowRange { from: from.to_owned().into(), to: to.map(|to| to.to_owned().into()) }
    }

    fn change(revision: u64, key: &str) -> RowChange {
        RowChange { revision, key: key.to_owned().into(), value: None }
    }

    #[test]
    fn a_home_is_what_all_keys_of_the_range_begin_with() {
        let home = |from, to| String::from_utf8(range(from, to).home().to_vec()).unwrap();
        assert_eq!(home("key", Some("key\0")), "key", "one key");
        assert_eq!(home("user/", Some("user0")), "user/", "a prefix");
        assert_eq!(home("user/b", Some("user/d")), "user/");
        assert_eq!(home("user/bx", Some("user/c")), "user/b");
        assert_eq!(home("user/b", Some("user/ca")), "user/");
        assert_eq!(home("b", None), "");
    }

    #[test]
    fn a_change_wakes_the_watches_of_its_key_and_no_others() {
        let (mut watchers, mut history) = (Watchers::default(), History::new(10));
        let rows = [
            range("a", Some("a\0")),
            range("ab", Some("ab\0")),
            range("a", Some("b")),
            range("", None),
            range("aa", Some("ab")),
            range("b", Some("a")),
        ];
        watchers.wake(&history);
        let mut waiting: Vec<_> = rows.map(|rows| watchers.add(rows, 10, 6).unwrap()).into();
        assert!(watchers.add(range("", None), 10, 6).is_none(), "the index is bounded");
        history.add(vec![change(12, "ab"), change(13, "c")], 14);
        watchers.wake(&history);
        let woken: Vec<_> = waiting.iter_mut().map(|(_, woken)| woken.try_recv().ok()).collect();
        assert_eq!(woken, [None, Some(11), Some(11), Some(11), None, None]);
        assert_eq!(watchers.remove(&waiting[0].0), Some(14), "its key did not change up to there");
        assert_eq!(watchers.remove(&waiting[1].0), None);
        assert_eq!((watchers.waiting.len(), watchers.index.lengths.len()), (2, 2));
    }

    #[test]
    fn a_change_that_was_told_wakes_nothing_and_missing_ones_wake_all() {
        let (mut watchers, mut history) = (Watchers::default(), History::new(10));
        watchers.wake(&history);
        let (_, mut up_to_date) = watchers.add(range("a", None), 12, 9).unwrap();
        history.add(vec![change(12, "a")], 12);
        watchers.wake(&history);
        assert!(up_to_date.try_recv().is_err());
        watchers.wake(&History::new(20));
        assert_eq!(up_to_date.try_recv(), Ok(12), "it has to look whether it missed a change");
        assert_eq!(watchers.compared, 20);
    }

    /// Compares the index with a plain list, for random ranges and changes with few short keys.
    #[test]
    fn the_index_wakes_as_a_plain_list_does() {
        let runtime = World::new(7).start(1);
        let below = |limit: u64| runtime.random_u64() % limit;
        let key = || (0..below(4)).map(|_| [0, 1, 2, 0xfe, 0xff][below(5) as usize]).collect::<Vec<u8>>();
        let (mut watchers, mut history) = (Watchers::default(), History::new(0));
        let mut list = Vec::new();
        let mut woken_count = 0;
        for revision in 1..5_000 {
            for _ in 0..below(4) {
                let from = key();
                let to = match below(4) {
                    0 => Some([from.as_slice(), &[0]].concat()),
                    1 => from.split_last().map(|(last, first)| [first, &[last.saturating_add(1)]].concat()),
                    2 => Some(key()),
                    _ => None,
                };
                let rows = RowRange { from: from.into(), to: to.map(Bytes::from) };
                let (watch_id, woken) = watchers.add(rows.clone(), revision - 1, usize::MAX).unwrap();
                list.push((rows, watch_id, woken));
            }
            let changed: Vec<Bytes> = (0..below(3)).map(|_| key().into()).collect();
            let changes = changed.iter().map(|key| RowChange { revision, key: key.clone(), value: None });
            history.add(changes.collect(), revision);
            watchers.wake(&history);
            list.retain_mut(|(rows, watch_id, woken)| {
                let is_woken = woken.try_recv() == Ok(revision - 1);
                assert_eq!(is_woken, changed.iter().any(|key| rows.contains(key)), "{rows:?} {changed:?}");
                woken_count += usize::from(is_woken);
                let is_given_up = !is_woken && below(50) == 0;
                assert!(!is_given_up || watchers.remove(watch_id) == Some(revision));
                !is_woken && !is_given_up
            });
            assert_eq!(watchers.waiting.len(), list.len());
            assert_eq!(watchers.index.lengths.values().sum::<usize>(), list.len());
        }
        assert!(woken_count > 1_000, "only {woken_count} were woken");
    }
}
