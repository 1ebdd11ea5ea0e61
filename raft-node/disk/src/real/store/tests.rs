//! Saves, files of the journal and space, seen from inside the store.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::Duration;

use rpc_core::random::SeededRandom;
use rpc_core::sim::{World, sweep};

use super::*;
use crate::PIECE_SIZE_MAX;
use crate::real::journal::journal_files::{self, Kind};
use crate::real::rows::limits::SEGMENT_SIZE;
use crate::real::system::lock::Lock;
use crate::real::system::os::OsFile;
use crate::sim::{SimDisk, SimDiskOptions};

fn open(folder: &Path, journal_size: u64) -> JournaledStore {
    let lock = Lock::take(folder).unwrap();
    JournaledStore::open(Engine::open(&folder.join("sled"), lock).unwrap(), folder, journal_size).unwrap()
}

/// Writes a row that has `value` from the log entry `index`, after four bytes of its own.
fn write_row(store: &dyn Store, key: &[u8], index: u64, value: &[u8]) {
    let source = LogSource { tail: Bytes::copy_from_slice(value), index, piece: None };
    store.write_from_log(&[("rows", StoreChange::Insert(key, &"head".into()))], &[source]).unwrap();
}

/// Saves all changes, and waits for it.
fn save(store: &JournaledStore) {
    store.reclaim();
    store.sync_now().unwrap();
    store.syncer.lock().unwrap().wait();
}

/// Writes only while there is spare space, as a node does on a full disk.
#[test]
fn new_rows_take_the_space_of_removed_ones() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 4 << 20);
    let file_size = || folder.path().join("sled/db").metadata().unwrap().len();
    let value = Bytes::from(vec![1; PIECE_SIZE_MAX]);
    let write = |number: u32| {
        store.write(&[("rows", StoreChange::Insert(&number.to_be_bytes(), &value))]).unwrap();
        if number.is_multiple_of(16) {
            store.sync_now().unwrap();
        }
    };
    let reclaim = || {
        save(&store);
        while store.layers.database.count_rows().unwrap() {}
    };
    (0..2_500).for_each(write);
    assert_eq!(store.spare(), 0, "nobody asked for it");
    reclaim();
    // The size of the file also depends on when sled's threads run. It grows by whole segments.
    assert!(store.spare() < SEGMENT_SIZE as u64, "nearly all of it is needed");

    store.remove_range("rows", &300u32.to_be_bytes(), None).unwrap();
    reclaim();
    let (size, spare) = (file_size(), store.spare());
    let written = (2_500..10_000).take_while(|_| store.spare() > 0).inspect(|number| write(*number)).count();
    assert!(written * PIECE_SIZE_MAX > SEGMENT_SIZE, "{written} rows, {spare} bytes were spare");
    // sled frees a segment only after its threads and all readers of this process have moved on, so on a busy machine it
    // first takes some of the three that are reserved for it. Without reuse, the file and its spare space grow without end.
    let size_max = size.next_multiple_of(SEGMENT_SIZE as u64) + 3 * SEGMENT_SIZE as u64;
    assert!(file_size() <= size_max, "it grew from {size} to {} bytes", file_size());
}

/// The power fails while the database saves a full file, and again before the next process has done it.
#[test]
fn changes_that_a_process_did_not_save_are_loaded_at_once_and_saved_later() {
    let folder = tempfile::tempdir().unwrap();
    let write = |store: &JournaledStore, number: u8| {
        store.insert("rows", &[number], &[number; 1_000]).unwrap();
        store.sync_now().unwrap();
    };
    // The first file is full after 15 groups.
    let store = open(folder.path(), 64 << 10);
    (0..20).for_each(|number| write(&store, number));
    drop(store);
    std::fs::remove_dir_all(folder.path().join("sled")).unwrap();
    let saved = |store: &JournaledStore| store.layers.database.saved().unwrap().0;
    for number in 20..23 {
        let store = open(folder.path(), 64 << 10);
        store.syncer.lock().unwrap().frozen.as_mut().unwrap().due += Duration::from_secs(3_600);
        write(&store, number);
        assert_eq!(saved(&store), 0);
        assert_eq!(store.range("rows", &[], None, 100).unwrap().len(), usize::from(number) + 1);
    }
    let store = open(folder.path(), 64 << 10);
    store.syncer.lock().unwrap().frozen.as_mut().unwrap().due = Duration::ZERO;
    write(&store, 23);
    store.syncer.lock().unwrap().wait();
    assert_eq!(saved(&store), 15);
    assert_eq!(store.range("rows", &[], None, 100).unwrap().len(), 24);
}

