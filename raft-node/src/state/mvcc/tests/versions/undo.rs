//! Commands that exceed a limit after they have changed versioned rows.

use super::*;

fn random_steps(random: &mut SeededRandom) -> String {
    let steps = (0..1 + random.below(5)).map(|_| {
        // The second kind of key is too long to lie in the index itself.
        let key = ["k", "a-key-that-has-its-own-allocation-"][random.below(2) as usize];
        let key = format!("{key}{}", random.below(3));
        let length = [0, 10, 2_000, VALUE_PIECE_SIZE + 1][random.below(4) as usize];
        match random.below(10) {
            0..5 => format!("set {key} {length} {}", random.below(3)),
            5..7 => format!("remove {key}"),
            7 => format!("untag {}", 1 + random.below(2)),
            8 => format!("plain {key}"),
            _ => "next".to_owned(),
        }
    });
    steps.collect::<Vec<_>>().join(";")
}

/// One engine gets commands that are rolled back, and the other gets commands that change nothing in their place.
#[test]
fn a_command_that_is_rolled_back_leaves_no_trace() {
    let excess = format!("set {} 1 1", "k".repeat(5_000));
    for seed in sweep::cases(0..20) {
        let mut random = SeededRandom::new(seed);
        let limits = HistoryLimits { size_max: 40_000, age_ms_max: u64::MAX };
        let disk = TestDisk::default();
        let tried = engine(&disk, limits);
        let spared = engine(&TestDisk::default(), limits);
        tried.run(vec![raise(1)], 1);
        spared.run(vec![raise(1)], 1);

        for index in 2..60 {
            let steps = random_steps(&mut random);
            let (tried_steps, spared_steps) = match random.below(3) {
                0 => (format!("adopt k{index}x;{steps};{excess}"), "next".to_owned()),
                _ => (steps.clone(), steps),
            };
            let revisions = tried.run(vec![submit(index, &tried_steps)], 1);
            assert_eq!(revisions, spared.run(vec![submit(index, &spared_steps)], 1), "seed {seed}");
            assert_eq!(summary(&tried), summary(&spared), "seed {seed}, entry {index}");
        }

        tried.verify_rows().unwrap();
        tried.core.save(&mut tried.core.sessions.lock()).unwrap();
        assert_eq!(summary(&engine(&disk, limits)), summary(&spared), "seed {seed}");
    }
}

/// Returns what readers see, and the sizes by which later entries decide what leaves the history.
fn summary(engine: &Engine<Steps>) -> impl PartialEq + std::fmt::Debug + use<> {
    let span = engine.read_versions(|rows, _| rows.span());
    let seen = (engine.rows_at(span.oldest), engine.rows_at(span.newest), engine.changes_after(span.oldest));
    let replica = engine.core.replica();
    let versions = &replica.versions;
    let sizes = [versions.history_size(), versions.history_memory_size(), versions.current_size()];
    (span, seen, sizes, versions.row_count(), replica.machine_hash)
}
