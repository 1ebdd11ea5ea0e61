//! Versioned rows: earlier states, changes, the limits of the history, restarts and snapshots.

mod bulk;
mod compaction;
mod kept_changes;
mod lost;
mod memory;
mod pins;
mod retention;
mod undo;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use openraft::storage::RaftStateMachine;
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use super::super::{Export, MemoryLimits};
use super::*;
use crate::machine::{HistoryLimits, Memo, Moment, RowSet, VersionedRows};
use crate::snapshot::on_thread;
use crate::state::entry::{EntryContent, Order};
use crate::state::head::REVISION_STEP;
use crate::state::levels::{LARGE_LEVEL, LEVEL, WRITERS_LEVEL};
use crate::state::mvcc::rows::row::{CLASS_VERSION, VALUE_PIECE_SIZE};

/// State machine whose commands are steps separated by semicolons: `set KEY LENGTH SEED`, `remove KEY`,
/// `plain KEY` (a plain row, which has no revision), `derive KEY` (sets it to the plain row `p`, as the memo
/// has it), `by WRITER`, `clear FROM TO` (removes a range), `untag TAG` (removes the rows that were set with this
/// seed), `adopt KEY`, `next` (ends the revision), and `compact REVISION`. The detail has the number of rows for each `clear` and
/// `untag`.
struct Steps {
    limits: HistoryLimits,
}

impl StateMachine for Steps {
    fn apply(&self, _: &ApplyContext, _: &mut dyn Rows, _: &Bytes) -> io::Result<Bytes> {
        Ok(Bytes::from_static(b"too early"))
    }

    fn apply_versioned(
        &self,
        _: &Moment,
        rows: &mut dyn VersionedRows,
        command: &Bytes,
    ) -> io::Result<Bytes> {
        let mut counts = Vec::new();
        for step in std::str::from_utf8(command).unwrap().split(';') {
            match step.split_whitespace().collect::<Vec<_>>()[..] {
                ["set", key, length, seed] => {
                    let (length, seed) = (length.parse().unwrap(), seed.parse().unwrap());
                    rows.set(key.as_bytes(), pattern(length, seed), seed.into())?;
                }
                ["remove", key] => rows.remove(key.as_bytes())?,
                ["clear", from, to] => {
                    let set =
                        RowSet { from: from.to_owned().into(), to: Some(to.to_owned().into()), tag: None };
                    counts.push(rows.remove_all(&set)?.count.to_string());
                }
                ["untag", tag] => {
                    let set = RowSet { from: Bytes::new(), to: None, tag: tag.parse().ok() };
                    counts.push(rows.remove_all(&set)?.count.to_string());
                }
                ["adopt", key] => {
                    let version =
                        crate::machine::Version { revision: 1, created: 1, number: 1, tag: 9, size: 3 };
                    rows.adopt(key.as_bytes(), version, Bytes::from_static(b"old"))?;
                }
                ["next"] => rows.end_revision(),
                ["derive", key] => {
                    let plain = Memo::value(rows.memo(), b"p", || rows.get(b"p"))?;
                    rows.set(key.as_bytes(), Option::clone(&plain).unwrap_or_default(), 0)?;
                }
                ["by", writer] => rows.set_writer(Bytes::copy_from_slice(writer.as_bytes())),
                ["compact", revision] => rows.compact(revision.parse().unwrap()),
                ["plain", key] => rows.put(key.as_bytes(), Bytes::from_static(b"plain"))?,
                _ => return Err(io::Error::other(format!("unknown step {step}"))),
            }
        }
        Ok(counts.join(" ").into())
    }

    fn history_limits(&self) -> HistoryLimits {
        self.limits
    }
}

const ALL: HistoryLimits = HistoryLimits { size_max: u64::MAX, age_ms_max: u64::MAX };

fn engine(disk: &TestDisk, limits: HistoryLimits) -> Engine<Steps> {
    let config = EngineConfig { unsaved_size_max: 3_000, ..EngineConfig::default() };
    Engine::open(disk.handle(), Arc::new(Steps { limits }), runtime(), config).unwrap()
}

