//! The charges of the state, compared with the allocator's count.

use std::mem;

use allocation_counter::measure;
use itertools::Itertools;

use super::*;
use crate::mvcc::IndexTooLarge;

const COUNT: usize = 600;

/// Returns a command with a step for each number below `count`.
fn steps(count: usize, step: impl Fn(usize) -> String) -> String {
    (0..count).map(step).join(";")
}

fn filled(disk: &TestDisk, limits: HistoryLimits, commands: &[String]) -> Engine<Steps> {
    let engine = engine(disk, limits);
    let entries = (2..).zip(commands).map(|(index, command)| submit(index, command));
    engine.run([raise(1)].into_iter().chain(entries).collect(), 9);
    engine.save().unwrap();
    engine
}

/// Checks that `charge` covers the memory of `owner`, and is less than twice as much. The count lacks the allocator's rounding.
fn check_charge<T>(kind: &str, charge: usize, owner: T) {
    let counted = measure(|| drop(owner)).bytes_current.unsigned_abs() as usize;
    assert!((counted..2 * counted).contains(&charge), "{kind}: {charge} bytes charged, {counted} counted");
}

fn check_index(kind: &str, engine: &Engine<Steps>) {
    let versions = mem::take(&mut engine.core.replica_mut().versions);
    // In tests, every four changes have a chunk of their own, in a list that doubles.
    let chunks_size = (versions.changes_after(0).count() / 4).next_power_of_two() * size_of::<VecDeque<u8>>();
    check_charge(kind, versions.memory_size() + chunks_size, versions);
}

#[test]
fn each_kind_of_row_is_charged_its_memory_also_after_a_restart() {
    let short = steps(COUNT, |n| format!("set k{n:09} 0 0"));
    let kinds = [
        ("short keys", vec![short.clone()]),
        ("long keys", vec![steps(COUNT, |n| format!("set k{n:0200} 0 0"))]),
        ("values", vec![steps(COUNT, |n| format!("set k{n:09} 200 0"))]),
        ("keys with leases", vec![steps(COUNT, |n| format!("set k{n:09} 0 7"))]),
        ("one earlier version", vec![short.clone(); 2]),
        ("many earlier versions", vec![steps(10, |n| format!("set k{n:0200} 0 0")); COUNT / 10]),
        ("removed keys", vec![short, "clear k l".to_owned()]),
    ];
    for (kind, commands) in kinds {
        let disk = TestDisk::default();
        let running = filled(&disk, ALL, &commands);
        let charges = running.memory_use();
        running.core.copy_index(running.core.runtime.now() + Duration::from_secs(1)).unwrap();
        check_index(kind, &running);

        for index in ["copied", "loaded"] {
            let restarted = engine(&disk, ALL);
            assert_eq!(restarted.memory_use(), charges, "{kind}, {index}");
            check_index(&format!("{kind}, {index}"), &restarted);
        }
    }
}

#[test]
fn a_row_gives_back_the_memory_of_a_burst() {
    let all = steps(20, |n| format!("set k{n} 0 0"));
    let bursts = (0..20).flat_map(|n| [all.clone(), steps(40, |_| format!("set k{n} 0 0;next"))]);
    let limits = HistoryLimits { size_max: 130 * 130, ..ALL };
    check_index("bursts", &filled(&TestDisk::default(), limits, &bursts.collect_vec()));
}

#[test]
fn a_removal_needs_no_more_than_its_rows_were_charged() {
    let engine = filled(&TestDisk::default(), ALL, &[steps(COUNT, |n| format!("set k{n:040} 0 0"))]);
    let before = engine.index_size();
    engine.run(vec![submit(3, "clear k l")], 1);
    assert!(engine.index_size() <= before);
    assert_eq!(engine.memory_use().rows, 0);
}

#[test]
fn a_start_needs_a_long_key_only_once_for_all_its_versions() {
    let disk = TestDisk::default();
    let count = 2_000;
    drop(filled(&disk, ALL, &vec![format!("set {:01000} 0 0", 0); count]));
    let peak = measure(|| drop(engine(&disk, ALL))).bytes_max as usize;
    assert!(peak < count * 1_000 / 2, "{peak} bytes");
}

#[test]
fn a_state_that_does_not_fit_names_its_size() {
    let disk = TestDisk::default();
    let running = filled(&disk, ALL, &[steps(COUNT, |n| format!("set k{n:040} 0 0"))]);
    running.core.copy_index(running.core.runtime.now() + Duration::from_secs(1)).unwrap();
    let size = running.index_size();
    let open = |index| {
        let memory = MemoryLimits { index, ..MemoryLimits::default() };
        Engine::open_within(
            disk.handle(),
            Arc::clone(&running.machine),
            runtime(),
            EngineConfig::default(),
            memory,
        )
    };
    assert_eq!(open(size / 2).unwrap_err().downcast::<IndexTooLarge>().unwrap(), IndexTooLarge { size });
    assert_eq!(open(size).unwrap().row_count(), COUNT);
}

#[test]
fn a_state_without_its_index_does_not_pass_for_empty() {
    let engine = filled(&TestDisk::default(), ALL, &["set a 1 1".to_owned()]);
    engine.core.replica_mut().drop_index();
    engine.read_versions(|rows, applied| {
        assert_eq!((rows.level(), rows.span().oldest), (0, applied.revision));
        assert!(rows.get(b"a").is_err());
    });
}

#[test]
fn sessions_are_charged_their_memory() {
    for record_count in [1, 30] {
        let engine = open(TestDisk::default().handle()).unwrap();
        let sessions = 1..=COUNT as u64 / record_count;
        engine.apply_all(sessions.clone().map(|session| open_session(session, session.into()))).unwrap();
        let writes = (1_000..).zip(sessions.cartesian_product(1..=record_count));
        engine
            .apply_all(
                writes
                    .map(|(index, (session, sequence))| write_at(index, session, sequence, 0, 0, "delete a")),
            )
            .unwrap();

        let charge = engine.memory_use().sessions;
        check_charge(
            &format!("{record_count} records"),
            charge,
            mem::take(&mut *engine.core.sessions.lock()),
        );
    }
}