/// sled drops all that follows a damaged place in its file. Here that is everything.
#[test]
fn a_database_that_has_lost_many_saves_gets_them_again_one_file_at_a_time() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    store.keep_values("rows", 1);
    let rows = (0..300).map(kept_row);
    for (index, (key, value)) in (0u64..).zip(rows.clone()) {
        store.insert(LOG_TREE, &index.to_be_bytes(), &value).unwrap();
        write_row(&store, &key, index, &value);
        if index % 8 == 7 {
            store.sync_now().unwrap();
        }
    }
    store.sync_now().unwrap();
    drop(store);
    std::fs::remove_dir_all(folder.path().join("sled")).unwrap();

    let expected: Vec<_> =
        rows.map(|(key, value)| (key.into(), [b"head", &value[..]].concat().into())).collect();
    for _start in 0..2 {
        let store = open(folder.path(), 64 << 10);
        let loaded = store.sizes().unwrap().unsaved;
        assert!(loaded < 200_000, "{loaded} of 600,000 bytes are in memory");
        assert_eq!(store.range("rows", &[], None, usize::MAX).unwrap(), expected);
        while store.layers.database.count_rows().unwrap() {}
        let copied = store.sizes().unwrap().rows.unwrap();
        assert!(copied < 300_000, "{copied} of 1,200,000 bytes were copied into the database");
    }
}

/// A forced save waits for the one before it. Another thread writes in the meantime, and its sync comes next.
#[test]
fn a_write_during_a_forced_save_is_in_the_journal_after_the_next_sync() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    store.insert("rows", b"key", b"value").unwrap();
    store.reclaim();
    thread::scope(|scope| {
        let held = store.layers.database.packed.lock();
        store.sync_now().unwrap();
        store.reclaim();
        let forced = scope.spawn(|| store.sync_now());
        while store.due_save.lock().is_some() {
            thread::yield_now();
        }
        store.insert("rows", b"vote", b"written in between").unwrap();
        drop(held);
        forced.join().unwrap().unwrap();
    });
    store.sync_now().unwrap();
    let journal = ["JOURNAL.0", "JOURNAL.1"].map(|name| std::fs::read(folder.path().join(name)).unwrap());
    let value = b"written in between";
    assert!(journal.iter().any(|file| file.windows(value.len()).any(|bytes| bytes == value)));
}

#[test]
fn a_mark_that_cannot_be_synced_fails_the_store_after_the_answer() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    store.syncer.lock().unwrap().mark.file = Box::new(OsFile(std::fs::File::create("/dev/null").unwrap()));
    store.insert("rows", b"key", b"value").unwrap();
    store.sync_now().unwrap();
    assert!(store.finish_sync().is_err());
    assert!(store.sync_now().is_err() && store.get("rows", b"key").is_err());
}

/// A save that goes back would be an error of this program.
#[test]
fn a_store_whose_saving_thread_panics_fails_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    store.insert("rows", b"key", b"value").unwrap();
    save(&store);
    let mut syncer = store.syncer.lock().unwrap();
    syncer
        .save(
            Frozen { memory: Arc::default(), number: 0, last_entry: None, due: Duration::ZERO },
            Purpose::FullFile,
        )
        .unwrap();
    syncer.wait();
    let error = store.get("rows", b"key").unwrap_err().to_string();
    assert!(error.ends_with("panicked: group 0 is saved after group 1"), "{error}");
}

/// The number of the last save is marked before the first items share a row, and stays so.
#[test]
fn earlier_programs_refuse_a_database_in_which_items_share_rows() {
    let folder = tempfile::tempdir().unwrap();
    let mut marked = Vec::new();
    for start in 0..4u8 {
        let store = open(folder.path(), 64 << 10);
        if start == 1 {
            store.pack("rows", start);
        }
        if start == 2 {
            store.keep_values("rows", start);
        }
        store.insert("rows", &[start], b"value").unwrap();
        save(&store);
        marked.push(store.layers.database.saved().unwrap());
    }
    let number = |start: usize| marked[start].0;
    assert!(0 < number(0) && (1..4).all(|start| number(start - 1) < number(start)), "{marked:?}");
    let formats: Vec<Format> = marked.iter().map(|(_, format)| *format).collect();
    assert_eq!(formats, [Format::Rows, Format::Packs, Format::Values, Format::Values]);
}