fn raise(index: u64) -> Entry {
    order(index, &Order::Raise { level: LEVEL })
}

fn order(index: u64, order: &Order) -> Entry {
    let content = EntryContent::encode_order(order, index * 10).unwrap();
    Entry::new(log_id(index), EntryPayload::Normal(Proposal(content)))
}

fn submit(index: u64, steps: &str) -> Entry {
    let body = Bytes::copy_from_slice(steps.as_bytes());
    order(index, &Order::Submit { wall_ms: index * 7, body })
}

impl Engine<Steps> {
    /// Applies entries in rounds of at most `per_round`. Returns the revisions in the replies.
    fn run(&self, entries: Vec<Entry>, per_round: usize) -> Vec<u64> {
        let mut revisions = Vec::new();
        for round in entries.chunks(per_round) {
            let mut batch: VecDeque<Entry> = round.to_vec().into();
            while !batch.is_empty() {
                for reply in self.core.apply_round(self.machine.as_ref(), &mut batch).unwrap() {
                    revisions.extend(if let Reply::Settled(record) = reply {
                        Some(record.revision)
                    } else {
                        None
                    });
                }
                while self.core.is_unsettled() {
                    self.core.settle_step().unwrap();
                }
            }
        }
        revisions
    }

    /// Returns the rows at `revision`: key, value, revisions of creation and last write, number, tag.
    fn rows_at(&self, revision: u64) -> Vec<(String, Bytes, [u64; 4])> {
        self.read_versions(|rows, _| {
            let mut found = Vec::new();
            rows.each_row(b"", None, revision, &mut |key, version| {
                found.push((key.to_vec(), *version));
                ControlFlow::Continue(())
            });
            let row = |(key, version): (Vec<u8>, crate::machine::Version)| {
                let value = rows.version_value(&key, &version).unwrap();
                let numbers = [version.created, version.revision, version.number, version.tag];
                (String::from_utf8(key).unwrap(), value, numbers)
            };
            found.into_iter().map(row).collect()
        })
    }

    fn changes_after(&self, revision: u64) -> Vec<(u64, String, bool)> {
        self.read_versions(|rows, _| {
            let mut found = Vec::new();
            rows.each_change(revision, &mut |key, version| {
                let key = String::from_utf8(key.to_vec()).unwrap();
                assert_eq!(rows.next_version(key.as_bytes(), version.revision - 1), Some(*version));
                found.push((version.revision, key, version.is_removal()));
                ControlFlow::Continue(())
            });
            let mut expected = found.iter().map(|(revision, key, _)| (key.as_bytes(), *revision));
            rows.each_changed_key(revision, &mut |key, revision| {
                assert_eq!(Some((key, revision)), expected.next());
                ControlFlow::Continue(())
            });
            assert_eq!(expected.next(), None);
            found
        })
    }
}

/// Nodes divide the same entries into different rounds.
#[test]
fn a_derived_value_is_kept_until_a_plain_row_changes() {
    for per_round in 1..=4 {
        let engine = engine(&TestDisk::default(), ALL);
        engine.run(
            vec![raise(1), submit(2, "derive a"), submit(3, "plain p"), submit(4, "derive b")],
            per_round,
        );
        let values: Vec<_> = engine.rows_at(u64::MAX).into_iter().map(|(_, value, _)| value).collect();
        assert_eq!(values, ["", "plain"], "{per_round} entries in a round");

        let derived =
            |new: u8| engine.read_versions(|rows, _| *Memo::value(rows.memo(), b"n", || Ok(new)).unwrap());
        assert_eq!(derived(1), 1);
        engine.run(vec![submit(5, "set c 1 1")], 1);
        assert_eq!(derived(2), 1);
        engine.run(vec![submit(6, "plain q")], 1);
        assert_eq!(derived(3), 3);
    }
}

