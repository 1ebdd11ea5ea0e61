//! Conformance test that both adapters share, and failures that only the real one must withstand.

mod alone;
mod crashes;
mod sled_damage;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use rpc_core::random::SeededRandom;
use rpc_core::sim::{World, sweep};

use self::alone::is_alone;
use super::real::{self, NewFolder, OpenError};
use super::sim::{SimDisk, SimDiskOptions};
use super::{Disk, KEY_SIZE_MAX, PIECE_SIZE_MAX, Store, StoreChange};

type Model = BTreeMap<(String, Vec<u8>), Vec<u8>>;

/// Performs random operations on the store and on the model. Every read must return the same result.
fn agree(store: &dyn Store, model: &mut Model, random: &mut SeededRandom, operations: usize) {
    for _ in 0..operations {
        let tree = ["a", "b", "log"][random.below(3) as usize].to_owned();
        let key: Vec<u8> = (0..random.between(1, 3)).map(|_| random.below(4) as u8).collect();
        match random.below(10) {
            0..4 => {
                let value = vec![random.below(256) as u8; random.below(300) as usize];
                store.insert(&tree, &key, &value).unwrap();
                model.insert((tree, key), value);
            }
            4..6 => {
                store.remove(&tree, &key).unwrap();
                model.remove(&(tree, key));
            }
            6 => {
                let expected = model.get(&(tree.clone(), key.clone())).map(Vec::as_slice);
                assert_eq!(store.get(&tree, &key).unwrap().as_deref(), expected);
            }
            7 if random.chance(300_000) => {
                let to = vec![random.below(9) as u8];
                let to = random.chance(700_000).then_some(to.as_slice());
                store.remove_range(&tree, &key, to).unwrap();
                let inside = |found: &Vec<u8>| *found >= key && to.is_none_or(|to| found.as_slice() < to);
                model.retain(|(name, found), _| *name != tree || !inside(found));
            }
            8 if random.chance(300_000) => {
                let keys =
                    [vec![random.below(8) as u8], vec![random.below(8) as u8], vec![random.below(8) as u8]];
                let value = Bytes::from(vec![random.below(256) as u8; random.below(300) as usize]);
                store
                    .write(&[
                        (&tree, StoreChange::Insert(&keys[0], &value)),
                        ("b", StoreChange::RemoveRange(&keys[1], Some(&keys[2]))),
                        (&tree, StoreChange::Remove(&key)),
                        ("a", StoreChange::Insert(&keys[2], &value)),
                    ])
                    .unwrap();
                model.insert((tree.clone(), keys[0].clone()), value.to_vec());
                model.retain(|(name, found), _| name != "b" || *found < keys[1] || *found >= keys[2]);
                model.remove(&(tree, key));
                model.insert(("a".to_owned(), keys[2].clone()), value.to_vec());
            }
            8 => {
                let (to, limit) = (vec![random.below(9) as u8], random.below(10) as usize);
                let to = random.chance(700_000).then_some(to.as_slice());
                let inside = |found: &Vec<u8>| *found >= key && to.is_none_or(|to| found.as_slice() < to);
                let expected: Vec<(Vec<u8>, Vec<u8>)> = model
                    .iter()
                    .filter(|((name, found), _)| *name == tree && inside(found))
                    .map(|((_, key), value)| (key.clone(), value.clone()))
                    .take(limit)
                    .collect();
                let found = store.range(&tree, &key, to, limit).unwrap();
                let found: Vec<_> = found.iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
                assert_eq!(found, expected);
            }
            _ if random.chance(100_000) => {
                store.remove_range(&tree, &[], None).unwrap();
                model.retain(|(name, _), _| *name != tree);
            }
            _ => {
                let mut names: Vec<&str> = model.keys().map(|(name, _)| name.as_str()).collect();
                names.dedup();
                assert_eq!(store.trees().unwrap(), names);
            }
        }
    }
}

#[test]
fn the_simulated_store_does_what_the_model_does() {
    let world = World::new(1);
    let disk = SimDisk::new(SeededRandom::new(1), SimDiskOptions::default()).open(&world.observer());
    agree(&*disk.store, &mut Model::new(), &mut SeededRandom::new(2), 20_000);
}