/// Every fiftieth value stays, and would keep its file.
#[test]
fn files_of_the_journal_keep_values_as_long_as_there_are_enough() {
    let folder = tempfile::tempdir().unwrap();
    let value = |number: u32| number.to_be_bytes().repeat(250);
    let key = |number: u32| [&[1], &number.to_be_bytes()[..]].concat();
    let expected: Vec<u32> = (0..5_900).step_by(50).chain(5_900..6_000).collect();
    let mut store = open(folder.path(), 64 << 10);
    for number in 0..6_000 {
        store.keep_values("rows", 1);
        let entry = [&value(number)[..], b"end"].concat();
        store.insert(LOG_TREE, &u64::from(number).to_be_bytes(), &entry).unwrap();
        store.sync_now().unwrap();
        write_row(&store, &key(number), number.into(), &value(number));
        store.remove_range(LOG_TREE, &[], Some(&u64::from(number).to_be_bytes())).unwrap();
        if let Some(old) = number.checked_sub(100).filter(|old| old % 50 > 0) {
            store.remove("rows", &key(old)).unwrap();
        }
        if number % 2_000 == 1_999 {
            store.sync_now().unwrap();
            drop(store);
            store = open(folder.path(), 64 << 10);
        }
    }
    save(&store);
    let rows = store.range("rows", &[], None, usize::MAX).unwrap();
    assert_eq!(
        rows.iter().map(|(key, _)| key.to_vec()).collect::<Vec<_>>(),
        expected.iter().map(|number| key(*number)).collect::<Vec<_>>()
    );
    assert!(rows.iter().zip(&expected).all(|((_, row), number)| row[4..] == value(*number)));
    let journal = &store.layers.database.journal;
    let size = journal.sizes().unwrap().values().sum::<u64>();
    assert!(!journal.numbers(Kind::Values).is_empty(), "values were moved");
    assert!(size < 1 << 20, "{size} bytes for {} values of 1 kB", rows.len());
    while store.layers.database.count_rows().unwrap() {}
    assert!(store.sizes().unwrap().rows.unwrap() < 100_000, "the database has the values");
}

/// Returns the key and the value of a row whose value stays in the journal.
fn kept_row(number: u32) -> (Vec<u8>, Vec<u8>) {
    ([&[1], &number.to_be_bytes()[..]].concat(), number.to_be_bytes().repeat(500))
}

/// Returns a store with 2,000 such rows in about 60 files.
fn with_kept_rows(folder: &Path) -> JournaledStore {
    let store = open(folder, 64 << 10);
    store.keep_values("rows", 1);
    for number in 0..2_000 {
        let (key, value) = kept_row(number);
        store.insert("rows", &key, &value).unwrap();
        if number % 16 == 15 {
            store.sync_now().unwrap();
        }
    }
    store
}