#[test]
fn revisions_have_no_gaps_and_begin_above_the_earlier_ones() {
    let engine = engine(&TestDisk::default(), ALL);
    let entries = vec![
        open_session(1, 1),
        write(2, 1, 1, "early"),
        raise(3),
        submit(4, "set a 1 1"),
        open_session(5, 2),
        submit(6, "plain p"),
        submit(7, "remove absent"),
        submit(8, "set a 1 2;set b 1 1"),
        submit(9, "remove a"),
    ];
    assert_eq!(engine.run(entries, 4), [2, 4, 4, 4, 5, 6]);
    assert_eq!(engine.rows_at(3), []);
    assert_eq!(engine.rows_at(4), [("a".to_owned(), pattern(1, 1), [4, 4, 1, 1])]);
    let both = [("a".to_owned(), pattern(1, 2), [4, 5, 2, 2]), ("b".to_owned(), pattern(1, 1), [5, 5, 1, 1])];
    assert_eq!(engine.rows_at(5), both);
    assert_eq!(engine.rows_at(6), both[1..]);
    let change = |revision, key: &str, is_removal| (revision, key.to_owned(), is_removal);
    assert_eq!(engine.changes_after(4), [change(5, "a", false), change(5, "b", false), change(6, "a", true)]);
    let time = |key: &[u8], revision| {
        engine.read_versions(|rows, _| {
            rows.version_time_ms(key, &rows.version(key, revision).unwrap()).unwrap()
        })
    };
    assert_eq!((time(b"a", 4), time(b"b", 6)), (28, 56), "the leader's wall clock at the write");
}

#[test]
fn a_later_level_keeps_the_history_and_an_unknown_one_stops_the_program() {
    let (disk, to) = (TestDisk::default(), |index, level| order(index, &Order::Raise { level }));
    for (level, entries, revisions) in [
        (1, vec![to(1, 1), submit(2, "set a 1 1")], vec![2]),
        (LEVEL, vec![to(3, LEVEL), submit(4, "set a 1 2"), to(5, 1)], vec![3]),
    ] {
        let engine = engine(&disk, ALL);
        assert_eq!((engine.run(entries, 1), engine.level()), (revisions, level));
        engine.save().unwrap();
    }
    let engine = engine(&disk, ALL);
    assert_eq!((engine.level(), engine.changes_after(1).len()), (LEVEL, 2));
    let stopped =
        engine.core.apply_round(engine.machine.as_ref(), &mut vec![to(6, LEVEL + 1)].into()).unwrap_err();
    assert!(stopped.to_string().contains("needs a newer version"), "{stopped}");
}

#[test]
fn versions_have_writers_since_their_level() {
    let (disk, to) = (TestDisk::default(), |index, level| order(index, &Order::Raise { level }));
    let large = VALUE_PIECE_SIZE - 46;
    let entries = vec![
        to(1, WRITERS_LEVEL - 1),
        submit(2, "by early;set a 1 1"),
        to(3, WRITERS_LEVEL),
        submit(4, &format!("by alice;set a 1 2;by bob;set b {large} 1")),
        submit(5, "set a 1 3"),
        submit(6, "by carol;remove a"),
    ];
    let before = engine(&disk, ALL);
    before.run(entries, 1);
    before.save().unwrap();
    drop(before);
    let engine = engine(&disk, ALL);
    let writers = |key: &[u8]| {
        engine.read_versions(|rows, _| {
            let writer = |version| rows.version_written(key, &version).unwrap().writer;
            rows.versions(key).into_iter().map(writer).collect::<Vec<_>>()
        })
    };
    assert_eq!(writers(b"a"), ["carol", "", "alice", ""]);
    assert_eq!(writers(b"b"), ["bob"]);
    assert_eq!(engine.rows_at(3)[1].1.len(), large, "with its writer, it needs a row of its own");
    engine.run(vec![submit(7, "remove b")], 1);
    engine.forget_history().unwrap();
    assert_eq!(engine.verify_rows().unwrap(), 0, "all rows of a version go with it");
}

