//! Bulk removals. An engine below their format level removes rows one by one, and is the model.

use rpc_core::sim::sweep;

use super::*;
use crate::machine::{Version, VersionsRead};
use crate::state::levels::BULK_LEVEL;

/// Number of different keys.
const KEY_COUNT: u64 = 700;

fn key(number: u64) -> String {
    // Some keys are too long to be stored inline.
    format!("k{number:04}{}", if number.is_multiple_of(7) { "-".repeat(30) } else { String::new() })
}

fn fill(keys: std::ops::Range<u64>, tag: impl Fn(u64) -> u64) -> String {
    keys.map(|number| format!("set {} 3 {}", key(number), tag(number))).collect::<Vec<_>>().join(";")
}

/// Returns entries from index 2 on, whose steps set and remove overlapping ranges and tags.
fn random_entries(seed: u64, count: u64) -> Vec<Entry> {
    let mut random = SeededRandom::new(seed);
    let mut step = || {
        let (first, tag) = (random.below(KEY_COUNT), random.below(3));
        let end = KEY_COUNT.min(first + random.below(400));
        match random.below(10) {
            0..=2 => fill(first..end.max(first + 1), |number| (number / 2 + tag) % 3),
            3 => format!("set {} 5 {tag}", key(first)),
            4 => format!("remove {}", key(first)),
            5 => format!("untag {tag}"),
            6 => "next".to_owned(),
            _ => format!("clear {} {}", key(first), key(end)),
        }
    };
    let steps = |index: u64| (0..=index % 5).map(|_| step()).collect::<Vec<_>>().join(";");
    (2..).zip((2..count + 2).map(steps)).map(|(index, steps)| submit(index, &steps)).collect()
}

/// Applies an entry. Returns its reply.
fn apply(engine: &Engine<Steps>, entry: &Entry) -> Vec<Reply> {
    let replies = engine.core.apply_round(&*engine.machine, &mut [entry.clone()].into()).unwrap();
    while engine.core.is_unsettled() {
        engine.core.settle_step().unwrap();
    }
    replies
}

/// Returns the changes after a revision with their wall clocks, in order.
fn changes(rows: &dyn VersionsRead, after: u64) -> Vec<(Vec<u8>, Version, u64)> {
    let mut found = Vec::new();
    rows.each_change(after, &mut |key, version| {
        found.push((key.to_vec(), *version, rows.version_time_ms(key, version).unwrap()));
        ControlFlow::Continue(())
    });
    found
}

/// Returns all that readers can learn from an engine, with the changes in order.
fn content(engine: &Engine<Steps>) -> impl PartialEq + use<> {
    let (oldest, newest, changes, tagged) = engine.read_versions(|rows, _| {
        let span = rows.span();
        let tagged =
            [1, 2].map(|tag| rows.count_in(&RowSet { from: Bytes::new(), to: None, tag: Some(tag) }));
        (span.oldest, span.newest, changes(rows, span.oldest), tagged)
    });
    let states = [oldest, oldest.midpoint(newest), newest].map(|revision| engine.rows_at(revision));
    (oldest, states, changes, tagged)
}

fn engine_at(disk: &TestDisk, limits: HistoryLimits, level: u8) -> Engine<Steps> {
    let engine = engine(disk, limits);
    engine.run(vec![order(1, &Order::Raise { level })], 1);
    engine
}

#[test]
fn readers_cannot_tell_a_bulk_removal_from_single_ones() {
    for seed in sweep::cases(1..=2) {
        let model = engine_at(&TestDisk::default(), ALL, BULK_LEVEL - 1);
        let disk = TestDisk::default();
        let bulk = engine_at(&disk, ALL, BULK_LEVEL);
        for entry in random_entries(seed, 30) {
            assert_eq!(apply(&bulk, &entry), apply(&model, &entry), "seed {seed}: {}", entry.log_id);
        }
        let sorted = |engine: &Engine<Steps>| {
            let mut changes = engine.read_versions(|rows, _| changes(rows, 1));
            // A row that its own revision has set is removed before the others of its set.
            changes.sort_by(|one, other| (one.1.revision, &one.0).cmp(&(other.1.revision, &other.0)));
            changes
        };
        assert!(sorted(&bulk) == sorted(&model), "seed {seed}");
        for revision in 1..=model.applied().revision {
            assert!(bulk.rows_at(revision) == model.rows_at(revision), "seed {seed}: revision {revision}");
        }
        bulk.save().unwrap();
        model.save().unwrap();
        assert!(bulk.verify_rows().unwrap() + 200 < model.verify_rows().unwrap(), "seed {seed} has no bulk");
        assert!(content(&engine(&disk, ALL)) == content(&bulk), "seed {seed}: after a restart");
    }
}