/// The journal files are full after every group, after several, and never. Some items share rows.
#[test]
fn the_real_store_does_what_the_model_does_also_after_it_was_opened_again() {
    let mut random = SeededRandom::new(3);
    for journal_size in [4_096, 100_000, 1 << 24] {
        let folder = tempfile::tempdir().unwrap();
        let mut model = Model::new();
        for starts in 0..6 {
            let disk = real::open_with(folder.path(), journal_size).unwrap();
            // Items of older programs have rows of their own.
            if starts > 1 {
                disk.store.pack("a", 2);
                disk.store.pack("b", 1);
            }
            if starts > 2 {
                disk.store.keep_values("a", 2);
                disk.store.keep_values("b", 0);
            }
            for _ in 0..sweep::pick(10, 30) {
                agree(&*disk.store, &mut model, &mut random, 100);
                sync(&disk.store);
            }
        }
    }
}

fn sync(store: &Arc<dyn Store>) {
    let store = Arc::clone(store);
    World::new(1).run(async move { store.sync().await.unwrap() });
}

/// Performs the same steps with both file adapters.
async fn use_files(disk: Disk) -> io::Result<()> {
    let files = disk.files;
    files.create("one")?;
    files.write("one", 0, b"hello")?;
    files.write("one", 8, b"world")?;
    files.sync("one").await?;
    assert_eq!(files.size("one")?, 13);
    assert_eq!(files.read("one", 0, 100)?, Bytes::from_static(b"hello\0\0\0world"));
    assert_eq!(files.read("one", 10, 2)?, Bytes::from_static(b"rl"));
    assert_eq!(files.read("one", 50, 2)?, Bytes::new());
    files.rename("one", "two")?;
    files.sync_directory().await?;
    assert_eq!(files.list()?, ["two"]);
    assert_eq!(files.size("one").unwrap_err().kind(), io::ErrorKind::NotFound);
    files.create("two")?;
    assert_eq!(files.size("two")?, 0);
    files.remove("two")?;
    files.remove("two")?;
    assert!(files.list()?.is_empty());
    Ok(())
}

#[test]
fn both_directories_do_the_same() {
    let folder = tempfile::tempdir().unwrap();
    let real = real::open(folder.path()).unwrap();
    let world = World::new(1);
    let simulated = SimDisk::new(SeededRandom::new(1), SimDiskOptions::default()).open(&world.observer());
    world.run(async move {
        use_files(simulated).await.unwrap();
        use_files(real).await.unwrap();
    });
}

#[test]
fn a_folder_in_use_is_refused_and_free_again_later() {
    let folder = tempfile::tempdir().unwrap();
    let disk = real::open(folder.path()).unwrap();
    assert!(matches!(real::open(folder.path()), Err(OpenError::InUse { .. })));
    drop(disk);
    assert!(real::open(folder.path()).is_ok());
}

/// The size is not checked at the second start, when the folder contains data.
#[test]
fn a_disk_that_is_too_small_is_refused_at_the_first_start() {
    let folder = tempfile::tempdir().unwrap();
    let refused = real::open_with(folder.path(), 1 << 60).map(drop).unwrap_err();
    assert!(matches!(refused, OpenError::TooSmall { needed, total, .. } if needed > total), "{refused}");
    assert!(refused.to_string().contains("a new node needs 2199023"), "{refused}");
    assert!(!folder.path().join("sled").exists());
    drop(real::open(folder.path()).unwrap());
    // The files exist now, so the requested size no longer matters.
    assert!(real::open_with(folder.path(), 1 << 60).is_ok());
}

/// Returns all files in `folder` and its subfolders.
fn files_below(folder: &Path) -> Vec<PathBuf> {
    let (mut files, mut folders) = (Vec::new(), vec![folder.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { folders.push(path) } else { files.push(path) }
        }
    }
    files
}

/// This also applies to the folder of an earlier version, whose files every user could read.
#[test]
fn only_the_owner_can_read_what_clients_wrote() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let disk = real::open(folder.path()).unwrap();
        disk.files.create("1-1-1.snap").unwrap();
        let files = files_below(folder.path());
        assert!(files.iter().any(|file| file.ends_with("sled/db")) && files.len() >= 7, "{files:?}");
        for file in files {
            let mode = fs::metadata(&file).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{}: {mode:o}", file.display());
            fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
        }
    }
}