/// The node stops after that, but not at once.
#[test]
fn no_reader_sees_a_part_of_a_command_that_failed() {
    let engine = engine(&TestDisk::default(), ALL);
    engine.run(vec![raise(1), submit(2, "set a 1 1")], 1);
    let entries = [submit(3, "set b 1 1"), submit(4, "set c 1 1;remove a;plain p;fail")];
    engine.core.apply_round(engine.machine.as_ref(), &mut entries.into()).unwrap_err();
    assert_eq!((engine.applied().revision, engine.changes_after(2)), (3, vec![(3, "b".to_owned(), false)]));
    engine.read_versions(|rows, _| {
        let mut keys = Vec::new();
        rows.each_row(b"", None, u64::MAX, &mut |key, _| {
            keys.extend(key.to_vec());
            ControlFlow::Continue(())
        });
        assert_eq!((&keys[..], rows.span().newest, rows.versions(b"a").len()), (&b"ab"[..], 3, 1));
        assert_eq!((rows.version(b"c", u64::MAX), rows.next_version(b"a", 2)), (None, None));
        assert!(rows.get(b"p").is_err() && rows.range(b"", None, 1).is_err());
    });
    assert!(engine.save().is_err());
}

#[test]
fn a_row_that_is_removed_and_set_again_at_one_revision_is_a_new_one() {
    let engine = engine(&TestDisk::default(), ALL);
    let steps = ["set a 1 1", "set a 1 2;set a 1 3", "remove a;set a 1 4;set a 1 5"];
    let entries = (2..).zip(steps).map(|(index, steps)| submit(index, steps));
    engine.run([raise(1)].into_iter().chain(entries).collect(), 4);
    let numbers = |revision| engine.rows_at(revision)[0].2;
    assert_eq!([numbers(2), numbers(3), numbers(4)], [[2, 2, 1, 1], [2, 3, 2, 3], [4, 4, 1, 5]]);
}

/// Returns random writes for the entries from `first` on, and the state after each revision, with the keys
/// that changed at it.
type Model = BTreeMap<u64, (BTreeMap<String, (Bytes, [u64; 4])>, Vec<(String, bool)>)>;

fn random_writes(seed: u64, first: u64, count: u64) -> (Vec<Entry>, Model) {
    let mut random = SeededRandom::new(seed);
    let (mut entries, mut model) = (vec![raise(first)], Model::new());
    let mut revision = first;
    model.insert(revision, Default::default());
    for index in first + 1..first + count {
        let (mut state, _) = model[&revision].clone();
        let (mut steps, mut changed) = (Vec::new(), BTreeMap::new());
        for _ in 0..=random.below(3) {
            let key = format!("k{}", random.below(12));
            if random.below(4) == 0 {
                steps.push(format!("remove {key}"));
                if state.remove(&key).is_some() {
                    changed.insert(key, true);
                }
                continue;
            }
            let length = [0, 5, 300, 2_000, VALUE_PIECE_SIZE as u64, BIG as u64][random.below(6) as usize];
            let seed = random.below(200);
            steps.push(format!("set {key} {length} {seed}"));
            let present = state.get(&key).map(|(_, numbers)| *numbers);
            let [created, modified, number, _] = present.unwrap_or([revision + 1, 0, 0, 0]);
            let number = number + u64::from(modified <= revision);
            let numbers = [created, revision + 1, number, seed];
            state.insert(key.clone(), (pattern(length as usize, seed as u8), numbers));
            changed.insert(key, false);
        }
        if !changed.is_empty() {
            revision += 1;
            model.insert(revision, (state, changed.into_iter().collect()));
        }
        entries.push(submit(index, &steps.join(";")));
    }
    (entries, model)
}