/// Real threads, more than there are cores: a reader may pause between the row of a value and its file.
#[test]
fn readers_get_whole_values_while_their_files_are_emptied_and_reused() {
    const KEY_COUNT: u32 = 64;
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    store.keep_values("rows", 1);
    let key = |slot: u32| [&[1], &slot.to_be_bytes()[..]].concat();
    let write = |number: u32| store.insert("rows", &key(number % KEY_COUNT), &kept_row(number).1).unwrap();
    (0..KEY_COUNT).for_each(write);
    let (written, is_over) = (AtomicI64::new(KEY_COUNT.into()), AtomicBool::new(false));
    let check = |slot: u32, value: &[u8], written_before: i64| {
        let number = u32::from_be_bytes(value[..4].try_into().unwrap());
        assert_eq!((number % KEY_COUNT, value), (slot, &kept_row(number).1[..]));
        assert!(i64::from(number + KEY_COUNT) >= written_before, "{number} was replaced before the read");
    };
    let read = |first: u32| {
        for slot in (first..).map(|count| count % KEY_COUNT).take_while(|_| !is_over.load(Ordering::Relaxed))
        {
            let before = written.load(Ordering::Acquire);
            check(slot, &store.get("rows", &key(slot)).unwrap().unwrap(), before);
            let rows = store.range("rows", &key(slot), None, 8).unwrap();
            assert_eq!(rows.len(), 8.min(KEY_COUNT - slot) as usize);
            (slot..).zip(rows).for_each(|(slot, (_, value))| check(slot, &value, before));
        }
    };
    thread::scope(|scope| {
        for first in 0..8 {
            scope.spawn(move || read(8 * first));
        }
        let writer = scope.spawn(|| {
            for number in KEY_COUNT..sweep::pick(1_100, 3_000) {
                write(number);
                written.store(i64::from(number) + 1, Ordering::Release);
                if number % 16 == 15 {
                    store.sync_now().unwrap();
                }
                if number % 500 == 0 {
                    store.reclaim();
                }
            }
        });
        let ended = writer.join();
        is_over.store(true, Ordering::Relaxed);
        ended.unwrap();
    });
}

/// Returns the size of the journal beyond its two empty files.
fn journal_size(store: &JournaledStore) -> u64 {
    store.layers.database.journal.sizes().unwrap().values().sum::<u64>() - 2 * (64 << 10)
}

/// Waits as a node does: without ending the work that follows a save.
fn finish_reclaiming(store: &JournaledStore) {
    store.sync_now().unwrap();
    while store.value_space().unwrap().is_reclaiming {
        thread::yield_now();
    }
}

/// No file becomes empty, and fewer than half of the items of a pack may be removed.
#[test]
fn the_space_of_values_that_are_removed_evenly_is_given_back() {
    for removed_of_ten in [2, 5, 9] {
        let folder = tempfile::tempdir().unwrap();
        let store = with_kept_rows(folder.path());
        let (removed, left): (Vec<u32>, Vec<u32>) =
            (0..2_000).partition(|number| number % 10 < removed_of_ten);
        for number in removed {
            store.remove("rows", &kept_row(number).0).unwrap();
        }
        let left_size = left.len() as u64 * 2_000;

        store.save_removals();
        finish_reclaiming(&store);
        let space = store.value_space().unwrap();
        assert_eq!((space.used, space.unused), (left_size, journal_size(&store) - left_size));

        store.reclaim();
        finish_reclaiming(&store);
        // Each file has a head of 4 KiB.
        let size = journal_size(&store);
        assert!(size < left_size * 115 / 100, "{size} bytes for {left_size}");
        drop(store);

        let rows = open(folder.path(), 64 << 10).range("rows", &[], None, usize::MAX).unwrap();
        let rows: Vec<_> = rows.into_iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
        assert!(rows == left.into_iter().map(kept_row).collect::<Vec<_>>(), "{removed_of_ten} of ten");
    }
}

/// Each full file interrupts the work, and each write leaves more outdated data.
#[test]
fn giving_space_back_ends_while_writes_go_on() {
    let folder = tempfile::tempdir().unwrap();
    let store = with_kept_rows(folder.path());
    for number in (0..2_000).step_by(4) {
        store.remove("rows", &kept_row(number).0).unwrap();
    }
    store.reclaim();
    store.sync_now().unwrap();
    let mut next = 2_000;
    while store.value_space().unwrap().is_reclaiming {
        assert!(next < 10_000, "it does not end");
        let (key, value) = kept_row(next);
        store.insert("rows", &key, &value).unwrap();
        store.remove("rows", &kept_row(next - 1_500).0).unwrap();
        let (key, value) = kept_row(1 + next % 100 * 4);
        assert_eq!(store.get("rows", &key).unwrap().unwrap(), value);
        store.sync_now().unwrap();
        next += 1;
    }
}

