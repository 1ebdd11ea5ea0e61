//! Old versions whose rows are destroyed while the node does not run.

use super::*;
use crate::state::damage::Suspect;
use crate::state::mvcc::StoredRows;
use crate::state::mvcc::core::Core;
use crate::state::mvcc::replica::opening::Opening;
use crate::state::mvcc::rows::version_row::parts_of_key;

/// Applies each of `commands`, and saves the state.
fn saved(commands: &[&str]) -> (TestDisk, Engine<Steps>) {
    let disk = TestDisk::default();
    let engine = engine(&disk, ALL);
    let entries = (2..).zip(commands).map(|(index, steps)| submit(index, steps));
    engine.run([raise(1)].into_iter().chain(entries).collect(), 1);
    engine.save().unwrap();
    (disk, engine)
}

/// Returns a copy of a disk in which `change` has damaged the rows of the commands with these numbers, if a start gives them up.
fn give_up(disk: &TestDisk, numbers: &[usize], change: fn(&mut [u8]), is_alone: bool) -> Option<TestDisk> {
    let mut content = disk.content().clone();
    let rows = content.trees.get_mut("sm.0").unwrap();
    let versions = || rows.keys().filter(|key| key[0] == CLASS_VERSION);
    let first = parts_of_key(versions().next().unwrap()).unwrap().0;
    let is_hit = |key: &&Bytes| numbers.contains(&((parts_of_key(key).unwrap().0 - first) as usize));
    let keys: Vec<Bytes> = versions().filter(is_hit).cloned().collect();
    for key in &keys {
        let mut item = rows[key].to_vec();
        change(&mut item);
        rows.insert(key.clone(), item.into());
    }

    let disk = TestDisk::of(content);
    let suspects: Vec<_> = keys.into_iter().map(Suspect::Row).collect();
    let rows = StoredRows::open(&disk.handle()).unwrap();
    rows.give_up_history(&disk.handle(), &suspects, is_alone).unwrap().then_some(disk)
}

fn zero_all(item: &mut [u8]) {
    item.fill(0);
}

fn spoil_value(item: &mut [u8]) {
    item.rchunks_mut(5).next().unwrap().fill(b'#');
}

/// Opens a state as a node does, and verifies it.
fn start(disk: &TestDisk) -> Engine<Steps> {
    let config = EngineConfig { verify: true, ..EngineConfig::default() };
    let opening = Opening::begin(&disk.handle(), &config, usize::MAX).unwrap();
    let state = opening.with_saved_stand_ins().unwrap().read().unwrap();
    let core = Core::new(disk.handle(), runtime(), config, MemoryLimits::default(), state).unwrap();
    Engine::of(core, Arc::new(Steps { limits: ALL }))
}

#[test]
fn a_state_with_stand_ins_ends_with_the_hash_of_an_intact_one() {
    for (change, is_alone) in [(spoil_value as fn(&mut [u8]), false), (zero_all, true)] {
        let (disk, intact) = saved(&["set a 50 1", "set a 60 2", "set b 10 3", "set a 70 4"]);
        let engine = start(&give_up(&disk, &[0, 1], change, is_alone).unwrap());
        assert_eq!(engine.rows_at(u64::MAX), intact.rows_at(u64::MAX));
        assert_eq!(engine.read_versions(|rows, _| rows.span().oldest), intact.applied().revision);

        engine.run(vec![submit(10, "set c 1 1")], 1);
        assert!(engine.marks().is_empty(), "the hashes of the two are known only as a sum");
        intact.run(vec![submit(10, "set c 1 1")], 1);
        for engine in [&engine, &intact] {
            engine.run(vec![order(2_000, &Order::Tick { wall_ms: 0, frees_space: true })], 1);
        }
        assert_eq!(engine.marks().last(), intact.marks().last());
        assert_eq!(engine.lost_version_count(), 0);
    }
}

#[test]
fn nothing_is_given_up_on_which_the_present_state_may_depend() {
    let (disk, _) = saved(&["set a 50 1", "set a 60 2"]);
    assert!(give_up(&disk, &[0, 1], spoil_value, true).is_none(), "the current version");
    assert!(give_up(&disk, &[0], zero_all, false).is_none(), "other members know its size and its time");

    let many: Vec<String> = (100..200).map(|number| format!("set k{number} 10 1")).collect();
    let (disk, _) = saved(&[&many.join(";"), "clear k l", "set k199 10 2"]);
    for change in [spoil_value, zero_all] {
        assert!(give_up(&disk, &[1], change, true).is_none(), "the only row of a bulk removal");
    }
}