/// Checks every state and change that the engine still has.
fn check(engine: &Engine<Steps>, model: &Model, at: &str) {
    let span = engine.read_versions(|rows, _| rows.span());
    assert_eq!(model.last_key_value().map(|(revision, _)| *revision), Some(span.newest), "{at}");
    for (revision, (state, _)) in model.range(span.oldest..) {
        let expected: Vec<_> =
            state.iter().map(|(key, (value, numbers))| (key.clone(), value.clone(), *numbers)).collect();
        assert_eq!(engine.rows_at(*revision), expected, "{at}: revision {revision} of {span:?}");
    }
    let changes = model.range(span.oldest + 1..).flat_map(|(revision, (_, changed))| {
        changed.iter().map(|(key, is_removal)| (*revision, key.clone(), *is_removal))
    });
    let mut told = engine.changes_after(span.oldest);
    told.sort();
    assert_eq!(told, changes.collect::<Vec<_>>(), "{at}");
    engine.verify_rows().unwrap_or_else(|error| panic!("{at}: {error}"));
}

#[test]
fn every_kept_state_equals_the_past() {
    let limits = [
        ALL,
        HistoryLimits { size_max: 40_000, ..ALL },
        HistoryLimits { age_ms_max: 300, ..ALL },
        HistoryLimits { size_max: 0, age_ms_max: 0 },
    ];
    for (seed, limits) in (1..).zip(limits) {
        let (entries, model) = random_writes(seed, 5, sweep::pick(150, 300));
        let (one, other) = (TestDisk::default(), TestDisk::default());
        let (engine_one, engine_other) = (engine(&one, limits), engine(&other, limits));
        engine_one.run(entries.clone(), 1);
        engine_other.run(entries, 70);
        check(&engine_one, &model, "entry by entry");
        check(&engine_other, &model, "in rounds");
        let applied = engine_one.applied();
        assert_eq!(applied, engine_other.applied(), "rounds do not matter");
        let span = engine_one.read_versions(|rows, _| rows.span());
        assert_eq!(span.oldest > 5, limits != ALL, "{span:?}");

        // A restart from the last save, and the entries after it.
        engine_one.save().unwrap();
        drop(engine_one);
        check(&engine(&one, limits), &model, "after a restart");
        assert_eq!(engine(&one, limits).applied(), applied);
    }
}

#[test]
fn a_copy_of_the_index_replaces_the_rows_of_its_own_state_only() {
    let limits = HistoryLimits { size_max: 40_000, ..ALL };
    let (entries, model) = random_writes(6, 1, 300);
    let (first, rest) = entries.split_at(200);
    let disk = TestDisk::default();
    let stopped = engine(&disk, limits);
    let (many, last) = first.split_at(199);
    stopped.run(many.to_vec(), 70);
    stopped.run(last.to_vec(), 1);
    let changes = stopped.changes_after(0);
    let deadline = stopped.core.runtime.now();
    stopped.core.copy_index(deadline).unwrap();
    assert!(disk.content().files.is_empty(), "there are unsaved changes");
    stopped.save().unwrap();
    assert_eq!(stopped.core.copy_index(deadline).unwrap_err().kind(), io::ErrorKind::TimedOut);
    assert!(disk.content().files.is_empty(), "an incomplete copy is removed");
    stopped.core.copy_index(deadline + Duration::from_secs(1)).unwrap();
    let content = disk.content().clone();
    stopped.run(rest.to_vec(), 70);
    stopped.save().unwrap();
    let applied = stopped.applied();

    let mut without_rows = content.clone();
    without_rows.trees.values_mut().for_each(|tree| tree.retain(|key, _| key[0] != CLASS_VERSION));
    assert_eq!(engine(&TestDisk::of(without_rows), limits).changes_after(0), changes);

    let outdated = engine(&disk, limits);
    assert_eq!(outdated.applied(), applied);
    check(&outdated, &model, "outdated");
    assert!(disk.content().files.is_empty(), "a start removes the copy");

    let size = content.files["index.tmp"].len();
    for damaged in [None, Some(0), Some(7), Some(50), Some(size / 2), Some(size - 1)] {
        let mut content = content.clone();
        if let (Some(byte), Some(copy)) = (damaged, content.files.get_mut("index.tmp")) {
            copy[byte] ^= 1;
        }
        let engine = engine(&TestDisk::of(content), limits);
        engine.run(rest.to_vec(), 70);
        assert_eq!(engine.applied(), applied, "{damaged:?}");
        check(&engine, &model, &format!("damaged at {damaged:?}"));
    }
}