#[test]
fn a_half_written_snapshot_of_sled_does_not_brick_the_folder() {
    let folder = tempfile::tempdir().unwrap();
    let disk = real::open(folder.path()).unwrap();
    disk.store.insert("rows", b"key", b"value").unwrap();
    sync(&disk.store);
    drop(disk);
    fs::write(folder.path().join("sled/snap.00000000DEADBEEF.generating"), b"torn").unwrap();
    let disk = real::open(folder.path()).unwrap();
    assert_eq!(disk.store.get("rows", b"key").unwrap(), Some(Bytes::from_static(b"value")));
}

#[test]
fn a_database_that_sled_cannot_read_is_reported_as_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let disk = real::open(folder.path()).unwrap();
    disk.store.insert("rows", b"key", b"value").unwrap();
    drop(disk);
    fs::write(folder.path().join("sled/conf"), [0xa5; 100]).unwrap();
    fs::remove_file(folder.path().join("sled/db")).unwrap();
    assert!(matches!(real::open(folder.path()), Err(OpenError::Damaged { .. })));
}

/// Creates a folder with fifty rows, each synced separately.
fn fifty_syncs(journal_size: u64) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let disk = real::open_with(folder.path(), journal_size).unwrap();
    for number in 0..50u8 {
        disk.store.insert("rows", &[number], &[number; 100]).unwrap();
        sync(&disk.store);
    }
    folder
}

/// Flips a bit in `file`, in the last occurrence of row `number` of [`fifty_syncs`].
fn damage(file: &Path, number: u8) {
    let mut bytes = fs::read(file).unwrap();
    let at = bytes.windows(100).rposition(|window| window == [number; 100]).unwrap();
    bytes[at] ^= 1;
    fs::write(file, &bytes).unwrap();
}

#[track_caller]
fn assert_damaged(folder: &Path) {
    let error = real::open(folder).map(drop).unwrap_err();
    assert!(matches!(&error, OpenError::Damaged { .. }), "{error}");
}

#[test]
fn a_damaged_group_of_the_journal_is_reported_whether_another_one_follows_or_not() {
    for number in [1, 20, 49] {
        let folder = fifty_syncs(1 << 24);
        damage(&folder.path().join("JOURNAL.0"), number);
        assert_damaged(folder.path());
    }
}

#[test]
fn a_flipped_bit_in_the_head_of_a_journal_file_is_corrected() {
    // In the magic, the salt and the checksum.
    for offset in [3, 10, 18] {
        let folder = fifty_syncs(1 << 20);
        let path = folder.path().join("JOURNAL.0");
        let mut bytes = fs::read(&path).unwrap();
        bytes[offset] ^= 4;
        fs::write(&path, &bytes).unwrap();

        let store = real::open_with(folder.path(), 1 << 20).unwrap().store;
        assert_eq!(store.range("rows", &[], None, 100).unwrap().len(), 50);
        let scrubbed = (0..).map_while(|position| store.scrub_file(position).unwrap());
        assert_eq!(scrubbed.flat_map(|file| file.rewritten).collect::<Vec<_>>(), ["the head of JOURNAL.0"]);
    }
}

#[test]
fn a_journal_that_is_gone_is_reported_as_damage() {
    // In the second case, the file was filled twice, and its contents were saved each time.
    for journal_size in [1 << 24, 80_000] {
        let folder = fifty_syncs(journal_size);
        fs::remove_file(folder.path().join("JOURNAL.0")).unwrap();
        assert_damaged(folder.path());
    }
}

/// Returns a folder whose rows 0 to 199 are saved, and have their values in files of the journal.
fn with_values_in_the_journal() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let store = real::open_with(folder.path(), 64 << 10).unwrap().store;
    store.keep_values("rows", 1);
    for number in 0..200u8 {
        store.insert("rows", &[1, number], &[number; 4_000]).unwrap();
        sync(&store);
    }
    store.reclaim();
    sync(&store);
    folder
}

/// Returns the paths and contents of the journal files.
fn journal_files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let is_journal = |path: &PathBuf| path.file_stem().is_some_and(|stem| stem == "JOURNAL");
    files_below(folder)
        .into_iter()
        .filter(is_journal)
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

