//! Pins, and large revisions that leave the history in steps.

use super::super::super::forget::FORGOTTEN_PER_TICK;
use super::super::super::{Pin, PinError};
use super::*;
use crate::machine::VersionsRead;
use crate::state::mvcc::pinned::pins::IDLE_CHECKS_MAX;

const NONE: HistoryLimits = HistoryLimits { size_max: 0, ..ALL };

/// Compares all states and changes from the pin on with the model.
fn check_pinned(engine: &Engine<Steps>, pin: &Pin, model: &Model) {
    let check = |rows: &dyn VersionsRead| {
        let newest = rows.span().newest;
        assert_eq!(rows.next_kept(pin.revision()), pin.revision());
        for (revision, (state, _)) in model.range(pin.revision()..=newest) {
            let mut found = Vec::new();
            rows.each_row(b"", None, *revision, &mut |key, version| {
                assert_eq!(rows.version(key, *revision), Some(*version));
                let numbers = [version.created, version.revision, version.number, version.tag];
                let value = rows.version_value(key, version).unwrap();
                found.push((String::from_utf8(key.to_vec()).unwrap(), (value, numbers)));
                ControlFlow::Continue(())
            });
            assert!(found == Vec::from_iter(state.clone()), "revision {revision}");
        }
        let mut changes = Vec::new();
        rows.each_change(pin.revision(), &mut |key, version| {
            assert_ne!(rows.version_time_ms(key, version).unwrap(), 0);
            changes.push((version.revision, String::from_utf8(key.to_vec()).unwrap(), version.is_removal()));
            ControlFlow::Continue(())
        });
        changes.sort();
        let expected = model.range(pin.revision()..=newest).skip(1).flat_map(|(revision, (_, changed))| {
            changed.iter().map(|(key, is_removal)| (*revision, key.clone(), *is_removal))
        });
        assert_eq!(changes, expected.collect::<Vec<_>>());
        Ok(())
    };
    engine.read_pinned(pin, check).unwrap();
}

fn value_at(engine: &Engine<Steps>, pin: &Pin, key: &str) -> Result<Bytes, PinError> {
    let key = key.as_bytes();
    engine.read_pinned(pin, |rows| rows.version_value(key, &rows.version(key, pin.revision()).unwrap()))
}

fn tidy(engine: &Engine<Steps>) {
    engine.check_pins();
    while engine.remove_unpinned() {}
}

/// Returns entries from `first` on that overwrite the row `a` with a megabyte each.
fn large_writes(first: u64, count: u64) -> Vec<Entry> {
    (first..first + count).map(|index| submit(index, &format!("set a 1000000 {index}"))).collect()
}

#[test]
fn a_pin_keeps_states_and_changes_and_leaves_the_state_as_it_is() {
    for (seed, limits) in [(1, NONE), (2, HistoryLimits { size_max: 40_000, ..ALL })] {
        let (entries, model) = random_writes(seed, 1, 200);
        let (disk, other_disk) = (TestDisk::default(), TestDisk::default());
        let (pinning, other) = (engine(&disk, limits), engine(&other_disk, limits));
        let mut pin = None;
        for (number, part) in entries.chunks(20).enumerate() {
            pinning.run(part.to_vec(), 7);
            other.run(part.to_vec(), 7);
            let held = pin.get_or_insert_with(|| pinning.pin());
            check_pinned(&pinning, held, &model);
            held.advance(held.revision() + 9);
            if number == 4 {
                // What was kept for this pin must not show through the next one.
                pin = None;
            }
            assert_eq!(pinning.applied(), other.applied());
        }
        assert!(pinning.pin_at(pin.unwrap().revision()).is_err(), "the history has left the pin behind");
        pinning.save().unwrap();
        other.save().unwrap();
        assert!(disk.content().trees == other_disk.content().trees);
        tidy(&pinning);
        assert!(pinning.core.replica().pinned.is_empty());
    }
}

#[test]
fn a_stalled_reader_loses_its_pin_and_a_slow_one_does_not() {
    let disk = TestDisk::default();
    let engine = engine(&disk, NONE);
    engine.run(vec![raise(1), submit(2, "set a 5 2")], 1);
    let stalled = engine.pin();
    engine.run(large_writes(3, 7), 1);
    let slow = engine.pin();
    engine.run(large_writes(10, 12), 1);
    assert_eq!(value_at(&engine, &stalled, "a").unwrap(), pattern(5, 2));
    for _ in 0..=IDLE_CHECKS_MAX {
        tidy(&engine);
        assert!(value_at(&engine, &slow, "a").is_ok());
    }
    assert!(matches!(value_at(&engine, &stalled, "a"), Err(PinError::Lost { oldest: 21 })));
    assert_eq!(value_at(&engine, &slow, "a").unwrap(), pattern(1_000_000, 9));

    let crashed = TestDisk::of(disk.content().clone());
    assert!(!crashed.content().files.is_empty());
    super::engine(&crashed, NONE).verify_rows().unwrap();
    assert!(crashed.content().files.is_empty(), "a start removes the files");
    drop(slow);
    tidy(&engine);
    assert!(disk.content().files.is_empty());
}

