//! Order of the lines of a batch that name the same key.
//!
//! A line begins after the earlier lines with its key have ended. Only lines that read the key run side by
//! side.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::SetOnce;

/// Order of the lines of one batch.
#[derive(Debug, Default)]
pub(super) struct Order {
    lines: RefCell<Lines>,
    /// Keys with a line that has no definite answer. Later lines with these keys must not be sent.
    unsettled: RefCell<BTreeSet<Bytes>>,
}

#[derive(Debug, Default)]
struct Lines {
    last: BTreeMap<Bytes, Last>,
    /// Number of calls of [`Order::enter`].
    entered: usize,
}

/// Last lines with one key.
#[derive(Debug, Default)]
struct Last {
    write: Option<End>,
    /// Reads after that write.
    reads: Vec<End>,
}

/// End of a line, which is set when it has come.
type End = Arc<SetOnce<()>>;

/// Place of a group of lines in the order. The lines have ended when it is dropped.
#[derive(Debug)]
pub(super) struct Turn {
    earlier: Vec<End>,
    end: End,
}

impl Order {
    /// Adds the next lines of the file, each with its key and whether it changes it.
    pub(super) fn enter<'a>(&self, lines: impl Iterator<Item = (&'a Bytes, bool)>) -> Turn {
        let end = End::default();
        let mut earlier = Vec::new();
        let Lines { last, entered } = &mut *self.lines.borrow_mut();
        for (key, is_write) in lines {
            let last = last.entry(key.clone()).or_default();
            if is_write {
                earlier.append(&mut last.reads);
                earlier.extend(last.write.replace(end.clone()));
            } else {
                earlier.extend(last.write.clone());
                last.reads.retain(is_running);
                last.reads.push(end.clone());
            }
        }
        *entered += 1;
        if entered.is_multiple_of(CLEANING_INTERVAL) {
            last.retain(|_, last| last.write.iter().chain(&last.reads).any(is_running));
        }
        Turn { earlier, end }
    }

    /// Records that a line with this key has no definite answer.
    pub(super) fn set_unsettled(&self, key: Bytes) {
        self.unsettled.borrow_mut().insert(key);
    }

    /// Returns whether an earlier line with this key has no definite answer.
    pub(super) fn is_unsettled(&self, key: &Bytes) -> bool {
        self.unsettled.borrow().contains(key)
    }
}

impl Turn {
    /// Waits until the earlier lines with the same keys have ended.
    pub(super) async fn begin(&mut self) {
        for end in self.earlier.drain(..) {
            end.wait().await;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // Nothing else sets it.
        let _ = self.end.set(());
    }
}

fn is_running(end: &End) -> bool {
    !end.initialized()
}

/// Number of groups after which the keys of the lines that have ended are removed.
const CLEANING_INTERVAL: usize = 128;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn enter(order: &Order, lines: &[(&'static str, bool)]) -> Turn {
        let lines: Vec<_> = lines.iter().map(|(key, is_write)| (Bytes::from(*key), *is_write)).collect();
        order.enter(lines.iter().map(|(key, is_write)| (key, *is_write)))
    }

    /// Returns whether the lines may run now.
    fn may_run(turn: &Turn) -> bool {
        !turn.earlier.iter().any(is_running)
    }

    #[test]
    fn a_line_waits_for_the_earlier_ones_with_its_key() {
        let order = Order::default();
        let first = enter(&order, &[("a", true), ("b", true)]);
        let second = enter(&order, &[("b", true)]);
        let mut third = enter(&order, &[("a", true), ("b", true), ("c", true)]);
        let other = enter(&order, &[("d", true)]);
        assert!(may_run(&first) && may_run(&other) && !may_run(&second) && !may_run(&third));
        drop(first);
        assert!(may_run(&second) && !may_run(&third) && third.begin().now_or_never().is_none());
        drop(second);
        assert!(third.begin().now_or_never().is_some());
    }

    #[test]
    fn reads_wait_for_writes_and_not_for_each_other() {
        let order = Order::default();
        let write = enter(&order, &[("a", true)]);
        let reads = [enter(&order, &[("a", false)]), enter(&order, &[("a", false)])];
        let next = enter(&order, &[("a", true)]);
        assert!(!reads.iter().any(may_run));
        drop(write);
        assert!(reads.iter().all(may_run) && !may_run(&next));
        let [first, second] = reads;
        drop(first);
        assert!(!may_run(&next));
        drop(second);
        assert!(may_run(&next));
    }

    #[test]
    fn only_keys_of_lines_that_run_take_memory() {
        let order = Order::default();
        let running = enter(&order, &[("running", true)]);
        for number in 2..CLEANING_INTERVAL {
            let key = Bytes::from(number.to_string());
            drop(order.enter([(&key, true)].into_iter()));
        }
        let last = enter(&order, &[("last", true)]);
        assert_eq!(order.lines.borrow().last.keys().collect::<Vec<_>>(), ["last", "running"]);
        drop((running, last));
    }
}