#[test]
fn a_journal_file_with_saved_values_that_is_missing_or_cut_is_named_at_the_start() {
    let folder = with_values_in_the_journal();
    let has_value = |(_, content): &(PathBuf, Vec<u8>)| content.windows(100).any(|bytes| bytes == [20; 100]);
    let (path, content) = journal_files(folder.path()).into_iter().find(has_value).unwrap();
    let name = path.file_name().unwrap().to_str().unwrap();
    let refusal = || real::open(folder.path()).map(drop).unwrap_err().to_string();
    fs::remove_file(&path).unwrap();
    assert!(refusal().contains(&format!("is damaged: the file {name} is missing")), "{}", refusal());
    fs::write(&path, &content[..5_000]).unwrap();
    assert!(refusal().contains(&format!("is damaged: the file {name} is too short")), "{}", refusal());
    fs::write(&path, content).unwrap();
    let store = real::open(folder.path()).unwrap().store;
    assert_eq!(store.get("rows", &[1, 20]).unwrap().unwrap(), vec![20; 4_000]);
}

#[test]
fn crashes_in_the_first_write_of_several_fresh_files_are_no_damage() {
    let folder = with_values_in_the_journal();
    let write = |value: u8| {
        let store = real::open_with(folder.path(), 64 << 10).unwrap().store;
        store.insert("rows", b"new", &[value; 100]).unwrap();
        sync(&store);
    };
    let mark = fs::read(folder.path().join("SYNCED")).unwrap();
    for value in 240..245 {
        write(value);
        let has_value =
            |(_, content): &(PathBuf, Vec<u8>)| content.windows(100).any(|bytes| bytes == [value; 100]);
        damage(&journal_files(folder.path()).into_iter().find(has_value).unwrap().0, value);
        fs::write(folder.path().join("SYNCED"), &mark).unwrap();
    }
    write(250);
    let store = real::open_with(folder.path(), 64 << 10).unwrap().store;
    assert_eq!(store.get("rows", b"new").unwrap().unwrap(), vec![250; 100]);
}

#[test]
fn a_read_without_a_free_descriptor_fails_alone() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    if !is_alone() {
        return;
    }
    let folder = with_values_in_the_journal();
    let store = real::open(folder.path()).unwrap().store;
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
    let read = store.get("rows", &[1, 20]);
    setrlimit(Resource::Nofile, limit).unwrap();
    assert!(read.is_err());
    assert_eq!(store.get("rows", &[1, 20]).unwrap().unwrap(), vec![20; 4_000]);
    sync(&store);
}

/// The incomplete newest group after a crash is not damage, whatever the pages contained before.
#[test]
fn a_torn_end_of_the_journal_is_no_damage() {
    for journal_size in [1 << 24, 30_000] {
        let folder = fifty_syncs(journal_size);
        let journal = [0, 1].map(|file| folder.path().join(format!("JOURNAL.{file}")));
        let contents = || journal.each_ref().map(|path| fs::read(path).unwrap());
        let before = contents();
        let mark = fs::read(folder.path().join("SYNCED")).unwrap();
        let disk = real::open_with(folder.path(), journal_size).unwrap();
        for number in 0..90u8 {
            disk.store.insert("rows", &[50, number], &[77; 100]).unwrap();
        }
        sync(&disk.store);
        drop(disk);
        let written = contents();
        // Pages of the last group. Each of them in turn keeps its earlier contents.
        let mut changed = Vec::new();
        for file in 0..2 {
            let pages = before[file].chunks(4_096).zip(written[file].chunks(4_096)).enumerate();
            changed.extend(pages.filter(|(_, (old, new))| old != new).map(|(page, _)| (file, page * 4_096)));
        }
        assert!(changed.len() >= 2, "the group has several pages");
        for (file, at) in changed {
            let mut torn = written.clone();
            torn[file][at..at + 4_096].copy_from_slice(&before[file][at..at + 4_096]);
            for (path, content) in journal.iter().zip(&torn) {
                fs::write(path, content).unwrap();
            }
            fs::write(folder.path().join("SYNCED"), &mark).unwrap();
            let disk = real::open_with(folder.path(), journal_size).unwrap();
            assert_eq!(disk.store.range("rows", &[], None, usize::MAX).unwrap().len(), 50);
        }
    }
}

/// sled alone opens this database without an error, but with some rows missing. The journal no longer
/// contains them.
#[test]
fn a_lost_end_of_the_database_is_reported_as_damaged() {
    // Each group fills a journal file, so all but the last two are only in the database.
    let folder = fifty_syncs(4_096);
    let database = folder.path().join("sled/db");
    damage(&database, 40);
    // A snapshot written by sled would hide the damage.
    for entry in fs::read_dir(folder.path().join("sled")).unwrap() {
        let path = entry.unwrap().path();
        if path.file_name().unwrap().to_string_lossy().starts_with("snap.") {
            fs::remove_file(path).unwrap();
        }
    }
    assert_damaged(folder.path());
}