#[test]
fn an_engine_that_restarts_after_each_entry_has_the_same_state_as_one_that_runs() {
    let limits = HistoryLimits { size_max: 60_000, ..ALL };
    for seed in sweep::cases(4..=5) {
        let running = engine_at(&TestDisk::default(), limits, BULK_LEVEL);
        let disk = TestDisk::default();
        engine_at(&disk, limits, BULK_LEVEL).save().unwrap();
        for entry in random_entries(seed, 16) {
            apply(&running, &entry);
            // It is saved and stopped before its index is settled.
            let stopping = engine(&disk, limits);
            stopping.core.apply_round(&*stopping.machine, &mut [entry.clone()].into()).unwrap();
            stopping.save().unwrap();
            let restarted = engine(&disk, limits);
            assert_eq!(restarted.applied(), running.applied(), "seed {seed}");
            assert!(content(&restarted) == content(&running), "seed {seed}: {}", entry.log_id);
        }
        running.forget_history().unwrap();
        assert_eq!(running.verify_rows().unwrap(), running.rows_at(u64::MAX).len() as u64);
    }
}

#[test]
fn readers_see_the_state_before_a_bulk_removal_until_it_is_settled() {
    let engine = engine_at(&TestDisk::default(), ALL, BULK_LEVEL);
    engine.run(vec![submit(2, &fill(0..KEY_COUNT, |_| 0))], 1);
    let (before, applied) = (engine.rows_at(2), engine.applied());
    let mut entries = [submit(3, "set a 1 1;clear k l;set z 1 1"), submit(4, "set b 1 1")].into();
    engine.core.apply_round(&*engine.machine, &mut entries).unwrap();
    let mut steps = 0;
    while engine.core.is_unsettled() {
        assert_eq!((engine.applied(), engine.read_versions(|rows, _| rows.span().newest)), (applied, 2));
        assert!(engine.rows_at(u64::MAX) == before && engine.changes_after(2).is_empty());
        assert!(Export::begin(&engine.core).unwrap().is_none());
        engine.core.settle_step().unwrap();
        steps += 1;
    }
    assert_eq!((steps, entries.len(), engine.applied().index()), (3, 1, Some(3)));
    let expected = ["a".to_owned()].into_iter().chain((0..KEY_COUNT).map(key)).chain(["z".to_owned()]);
    assert!(engine.changes_after(2).into_iter().map(|(_, key, _)| key).eq(expected));
    let mut export = Export::begin(&engine.core).unwrap().unwrap();
    let exported = std::iter::from_fn(|| export.next_rows().unwrap()).flatten().map(|row| row.key);
    assert_eq!(exported.collect::<Vec<_>>(), ["a", "z"]);
}

#[test]
fn a_listing_among_many_removed_rows_has_those_that_were_removed_later() {
    let engine = engine_at(&TestDisk::default(), ALL, BULK_LEVEL);
    let steps = [&fill(0..8_300, |_| 0), "clear k0002 k8298", "remove k8299;remove k0001", "set k0001 1 1"];
    engine.run((2..).zip(steps).map(|(index, steps)| submit(index, steps)).collect(), 1);
    let keys = |revision| engine.rows_at(revision).into_iter().map(|(key, ..)| key).collect::<Vec<_>>();
    assert_eq!(keys(2).len(), 8_300);
    assert_eq!(keys(3), [0, 1, 8_298, 8_299].map(key));
    assert_eq!(keys(4), [0, 8_298].map(key));
}

#[test]
fn a_bulk_removal_leaves_the_history_in_steps_over_restarts_and_under_a_pin() {
    const COUNT: u64 = 3_000;
    let limits = HistoryLimits { size_max: 0, ..ALL };
    let (running, disk) = (engine_at(&TestDisk::default(), limits, BULK_LEVEL), TestDisk::default());
    engine_at(&disk, limits, BULK_LEVEL).save().unwrap();
    let mut entries = vec![submit(2, &fill(0..COUNT, |_| 1)), submit(3, "set a 1 2;untag 1;set z 1 2")];
    entries.extend((4..8).map(|index| submit(index, "plain p")));
    entries.push(order(8, &Order::Tick { wall_ms: 0, frees_space: false }));
    let pin = running.pin_at(2).unwrap();
    let mut row_counts = Vec::new();
    for entry in &entries {
        apply(&running, entry);
        let restarted = engine(&disk, limits);
        apply(&restarted, entry);
        restarted.save().unwrap();
        assert_eq!(restarted.applied(), running.applied());
        row_counts.push(restarted.verify_rows().unwrap());
        // The revision is partly pinned, and partly still in the history.
        let mut rest = Vec::new();
        let read = running.read_pinned(&pin, |rows| {
            rows.each_changed_key_from(3, COUNT as usize, &mut |key, _| {
                rest.push(String::from_utf8(key.to_vec()).unwrap());
                ControlFlow::Continue(())
            });
            Ok(changes(rows, 2)
                .iter()
                .filter(|(_, version, time_ms)| version.is_removal() && *time_ms == 21)
                .count())
        });
        if entry.log_id.index > 2 {
            assert_eq!((read.unwrap(), rest), (COUNT as usize, vec![key(COUNT - 1), "z".to_owned()]));
        }
    }
    assert_eq!(row_counts[..2], [COUNT, COUNT + 3], "the removal takes one row");
    assert!(row_counts[2..].is_sorted_by(|before, after| before > after), "{row_counts:?}");
    assert_eq!(row_counts.last(), Some(&3));
}