#[test]
fn a_crash_loses_no_version_that_was_saved() {
    let limits = HistoryLimits { size_max: 40_000, ..ALL };
    let (entries, model) = random_writes(9, 1, 80);
    let disk = TestDisk::default();
    engine(&disk, limits).run(entries.clone(), 5);
    for (count, content) in disk.prefixes_since(&Default::default()).into_iter().enumerate() {
        let disk = TestDisk::of(content);
        let reopened = engine(&disk, limits);
        let applied = reopened.applied().index();
        reopened.run(entries.iter().filter(|entry| Some(entry.log_id.index) > applied).cloned().collect(), 7);
        check(&reopened, &model, &format!("{count} operations"));
    }
}

#[test]
fn an_installed_snapshot_has_the_whole_history() {
    check_installation(MemoryLimits::default());
}

#[test]
fn a_snapshot_is_installed_without_memory_for_two_indexes() {
    check_installation(MemoryLimits { both_indexes: 0, ..MemoryLimits::default() });
}

fn check_installation(memory: MemoryLimits) {
    let limits = HistoryLimits { size_max: 100_000, ..ALL };
    let (entries, model) = random_writes(4, 1, 200);
    let (from, to) = (TestDisk::default(), TestDisk::default());
    let world = World::new(1);
    let runtime = world.start(1);
    let machine = Arc::new(Steps { limits });
    let open = |disk: &TestDisk| {
        Engine::open_within(
            disk.handle(),
            Arc::clone(&machine),
            runtime.clone(),
            EngineConfig::default(),
            memory,
        )
        .unwrap()
    };
    let (sender, receiver) = (open(&from), open(&to));
    receiver.run(entries[..20].to_vec(), 50);
    sender.run(entries, 50);
    let applied = sender.applied();
    let installed = {
        let (runtime, mut receiver) = (runtime.clone(), receiver.clone());
        world.run(async move {
            let (head, file) = sender.snapshots.file(applied.index()).await?;
            let meta = crate::snapshot::meta_of(&head);
            on_thread(&runtime, "test", async move { receiver.install_snapshot(&meta, file.into()).await })
                .await
        })
    };
    installed.unwrap();
    assert_eq!(receiver.applied(), applied);
    check(&receiver, &model, "installed");
    drop(receiver);
    check(&open(&to), &model, "installed and restarted");
}

/// Before format level 4, the history goes at once, and since then only what is older than ten seconds.
#[test]
fn the_history_goes_when_space_is_short() {
    for (level, seconds) in [(LARGE_LEVEL - 1, 0), (LARGE_LEVEL, 11)] {
        let engine = engine(&TestDisk::default(), ALL);
        let writes = ["set a 9000 1;set b 1 1", "set a 1 2", "remove b"];
        let writes = (2..).zip(writes).map(|(index, steps)| submit(index, steps));
        engine.run([order(1, &Order::Raise { level })].into_iter().chain(writes).collect(), 9);
        let kept = || {
            let count = |key: &[u8]| engine.read_versions(|rows, _| rows.versions(key).len());
            (engine.read_versions(|rows, _| rows.span().oldest), [count(b"a"), count(b"b")])
        };
        for second in 0..=11 {
            assert_eq!(kept(), if second <= seconds { (1, [2, 2]) } else { (4, [1, 0]) }, "second {second}");
            let tick = Order::Tick { wall_ms: 0, frees_space: true };
            let content = EntryContent::encode_order(&tick, 1_000 * second).unwrap();
            let payload = EntryPayload::Normal(Proposal(content));
            engine.run(vec![Entry::new(log_id(5 + second), payload)], 1);
        }
        assert_eq!(kept(), (4, [1, 0]));
        assert_eq!(engine.rows_at(4), [("a".to_owned(), pattern(1, 2), [2, 3, 2, 2])]);
        engine.verify_rows().unwrap();
    }
}

