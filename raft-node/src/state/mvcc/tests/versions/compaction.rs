//! Snapshots for clients, which leave out the compacted history.

use super::*;
use crate::snapshot::{SnapshotReader, finished};

/// Applies entries, and loads a client's snapshot of their state into another engine. Also returns the keys of its rows.
fn copy(entries: Vec<Entry>, limits: HistoryLimits) -> (Engine<Steps>, Vec<Bytes>) {
    let world = World::new(1);
    let runtime = world.start(1);
    let open = || {
        let machine = Arc::new(Steps { limits });
        Engine::open(TestDisk::default().handle(), machine, runtime.clone(), EngineConfig::default()).unwrap()
    };
    let (source, copy) = (open(), open());
    source.run(entries, 50);

    let snapshots = Arc::clone(&copy.snapshots);
    let keys = world.run(async move {
        let (whole, _) = source.snapshots.file(source.applied().index()).await.unwrap();
        let (_, file) = source.snapshots.file_for_client().await.unwrap();
        let (for_member, _) = source.snapshots.file(source.applied().index()).await.unwrap();
        assert_eq!(for_member, whole, "a member needs the whole state");
        assert_eq!(finished(&*source.core.disk.files).unwrap().len(), 1, "a start finds only that one");

        snapshots.load(file.clone().into()).await.unwrap();
        let mut reader = SnapshotReader::open(file).unwrap();
        std::iter::from_fn(|| reader.next_row().unwrap()).map(|row| row.key).collect()
    });
    (copy, keys)
}

#[test]
fn a_snapshot_has_every_state_from_the_compaction_on() {
    for seed in sweep::cases(1..20) {
        let (mut entries, model) = random_writes(seed, 1, 60);
        let compacted = 50 - seed;
        entries.push(submit(61, &format!("compact {compacted}")));
        let (copy, _) = copy(entries, ALL);
        assert_eq!(copy.read_versions(|rows, _| rows.span().oldest), compacted);
        check(&copy, &model, "copied");
    }
}

#[test]
fn a_snapshot_has_no_row_that_only_compacted_states_need() {
    let first = format!("set a {BIG} 1;set b1 1 1;set b2 1 1;set b3 1 1;set c 1 1");
    let entries = vec![
        raise(1),
        submit(2, &first),
        submit(3, "set a 1 2;clear b c"),
        submit(4, "remove c"),
        submit(5, "set a 1 3;compact 4"),
    ];
    let (copy, keys) = copy(entries, ALL);
    let version = |revision: u64| [&[CLASS_VERSION][..], &revision.to_be_bytes(), b"a"].concat();
    assert_eq!(keys, [version(3), version(5)]);
    assert_eq!(copy.changes_after(4), [(5, "a".to_owned(), false)]);
}

#[test]
fn a_snapshot_has_no_kept_changes_from_before_the_compaction() {
    let entries = vec![
        raise(1),
        submit(2, "set secret 1 1"),
        submit(3, "remove secret"),
        submit(50, "plain p"),
        submit(51, "set a 1 1;compact 4"),
    ];
    let (_, keys) = copy(entries, HistoryLimits { age_ms_max: 100, ..ALL });
    assert_eq!(keys.len(), 2, "only p and a: {keys:?}");
}