#[test]
fn a_full_disk_takes_the_values_of_a_pin_but_not_its_keys() {
    let disk = TestDisk::default();
    let engine = engine(&disk, NONE);
    engine.run(vec![raise(1), submit(2, "set a 5 2")], 1);
    let pin = engine.pin();
    engine.run(large_writes(3, 7), 1);
    disk.content().free = Some(0);
    tidy(&engine);
    engine.run(large_writes(10, 7), 1);
    assert!(disk.content().files.is_empty());
    assert!(matches!(value_at(&engine, &pin, "a"), Err(PinError::Lost { .. })));
    assert_eq!(engine.read_pinned(&pin, |rows| Ok(rows.versions(b"a").len())).unwrap(), 15);
}

#[test]
fn the_oldest_pin_goes_when_pins_take_too_much_memory() {
    let config = EngineConfig { snapshot_undo_bytes_max: 40_000, ..EngineConfig::default() };
    let machine = Arc::new(Steps { limits: NONE });
    let engine = Engine::open(TestDisk::default().handle(), machine, runtime(), config).unwrap();
    let writes = |first: u64| (first..first + 60).map(|index| submit(index, "set a 1 1")).collect();
    engine.run(vec![raise(1), submit(2, "set a 1 1")], 1);
    let first = engine.pin();
    engine.run(writes(3), 5);
    let second = engine.pin();
    assert!(value_at(&engine, &first, "a").is_ok());
    engine.run(writes(63), 5);
    assert!(matches!(value_at(&engine, &first, "a"), Err(PinError::Lost { .. })));
    assert!(value_at(&engine, &second, "a").is_ok());
}

#[test]
fn a_large_revision_leaves_the_history_in_steps_that_survive_restarts() {
    const COUNT: usize = FORGOTTEN_PER_TICK + 200;
    // Sets and removals take turns, against the order of their keys.
    let each_key = |step: &dyn Fn(usize) -> String| (0..COUNT).rev().map(step).collect::<Vec<_>>().join(";");
    let set = |key| format!("set k{key} 1 1");
    let change = each_key(&|key| if key % 2 == 0 { set(key) } else { format!("remove k{key}") });
    let disk = TestDisk::default();
    // The pin may take the memory that the index releases.
    let config = EngineConfig { snapshot_undo_bytes_max: 1 << 20, ..EngineConfig::default() };
    let steady = Engine::open(disk.handle(), Arc::new(Steps { limits: NONE }), runtime(), config).unwrap();
    steady.run(vec![raise(1), submit(2, &each_key(&set))], 1);
    steady.run(vec![submit(3, "set k1 1 1")], 1);
    steady.run((4..12).map(|index| submit(index, "plain p")).collect(), 1);
    let pin = steady.pin();
    steady.run(vec![submit(12, &change)], 1);
    let mut index = 12;
    while steady.has_excess_history() {
        assert_eq!(steady.read_versions(|rows, _| rows.span().oldest), 4);
        steady.save().unwrap();
        let restarted = engine(&TestDisk::of(disk.content().clone()), NONE);
        index += 1;
        for engine in [&steady, &restarted] {
            engine.run(vec![submit(index, "plain p")], 1);
        }
        assert_eq!(restarted.applied(), steady.applied(), "entry {index}");
    }
    assert!(index > 14, "it took several steps");
    assert_eq!(steady.verify_rows().unwrap(), COUNT as u64 / 2 + 1);
    assert_eq!(value_at(&steady, &pin, "k3").unwrap(), pattern(1, 1));
}

#[test]
fn long_keys_leave_the_history_in_smaller_steps() {
    for (length, takes_steps) in [(10, false), (1_600, true)] {
        let engine = engine(&TestDisk::default(), NONE);
        let set = (0..1_100).map(|key| format!("set {key:0length$} 1 1")).collect::<Vec<_>>().join(";");
        // Entry 3 removes the revision that created the keys, and entry 4 makes one step in the next.
        engine.run(vec![raise(1), submit(2, &set), submit(3, &set), submit(4, "plain p")], 1);
        assert_eq!(engine.has_excess_history(), takes_steps, "keys of {length} bytes");
    }
}