/// The rows lie in the order of their keys, and a restart reads them.
#[test]
fn changes_of_a_revision_keep_their_order_over_a_restart() {
    let disk = TestDisk::default();
    let steps = "set b 1 1;set d 30000 1;set a 1 1;set c 1 1;set b 1 2";
    let keys = |engine: &Engine<Steps>| {
        engine.changes_after(1).into_iter().map(|(_, key, _)| key).collect::<Vec<_>>()
    };
    let first = engine(&disk, ALL);
    first.run(vec![raise(1), submit(2, steps), submit(3, "remove d;remove a")], 1);
    let expected = ["d", "a", "c", "b", "d", "a"];
    assert_eq!(keys(&first), expected);
    first.save().unwrap();
    drop(first);
    assert_eq!(keys(&engine(&disk, ALL)), expected);
}

/// Returns the revisions of a list whose states the engine has, and after which it knows all changes.
fn kept(engine: &Engine<Steps>, revisions: &[u64]) -> Vec<u64> {
    let is_kept = |revision: &u64| engine.read_versions(|rows, _| rows.next_kept(*revision)) == *revision;
    revisions.iter().copied().filter(is_kept).collect()
}

#[test]
fn revisions_that_a_restored_cluster_skipped_are_not_kept_on_any_node() {
    const STEP: u64 = REVISION_STEP;
    let member = Member { incarnation: 1, address: "127.0.0.1:1".to_owned() };
    let establish_anew =
        |engine: &Engine<Steps>| engine.establish_anew(5, STEP, (1, member.clone()), &[]).unwrap();
    let disk = TestDisk::default();
    let backup = engine(&disk, ALL);
    backup.run(vec![raise(1), submit(2, "set a 1 1"), submit(3, "set a 1 2")], 9);
    assert_eq!(kept(&backup, &[0, 1, 2, 3]), [1, 2, 3]);

    establish_anew(&backup);
    let asked = [1, 3, 4, 1_000, STEP + 2, STEP + 3, STEP + 4, 2 * STEP, 2 * STEP + 4, 2 * STEP + 5];
    assert_eq!(kept(&backup, &asked[..6]), [1, 3, STEP + 3], "without any change since then");
    let next = |engine: &Engine<Steps>, revision| engine.read_versions(|rows, _| rows.next_kept(revision));
    assert_eq!([0, 4, STEP + 2].map(|revision| next(&backup, revision)), [1, STEP + 3, STEP + 3]);
    backup.run(vec![submit(4, "set b 1 1")], 9);
    establish_anew(&backup);
    backup.run(vec![submit(5, "remove a"), submit(6, "set c 1 1")], 9);

    let expected = [1, 3, STEP + 3, STEP + 4, 2 * STEP + 4, 2 * STEP + 5];
    assert_eq!(kept(&backup, &asked), expected, "restored twice");
    backup.save().unwrap();
    drop(backup);
    let restarted = engine(&disk, ALL);
    assert_eq!(kept(&restarted, &asked), expected, "after a restart");
    drop(restarted);

    // The history loses its beginning: up to the first gap, behind it, and behind the second one.
    let forgetful = engine(&disk, HistoryLimits { age_ms_max: 35, ..ALL });
    for (index, first) in [(7, 1), (8, 3), (9, 5)] {
        forgetful.run(vec![submit(index, "plain p")], 1);
        assert_eq!(kept(&forgetful, &asked), expected[first..], "{index}");
    }
    assert_eq!(next(&forgetful, 4), 2 * STEP + 5);
}

#[test]
fn a_recovered_state_without_its_history_is_whole() {
    let (entries, mut model) = random_writes(11, 1, 300);
    let disk = TestDisk::default();
    let engine_one = engine(&disk, ALL);
    engine_one.run(entries, 50);
    let newest = engine_one.applied().revision;
    let member = Member { incarnation: 1, address: "127.0.0.1:1".to_owned() };
    engine_one.establish_anew(5, REVISION_STEP, (1, member), &[]).unwrap();
    engine_one.forget_history().unwrap();
    let present = model.remove(&newest).unwrap();
    let model = Model::from([(newest + REVISION_STEP, present)]);
    assert_eq!(kept(&engine_one, &[1, newest, newest + 1, newest + REVISION_STEP]), [newest + REVISION_STEP]);
    check(&engine_one, &model, "forgotten");
    drop(engine_one);
    check(&engine(&disk, ALL), &model, "forgotten and restarted");
}

