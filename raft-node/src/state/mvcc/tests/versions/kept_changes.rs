//! Changes of the newest revision, after that has left the history. Each entry takes 10 ms here.

use super::*;
use crate::state::levels::KEPT_CHANGES_LEVEL;
use crate::state::mvcc::Compacted;

const SHORT: HistoryLimits = HistoryLimits { age_ms_max: 100, ..ALL };

/// Applies two writes, of which the second has the revision 3, and lets both grow too old.
fn write_and_wait(engine: &Engine<Steps>, level: u8, first: &str, second: &str) {
    let writes = vec![order(1, &Order::Raise { level }), submit(2, first), submit(3, second)];
    engine.run(writes, 1);
    engine.run(vec![submit(50, "plain p"), submit(51, "plain p"), submit(52, "plain p")], 1);
    assert_eq!(engine.read_versions(|rows, _| rows.span().oldest), 3);
}

/// Returns the keys that have changed after a revision, with a minus for a removal.
fn pinned_changes(engine: &Engine<Steps>, after: u64) -> Result<Vec<String>, Compacted> {
    let pin = engine.pin_changes_after(after)?;
    let mut found = Vec::new();
    let read = engine.read_pinned(&pin, |rows| {
        rows.each_change(pin.revision(), &mut |key, version| {
            found.push(format!("{}{}", if version.is_removal() { "-" } else { "" }, key.escape_ascii()));
            ControlFlow::Continue(())
        });
        Ok(())
    });
    read.unwrap();
    Ok(found)
}

#[test]
fn they_outlast_a_restart_and_go_with_the_next_revision() {
    let disk = TestDisk::default();
    let running = engine(&disk, SHORT);
    // Their row is too large for one item.
    let names: Vec<String> = (0..100).map(|number| format!("k{number:0200}")).collect();
    let sets: Vec<String> = names.iter().map(|name| format!("set {name} 1 1")).collect();
    write_and_wait(&running, KEPT_CHANGES_LEVEL, &sets.join(";"), "set z 1 1;clear k l;set a 1 1");
    assert_eq!(running.history_use().size, 0, "the old values are gone");
    assert_eq!(running.pin_at(2).map(drop), Err(Compacted { begin: 3 }));

    running.save().unwrap();
    let restarted = engine(&disk, SHORT);
    let removals = names.iter().map(|name| format!("-{name}"));
    let mut expected: Vec<_> = ["z".to_owned()].into_iter().chain(removals).chain(["a".to_owned()]).collect();
    assert_eq!(pinned_changes(&running, 2).as_ref(), Ok(&expected));
    restarted.run(vec![submit(53, "remove z")], 1);
    expected.push("-z".to_owned());
    assert_eq!(pinned_changes(&restarted, 2), Ok(expected));

    restarted.run(vec![submit(99, "set b 1 1")], 1);
    assert_eq!(pinned_changes(&restarted, 3), Err(Compacted { begin: 4 }));
    restarted.save().unwrap();
    assert_eq!(restarted.verify_rows().unwrap(), 3, "a, b and p");
}

#[test]
fn they_are_not_kept_without_space_or_at_an_earlier_level() {
    for (level, size_max, is_kept) in [
        (KEPT_CHANGES_LEVEL, 129, true),
        (KEPT_CHANGES_LEVEL, 128, false),
        (KEPT_CHANGES_LEVEL - 1, 129, false),
    ] {
        let engine = engine(&TestDisk::default(), HistoryLimits { size_max, ..SHORT });
        write_and_wait(&engine, level, "set a 1000 1", "remove a");
        let expected = if is_kept { Ok(vec!["-a".to_owned()]) } else { Err(Compacted { begin: 3 }) };
        assert_eq!(pinned_changes(&engine, 2), expected, "level {level}, {size_max} bytes");
    }
}

#[test]
fn the_first_revision_of_a_restored_cluster_has_no_changes() {
    for has_history in [true, false] {
        let engine = engine(&TestDisk::default(), ALL);
        engine.run(vec![raise(1), submit(2, "set a 1 1")], 1);
        let member = Member { incarnation: 1, address: "n:7301".to_owned() };
        engine.establish_anew(7, REVISION_STEP, (1, member), &[]).unwrap();
        if !has_history {
            engine.forget_history().unwrap();
        }
        let first = 2 + REVISION_STEP;
        engine.run(vec![submit(3, "remove a")], 1);
        assert_eq!(pinned_changes(&engine, first - 1), Ok(vec!["-a".to_owned()]));
        assert_eq!(pinned_changes(&engine, first - 2), Err(Compacted { begin: first }));
    }
}