/// The state follows the log, so a file can become full between an entry and its row.
#[test]
fn a_value_whose_entry_is_in_the_file_before_is_written_once() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    let next_file = |store: &JournaledStore| {
        store.keep_values("rows", 1);
        store.reclaim();
        store.sync_now().unwrap();
    };
    // The second save finds that programs which do not know references refuse the database.
    for _ in 0..2 {
        store.insert("rows", &[0], b"value").unwrap();
        next_file(&store);
        store.syncer.lock().unwrap().wait();
    }
    let value: Bytes = (0..2_000u16).flat_map(u16::to_be_bytes).collect();
    store.insert(LOG_TREE, &7u64.to_be_bytes(), &value).unwrap();
    let held = store.layers.database.packed.lock();
    store.reclaim();
    store.sync_now().unwrap();
    write_row(&store, &[1], 7, &value);
    store.remove_range(LOG_TREE, &[], None).unwrap();
    store.sync_now().unwrap();
    let files = journal_files::paths(folder.path()).unwrap();
    let found = |path: &PathBuf| {
        std::fs::read(path).unwrap().windows(value.len()).filter(|bytes| *bytes == value).count()
    };
    assert_eq!(files.iter().map(found).sum::<usize>(), 1);
    // The save removes files.
    drop(held);
    drop(store);

    let store = open(folder.path(), 64 << 10);
    for number in 0..10 {
        assert_eq!(store.get("rows", &[1]).unwrap().unwrap()[4..], value[..], "after {number} files");
        store.insert("rows", &[2], &[number; PIECE_SIZE_MAX]).unwrap();
        next_file(&store);
    }
}

/// A save that began with the full file would take the entries out of memory before their rows are written.
#[test]
fn a_full_file_is_saved_when_the_state_has_passed_its_entries() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    store.keep_values("rows", 1);
    store.insert("rows", &[0], b"value").unwrap();
    store.reclaim();
    store.sync_now().unwrap();
    let value = Bytes::from(vec![7; PIECE_SIZE_MAX]);
    // The third entry fills the file.
    for index in 0..4u64 {
        store.insert(LOG_TREE, &index.to_be_bytes(), &value).unwrap();
        store.sync_now().unwrap();
        store.syncer.lock().unwrap().frozen.iter_mut().for_each(|it| it.due += FROZEN_TIME_MAX * 1_000);
    }
    let waits = [2, 3].map(|index| {
        write_row(&store, &[1, index as u8], index, &value[4..]);
        assert!(store.layers.read().unwrap().group.bytes.len() < 100, "the value is written again");
        store.sync_now().unwrap();
        store.syncer.lock().unwrap().frozen.is_some()
    });
    assert_eq!(waits, [true, false]);
}

/// One client with small values fills a page with each of them.
#[test]
fn few_values_keep_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    store.remove_range(LOG_TREE, &[], None).unwrap();
    for number in 0..300u32 {
        store.keep_values("rows", 1);
        store.insert("rows", &[&[1], &number.to_be_bytes()[..]].concat(), &[1; 300]).unwrap();
        store.sync_now().unwrap();
    }
    store.syncer.lock().unwrap().wait();
    assert_eq!(store.layers.database.journal.numbers(Kind::Groups).len(), 2);
    assert_eq!(store.range("rows", &[], None, usize::MAX).unwrap().len(), 300);
}

/// A journal file is full after about 15 rows.
#[test]
fn removals_reach_the_database_together() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    let saved = |store: &JournaledStore| {
        store.syncer.lock().unwrap().wait();
        store.layers.database.range("rows", &[], None).unwrap().count()
    };
    let kept = |store: &JournaledStore| store.range("rows", &[], None, usize::MAX).unwrap().len();
    let mut counts = BTreeSet::new();
    for number in 0..600u32 {
        store.insert("rows", &number.to_be_bytes(), &[1; 1_000]).unwrap();
        if let Some(old) = number.checked_sub(100) {
            store.remove("rows", &old.to_be_bytes()).unwrap();
        }
        store.sync_now().unwrap();
        if number >= 200 {
            assert_eq!(kept(&store), 100);
            counts.insert(saved(&store));
        }
    }
    let (least, most) = (counts.first().copied(), counts.last().copied());
    assert!(least == Some(100) && most > Some(130) && most < Some(160), "{counts:?}");
    drop(store);

    let store = open(folder.path(), 64 << 10);
    assert_eq!(kept(&store), 100);
    store.reclaim();
    store.sync_now().unwrap();
    assert_eq!((kept(&store), saved(&store)), (100, 100));
}

