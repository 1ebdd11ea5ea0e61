//! The last minutes of the history, and the first revision of a cluster. Each entry takes 10 ms here.

use super::*;
use crate::state::retention::{HistoryBudget, Retention};

const LIMITS: HistoryLimits = HistoryLimits { size_max: 2_300, ..ALL };
const AMPLE: HistoryBudget = HistoryBudget { size_max: u64::MAX, memory_max: u64::MAX };

/// Returns an engine that retains 200 ms, at revision 11. Each of its 9 earlier versions counts 1,129 bytes.
fn retaining(budget: HistoryBudget) -> Engine<Steps> {
    let engine = engine(&TestDisk::default(), LIMITS);
    engine.run(vec![raise(1), order(2, &Order::Retain(Some(Retention { age_ms_min: 200, budget })))], 1);
    engine.run((3..13).map(|index| submit(index, "set a 1000 1")).collect(), 3);
    engine
}

fn oldest(engine: &Engine<Steps>) -> u64 {
    engine.read_versions(|rows, _| rows.span().oldest)
}

fn pass_time(engine: &Engine<Steps>, indexes: std::ops::Range<u64>) {
    engine.run(indexes.map(|index| submit(index, "plain p")).collect(), 3);
}

#[test]
fn young_revisions_stay_beyond_the_size_and_old_ones_within_it() {
    let engine = retaining(AMPLE);
    assert_eq!((oldest(&engine), engine.history_use().size), (1, 9 * 1_129));
    pass_time(&engine, 13..28);
    assert_eq!(oldest(&engine), 5, "the entries up to 6 are older than 200 ms");
    pass_time(&engine, 28..99);
    assert_eq!((oldest(&engine), engine.history_use().cut_to_ms), (9, None));
}

#[test]
fn a_budget_cuts_the_retention_short_and_says_so() {
    for (budget, expected) in [
        (HistoryBudget { size_max: 5 * 1_129, ..AMPLE }, 6),
        (HistoryBudget { memory_max: 4 * 140, ..AMPLE }, 7),
        (HistoryBudget { size_max: 0, memory_max: 0 }, 9),
    ] {
        let engine = retaining(budget);
        assert_eq!((oldest(&engine), engine.history_use().cut_to_ms), (expected, Some((11 - expected) * 10)));
        pass_time(&engine, 13..40);
        assert_eq!(engine.history_use().cut_to_ms, None, "what is missing is too old by now");
    }
}

#[test]
fn the_retention_ends_for_compacted_revisions_and_with_an_order() {
    let engine = retaining(AMPLE);
    engine.run(vec![submit(13, "compact 5")], 1);
    assert_eq!((oldest(&engine), engine.history_use().cut_to_ms), (4, None));
    engine.run(vec![order(14, &Order::Retain(None))], 1);
    assert_eq!((oldest(&engine), engine.history_use().cut_to_ms), (9, None));
}

/// The budget decides what entries remove, so every node must count alike.
#[test]
fn the_memory_of_the_history_is_the_same_after_a_restart() {
    let limits = HistoryLimits { size_max: 200_000, ..ALL };
    let disk = TestDisk::default();
    let running = engine(&disk, limits);
    running.run(random_writes(3, 1, 150).0, 9);
    running.run(vec![submit(151, "set long 1 1"), submit(152, "remove long;set long 1 1;remove long")], 1);
    running.save().unwrap();
    running.core.copy_index(running.core.runtime.now() + Duration::from_secs(1)).unwrap();
    for index in ["copied", "loaded"] {
        assert_eq!(engine(&disk, limits).history_use(), running.history_use(), "{index}");
    }
}

#[test]
fn a_new_cluster_begins_at_revision_1_however_many_elections_it_took() {
    let engine = engine(&TestDisk::default(), ALL);
    let found = |index, cluster| {
        order(index, &Order::Found { cluster, session_lifetime_ms: 9, wall_ms: 1, level: LEVEL })
    };
    engine.run((1..5).map(|index| Entry::new(log_id(index), EntryPayload::Blank)).collect(), 1);
    assert_eq!(engine.applied().revision, 1);
    assert_eq!(
        engine.run(vec![found(5, 7), submit(6, "set a 1 1"), found(7, 8), submit(8, "remove a")], 1),
        [2, 3]
    );
    assert_eq!((engine.cluster(), engine.level()), (Some(7), LEVEL));
    assert_eq!((kept(&engine, &[0, 1]), engine.rows_at(1)), (vec![0, 1], vec![]));
}