/// Returns an engine with a short history and `KEYS` rows, some of which have large values, earlier versions or removals.
fn engine_for_export(disk: &TestDisk, undo_size_max: usize) -> Engine<Steps> {
    let config = EngineConfig {
        unsaved_size_max: 0,
        snapshot_undo_bytes_max: undo_size_max,
        ..EngineConfig::default()
    };
    let limits = HistoryLimits { size_max: 20_000, ..ALL };
    let engine = Engine::open(disk.handle(), Arc::new(Steps { limits }), runtime(), config).unwrap();
    let mut steps: Vec<_> = (0..KEYS).map(|key| set_for_export(key, 1)).collect();
    steps.extend(["plain p", "set k1 7 2", "remove k2", "remove k3", "set k3 7 2"].map(str::to_owned));
    let entries = (2..).zip(&steps).map(|(index, steps)| submit(index, steps));
    engine.run([raise(1)].into_iter().chain(entries).collect(), 100);
    engine
}

fn set_for_export(key: u64, seed: u64) -> String {
    format!("set k{key} {} {seed}", if key.is_multiple_of(100) { BIG } else { 1_000 })
}

const KEYS: u64 = 600;

#[test]
fn an_export_has_one_state_although_more_is_overwritten_than_fits_into_memory() {
    let engine = engine_for_export(&TestDisk::default(), 150_000);
    let revision = engine.applied().revision;
    let mut expected: Vec<_> = engine
        .rows_at(revision)
        .into_iter()
        .map(|(key, value, numbers)| (key, value, Some(numbers)))
        .collect();
    expected.push(("p".to_owned(), Bytes::from_static(b"plain"), None));

    let mut export = Export::begin(&engine.core).unwrap().unwrap();
    assert_eq!(export.revision(), revision);
    engine.run(vec![submit(1_000, "plain q;plain p")], 1);
    let (mut found, mut index) = (Vec::new(), 1_000);
    // The writes begin with the rows that the export reads last.
    let mut keys = (0..KEYS).rev();
    while let Some(rows) = export.next_rows().unwrap() {
        for row in rows {
            let numbers = row.version.map(|it| [it.created, it.revision, it.number, it.tag]);
            found.push((String::from_utf8(row.key.to_vec()).unwrap(), row.value, numbers));
        }
        for key in keys.by_ref().take(60) {
            index += 1;
            let step = if key % 7 == 0 { format!("remove k{key}") } else { set_for_export(key, 3) };
            engine.run(vec![submit(index, &format!("{step};set new{key} 1 1"))], 1);
        }
    }
    assert!(engine.read_versions(|rows, _| rows.span().oldest) > revision + 300, "the history has moved on");
    found.sort();
    assert_eq!(found.len(), expected.len());
    assert!(found == expected, "the export has other rows");
}

#[test]
fn an_export_that_is_not_read_ends_before_it_takes_too_much_memory() {
    let engine = engine_for_export(&TestDisk::default(), 150_000);
    let mut export = Export::begin(&engine.core).unwrap().unwrap();
    engine.run((0..KEYS).map(|key| submit(1_000 + key, &set_for_export(key, 3))).collect(), 10);
    assert_eq!(export.next_rows().unwrap_err().kind(), io::ErrorKind::Interrupted);
}

/// The store may save the journal of the last process before this one has written anything.
#[test]
fn a_store_learns_at_the_start_that_it_may_keep_values() {
    let disk = TestDisk::default();
    let first = engine(&disk, ALL);
    first.core.apply_round(&*first.machine, &mut [raise(1)].into()).unwrap();
    first.save().unwrap();
    drop(first);
    disk.content().kept_trees.clear();
    engine(&disk, ALL);
    assert!(disk.content().kept_trees.contains("sm.0"));
}