/// A sync of a page that was never written takes much longer.
#[test]
fn small_groups_write_the_pages_behind_them_within_their_file() {
    const KIB: usize = 1024;
    for (file_size, row_count, zeros_end) in [(1_024, 1, 264), (100, 1, 100), (1_024, 40, 0)] {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), (file_size * KIB) as u64);
        let path = folder.path().join("JOURNAL.0");
        let mut content = std::fs::read(&path).unwrap();
        content[64 * KIB..].fill(0xff);
        std::fs::write(&path, content).unwrap();
        (0..row_count).for_each(|row| store.insert("rows", &[row], &[1; KIB]).unwrap());
        store.sync_now().unwrap();
        let content = std::fs::read(&path).unwrap();
        let untouched = content.iter().rev().take_while(|byte| **byte == 0xff).count();
        assert_eq!((content.len(), untouched), (file_size * KIB, (file_size - zeros_end.max(64)) * KIB));
    }
}

#[test]
fn a_range_that_ends_at_the_empty_key_removes_nothing_after_a_restart_either() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path(), 64 << 10);
    store.insert("rows", b"key", b"value").unwrap();
    store.remove_range("rows", &[], Some(&[])).unwrap();
    store.sync_now().unwrap();
    drop(store);
    assert!(open(folder.path(), 64 << 10).get("rows", b"key").unwrap().is_some());
}

/// Writes what a node writes between two saves: log entries and their versions, a plain row, and removals of
/// all kinds. `round` counts the saves.
fn write_round(store: &dyn Store, round: u32) {
    let key = |number: u32| [&[1], &number.to_be_bytes()[..]].concat();
    let index = |number: u32| u64::from(number).to_be_bytes();
    for number in 10 * round..10 * (round + 1) {
        let value = Bytes::from(number.to_be_bytes().repeat(if round.is_multiple_of(2) { 500 } else { 50 }));
        store.insert(LOG_TREE, &index(number), &value).unwrap();
        write_row(store, &key(number), number.into(), &value);
    }
    for old in (0..10 * round).filter(|old| old % 10 > 0 && old % 3 == round % 3) {
        store.remove("rows", &key(old)).unwrap();
    }
    store.insert("rows", &[0], &round.to_be_bytes()).unwrap();
    store.remove_range(LOG_TREE, &[], Some(&index(10 * round + 5))).unwrap();
    store.remove_range(&format!("other.{}", round % 2), &[], None).unwrap();
    store.insert(&format!("other.{}", (round + 1) % 2), &[0], b"value").unwrap();
}

/// The folder has one of the earlier formats, or today's. Every save is one on a full disk, which moves
/// values.
#[test]
fn a_save_that_stops_after_any_write_is_repeated_in_folders_of_every_format() {
    let all = |store: &dyn Store| -> Vec<_> {
        let items = |tree: String| (store.range(&tree, &[], None, usize::MAX).unwrap(), tree);
        store.trees().unwrap().into_iter().map(items).collect()
    };
    let formats: [fn(&dyn Store); 3] = [|_| (), |it| it.pack("rows", 1), |it| it.keep_values("rows", 1)];
    let stride = sweep::pick(5, 1);
    for (format, begin) in formats.into_iter().enumerate() {
        let stopped = (0..).step_by(stride).take_while(|count| {
            let folder = tempfile::tempdir().unwrap();
            let model = SimDisk::new(SeededRandom::new(1), SimDiskOptions::default());
            let model = model.open(&World::new(1).observer()).store;
            let mut store = open(folder.path(), 16 << 10);
            let left = Arc::new(AtomicI64::new(*count));
            for round in 0..7 {
                if round < 5 {
                    begin(&store)
                } else {
                    store.keep_values("rows", 1)
                }
                if round == 5 {
                    store.layers.database.usage.lock().writes_left = Some(Arc::clone(&left));
                }
                write_round(&*model, round);
                write_round(&store, round);
                save(&store);
                if round >= 5 {
                    drop(store);
                    store = open(folder.path(), 16 << 10);
                    assert_eq!(all(&store), all(&*model), "format {format}, {count} writes, round {round}");
                }
            }
            left.load(Ordering::Relaxed) < 0
        });
        assert!(stopped.count() * stride > 10, "format {format}");
    }
}