/// Loading much data between two syncs needs only as much memory as the groups that are written in the
/// meantime.
#[test]
fn much_between_two_syncs_is_all_there() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let disk = real::open_with(folder.path(), 1 << 20).unwrap();
        for number in 0..1_500u32 {
            disk.store.insert("rows", &number.to_be_bytes(), &[number as u8; 16_000]).unwrap();
        }
        sync(&disk.store);
        let rows = disk.store.range("rows", &[], None, usize::MAX).unwrap();
        assert!(rows.iter().zip(0u32..).all(|((_, value), number)| value[..] == [number as u8; 16_000]));
        assert_eq!(rows.len(), 1_500);
        disk.store.remove_range("rows", &[], None).unwrap();
        sync(&disk.store);
    }
}

#[test]
fn items_at_their_limits_make_no_blobs() {
    let folder = tempfile::tempdir().unwrap();
    let disk = real::open(folder.path()).unwrap();
    // Adjacent keys that differ only at their end, in pairs that differ at their beginning. sled cannot
    // shorten the separators of such keys.
    for number in 0..sweep::pick(600, 2_000_u32) {
        let mut key = number.to_be_bytes().to_vec();
        key.resize(KEY_SIZE_MAX, 7);
        disk.store.insert("rows", &key, &[1; PIECE_SIZE_MAX]).unwrap();
        *key.last_mut().unwrap() = 8;
        disk.store.insert("rows", &key, &[1; PIECE_SIZE_MAX]).unwrap();
    }
    sync(&disk.store);
    drop(disk);
    let blobs = folder.path().join("sled/blobs");
    assert_eq!(fs::read_dir(blobs).map_or(0, Iterator::count), 0);
}

#[test]
fn an_item_above_the_limits_is_refused_and_nothing_else_happens() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::new(1);
    let simulated = SimDisk::new(SeededRandom::new(1), SimDiskOptions::default()).open(&world.observer());
    for disk in [real::open(folder.path()).unwrap(), simulated] {
        let refused = |key: usize, value: usize| {
            let result = disk.store.insert("t", &vec![1; key], &vec![1; value]);
            result.is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput)
        };
        assert!(refused(KEY_SIZE_MAX + 1, 0));
        assert!(refused(1, PIECE_SIZE_MAX + 1));
        assert!(!refused(KEY_SIZE_MAX, PIECE_SIZE_MAX));
        assert_eq!(disk.store.range("t", &[], None, 10).unwrap().len(), 1);
    }
}

/// A killed process has reported every synced write. Only this shows that the store contains at least those
/// writes, and no partial one.
#[test]
fn a_killed_process_loses_nothing_that_was_synced() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..3 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "tests::writes_until_it_is_killed", "--nocapture"])
            .env(FOLDER_OF_CHILD, folder.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let synced = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .filter_map(|line| line.unwrap().split_once("synced ").map(|(_, number)| number.parse().unwrap()))
            .nth(100);
        child.kill().unwrap();
        child.wait().unwrap();
        let synced: u64 = synced.expect("the child writes until it is killed");
        let disk = real::open(folder.path()).unwrap();
        let rows = |tree| disk.store.range(tree, &[], None, usize::MAX).unwrap();
        let numbers = |rows: &[(Bytes, Bytes)]| -> Vec<u64> {
            rows.iter().map(|(key, _)| u64::from_be_bytes(key[..].try_into().unwrap())).collect()
        };
        let (first, second) = (numbers(&rows("first")), numbers(&rows("second")));
        assert!(second.len() as u64 >= synced, "{} rows, {synced} synced", second.len());
        assert_eq!(first, (0..first.len() as u64).collect::<Vec<_>>(), "no holes");
        // The second tree is written after the first one, row by row.
        assert!(first.len() - second.len() <= 1 && first.starts_with(&second));
    }
}

/// Child process of the test above. Does nothing unless its folder is set.
#[test]
fn writes_until_it_is_killed() {
    let Some(folder) = std::env::var_os(FOLDER_OF_CHILD) else { return };
    let store = real::open(folder.as_ref()).unwrap().store;
    let from = store.range("second", &[], None, usize::MAX).unwrap().len() as u64;
    for number in from..u64::MAX {
        for tree in ["first", "second"] {
            store.insert(tree, &number.to_be_bytes(), &[number as u8; 3_000]).unwrap();
        }
        if number % 7 == 0 {
            sync(&store);
            println!("synced {}", number + 1);
        }
    }
}

const FOLDER_OF_CHILD: &str = "RAFT_NODE_TEST_FOLDER";

#[test]
fn a_folder_counts_once_it_is_finished_and_is_begun_anew_until_then() {
    let above = tempfile::tempdir().unwrap();
    let folder = above.path().join("new/data");
    for number in 0..3u8 {
        let made = NewFolder::make(&folder).unwrap();
        assert!(matches!(real::open(&folder), Err(OpenError::InUse { .. })));
        assert!(
            made.disk().store.trees().unwrap().is_empty(),
            "attempt {number} finds nothing of the one before"
        );
        assert_eq!(made.disk().files.list().unwrap(), Vec::<String>::new());
        made.disk().store.insert("log", b"key", &[number]).unwrap();
        made.disk().files.create("file").unwrap();
        sync(&made.disk().store);
        if number == 2 {
            made.finish().unwrap();
        } else {
            drop(made);
            for opened in [real::open(&folder), real::open_existing(&folder)] {
                assert!(matches!(opened, Err(OpenError::Unfinished { .. })));
            }
        }
    }
    let disk = real::open(&folder).unwrap();
    assert_eq!(disk.store.get("log", b"key").unwrap(), Some(Bytes::from_static(&[2])));
    drop(disk);
    let refused = NewFolder::make(&folder).map(drop).unwrap_err();
    assert!(refused.to_string().contains("nothing is overwritten"), "{refused}");
    assert!(real::open(&folder).is_ok());
}

/// Shows why the first rule exists, and fails once a newer sled no longer needs it: a transaction blocks
/// every reader of every database in the process.
#[test]
fn a_transaction_of_sled_holds_up_readers_of_other_databases() {
    if !is_alone() {
        return;
    }
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [one, other] = folders.each_ref().map(|folder| sled::open(folder.path()).unwrap());
    other.insert("key", "value").unwrap();
    let (enter, entered) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    let (tell, read) = mpsc::channel();
    std::thread::scope(|scope| {
        // Dropped with this closure, however it ends. This also ends the transaction.
        let release = release;
        scope.spawn(move || {
            #[expect(clippy::disallowed_methods, reason = "shows why it is disallowed")]
            let done = one.transaction(|_| {
                enter.send(()).unwrap();
                let _ = released.recv();
                Ok::<_, sled::transaction::ConflictableTransactionError>(())
            });
            done.unwrap();
        });
        entered.recv().unwrap();
        scope.spawn(|| tell.send(other.get("key").unwrap()).unwrap());
        let waited = read.recv_timeout(Duration::from_millis(300));
        assert!(waited.is_err(), "sled has no lock of the process any more");
        drop(release);
        assert_eq!(read.recv().unwrap().unwrap(), "value");
    });
}

/// Reads continue while a sync is in progress. The test counts the syncs during which a hundred reads began
/// and ended, because a sync that held a lock would still let a few reads pass before it takes the lock.
#[test]
fn reads_do_not_wait_for_a_sync() {
    let folder = tempfile::tempdir().unwrap();
    let disk = real::open(folder.path()).unwrap();
    disk.store.insert("rows", b"key", b"value").unwrap();
    // Odd during a sync.
    let phase = AtomicU64::new(0);
    let passed = std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..SYNCS {
                for number in 0..400u32 {
                    disk.store.insert("rows", &number.to_be_bytes(), &[1; 16_000]).unwrap();
                }
                phase.fetch_add(1, Ordering::SeqCst);
                disk.store.sync().now_or_never().expect("it blocks").unwrap();
                phase.fetch_add(1, Ordering::SeqCst);
            }
        });
        let (mut passed, mut reads, mut last) = (0, 0, 0);
        while last < 2 * SYNCS {
            assert_eq!(disk.store.get("rows", b"key").unwrap(), Some(Bytes::from_static(b"value")));
            let now = phase.load(Ordering::SeqCst);
            reads = if now == last { reads + 1 } else { 0 };
            passed += u64::from(now % 2 == 1 && reads == 100);
            last = now;
        }
        passed
    });
    assert!(passed > SYNCS / 2, "{passed} of {SYNCS} syncs let readers by");
}

/// Number of syncs in the test above.
const SYNCS: u64 = 20;
