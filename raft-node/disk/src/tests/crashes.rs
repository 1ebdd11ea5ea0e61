//! The real store against a model: threads use it in every way until their process is killed at any moment.
//! The next process compares what is left.
//!
//! The writes of each thread depend on the seed alone, and concern keys of its own. So the number of its last
//! write tells what the store must hold of it. A log beside the store has the numbers and times of the calls
//! that returned. It shows what may be missing, and is as current as the process was when it died.
#![expect(clippy::disallowed_methods, reason = "a process is killed in real time")]

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::panic;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use crate::{LogSource, Store, StoreChange, real};

/// Seed of the first folder; each further folder has the next one.
const SEED: &str = "STORE_CRASH_SEED";
/// Time in seconds after which no further folder begins.
const SECONDS: &str = "STORE_CRASH_SECONDS";
/// Folder and seed of a process that is to be killed.
const CHILD: &str = "STORE_CRASH_CHILD";
/// Processes that use one folder, one after the other.
const PROCESSES: u64 = 8;
/// Time after which a process that did not ask to be killed counts as hanging.
const LIFE_MAX: Duration = Duration::from_secs(60);
/// Line with which a process asks to be killed.
const REQUEST: &str = "kill me";
const WRITERS: u64 = 4;
/// A full file of this size has about 15 syncs or 50 writes.
const JOURNAL_SIZE: u64 = 64 << 10;

#[test]
fn a_store_whose_process_is_killed_holds_a_prefix_of_its_writes_and_all_that_was_synced() {
    let setting = |name: &str| std::env::var(name).ok().map(|value| value.parse().expect("a number"));
    let first = setting(SEED).unwrap_or(1);
    let seconds = setting(SECONDS).unwrap_or_else(|| sweep::pick(1, 20));
    let begun = Instant::now();
    let mut writes = 0;
    for seed in first.. {
        if begun.elapsed() >= Duration::from_secs(seconds) {
            println!("{} folders, {writes} writes", seed - first);
            break;
        }
        let folder = tempfile::tempdir().unwrap();
        let mut random = SeededRandom::new(seed);
        for _ in 0..PROCESSES {
            // Some processes die while they open the store.
            let early = random.chance(250_000).then(|| Duration::from_micros(random.below(200_000)));
            live_and_die(folder.path(), seed, early);
        }
        let (_, writers) = open(folder.path(), seed);
        writes += writers.iter().map(|writer| writer.number).sum::<u64>();
    }
    assert!(writes > 0, "no process lived long enough to write");
}

/// Starts a process that uses the store in `folder`. Kills it when it asks for that, or after the time
/// `early`.
fn live_and_die(folder: &Path, seed: u64, early: Option<Duration>) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "tests::crashes::uses_a_store_until_it_is_killed", "--nocapture"])
        .env(CHILD, folder)
        .env(SEED, seed.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let (tell, asked) = mpsc::channel();
    // Reads until the process has ended: several of its threads may ask, and a closed pipe would stop them.
    let reader = thread::spawn(move || {
        for _ in lines.filter(|line| line.ends_with(REQUEST)) {
            // The receiver may be gone.
            let _ = tell.send(());
        }
    });
    let asked = asked.recv_timeout(early.unwrap_or(LIFE_MAX));
    child.kill().unwrap();
    let status = child.wait().unwrap();
    reader.join().unwrap();
    assert!(status.signal().is_some(), "{SEED}={seed}: the process found a fault, see above");
    assert!(asked.is_ok() || early.is_some(), "{SEED}={seed}: the process hangs");
}

/// Child process of the test above. Does nothing unless its folder is set.
#[test]
fn uses_a_store_until_it_is_killed() {
    let Some(folder) = std::env::var_os(CHILD) else { return };
    let folder = Path::new(&folder);
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        // The other threads would go on until the process is killed.
        std::process::exit(1);
    }));
    let seed = std::env::var(SEED).unwrap().parse().unwrap();
    let (store, writers) = open(folder, seed);
    let calls = Calls::begin(folder, &writers);
    thread::scope(|scope| {
        for writer in writers {
            scope.spawn(|| writer.work(&*store, &calls));
        }
    });
}

/// Opens the store in `folder` and compares it with the model. Returns the writers as they were after the
/// last write that is there.
fn open(folder: &Path, seed: u64) -> (Arc<dyn Store>, Vec<Writer>) {
    let store = real::open_with(folder, JOURNAL_SIZE).unwrap().store;
    let writers: Vec<Writer> = (0..WRITERS).map(|id| Writer::after_crash(&*store, seed, id)).collect();
    let mut expected = Items::new();
    writers.iter().for_each(|writer| expected.extend(writer.items.clone()));
    let mut found = Items::new();
    for tree in store.trees().unwrap() {
        let items = store.range(&tree, &[], None, usize::MAX).unwrap();
        found.extend(items.into_iter().map(|(key, value)| ((tree.clone(), key.to_vec()), value)));
    }
    let differs = |key: &&(String, Vec<u8>)| expected.get(*key) != found.get(*key);
    let wrong = expected.keys().chain(found.keys()).find(differs);
    assert_eq!(wrong, None, "{SEED}={seed}: an item is missing, old or was removed");

    let calls = fs::read(folder.join(Calls::FILE)).unwrap_or_default();
    let calls: Vec<Call> = calls.as_chunks().0.iter().map(Call::decode).collect();
    let is_there =
        |call: &Call| call.write <= writers.get(call.writer as usize).map_or(0, |writer| writer.number);
    // A sync is no write, so it is always there.
    let due = calls.iter().filter(|call| is_there(call)).map(|call| call.begun).max();
    let lost = calls.iter().find(|call| !is_there(call) && Some(call.ended) < due);
    assert!(
        lost.is_none(),
        "{SEED}={seed}: {lost:?} is lost, but ended before {due:?}, when a sync or a write began"
    );
    match seed % 4 {
        0 => {}
        1 => store.pack("rows", VERSIONS),
        _ => store.keep_values("rows", VERSIONS),
    }
    (store, writers)
}

/// Call that returned.
#[derive(Debug)]
struct Call {
    /// Thread that made it.
    writer: u64,
    /// Number of the write; 0 for a sync.
    write: u64,
    /// Times on the clock of [`Calls`].
    begun: u64,
    ended: u64,
}

impl Call {
    const SIZE: usize = 32;

    fn encode(&self) -> Vec<u8> {
        [self.writer, self.write, self.begun, self.ended].map(u64::to_be_bytes).concat()
    }

    fn decode(bytes: &[u8; Self::SIZE]) -> Self {
        let field = |index: usize| u64::from_be_bytes(bytes[8 * index..][..8].try_into().unwrap());
        Self { writer: field(0), write: field(1), begun: field(2), ended: field(3) }
    }
}

/// Log of the calls that returned. No call lies across two pages, so the kernel has each of them or none.
struct Calls {
    file: File,
    /// Counts the beginnings and ends of calls.
    clock: AtomicU64,
}

impl Calls {
    const FILE: &str = "CALLS";

    /// Begins a new log for writers whose previous writes are all durable.
    fn begin(folder: &Path, writers: &[Writer]) -> Self {
        let before = writers.iter().map(|Writer { id, number, .. }| Call {
            writer: *id,
            write: *number,
            begun: 0,
            ended: 0,
        });
        let synced = Call { writer: 0, write: 0, begun: 1, ended: 1 };
        let calls: Vec<u8> = before.chain([synced]).flat_map(|call| call.encode()).collect();
        let (path, new) = (folder.join(Self::FILE), folder.join("CALLS.new"));
        fs::write(&new, calls).unwrap();
        fs::rename(new, &path).unwrap();
        Self { file: OpenOptions::new().append(true).open(path).unwrap(), clock: AtomicU64::new(2) }
    }

    fn add(&self, writer: u64, write: u64, call: impl FnOnce()) {
        let begun = self.clock.fetch_add(1, Ordering::SeqCst);
        call();
        let ended = self.clock.fetch_add(1, Ordering::SeqCst);
        (&self.file).write_all(&Call { writer, write, begun, ended }.encode()).unwrap();
    }
}

type Items = BTreeMap<(String, Vec<u8>), Bytes>;

/// Returns the index of the log entry that a write of this number makes.
fn entry_index(id: u8, number: u64) -> u64 {
    u64::from(id) << 40 | number
}

/// Thread with items of its own.
struct Writer {
    id: u64,
    /// Draws the writes, and nothing else.
    random: SeededRandom,
    /// Number of its last write.
    number: u64,
    /// Its items after that write.
    items: Items,
}

/// Change of a tree from a key on.
enum Change {
    Insert(Bytes),
    Remove,
    RemoveUpTo(Option<Vec<u8>>),
}

impl Change {
    fn at<'a>(&'a self, key: &'a [u8]) -> StoreChange<'a> {
        match self {
            Self::Insert(value) => StoreChange::Insert(key, value),
            Self::Remove => StoreChange::Remove(key),
            Self::RemoveUpTo(end) => StoreChange::RemoveRange(key, end.as_deref()),
        }
    }
}

/// First byte of keys that are inserted in ascending order and can share rows of the database.
const VERSIONS: u8 = 1;

impl Writer {
    fn new(seed: u64, id: u64) -> Self {
        Self { id, random: SeededRandom::new(seed ^ ((id + 1) << 32)), number: 0, items: Items::new() }
    }

    /// Returns the writer as it was after its last write in `store`.
    fn after_crash(store: &dyn Store, seed: u64, id: u64) -> Self {
        let mut writer = Self::new(seed, id);
        let number = store.get("meta", &[id as u8]).unwrap();
        let number = number.map_or(0, |number| u64::from_be_bytes(number[..].try_into().unwrap()));
        while writer.number < number {
            writer.next();
        }
        writer
    }

    /// Draws the next write, and makes it in the model.
    fn next(&mut self) -> Vec<(String, Vec<u8>, Change)> {
        self.number += 1;
        let (id, number) = (self.id as u8, self.number);
        let key = |first: u8, number: u64| [&[first, id], &number.to_be_bytes()[..]].concat();
        let entry =
            |number: u64| (entry_index(id, number).to_be_bytes().to_vec(), number.to_be_bytes().repeat(20));
        let (rows, own) = ("rows".to_owned(), format!("own.{id}"));
        let mut changes = vec![
            ("meta".to_owned(), vec![id], Change::Insert(Bytes::copy_from_slice(&number.to_be_bytes()))),
            ("log".to_owned(), entry(number).0, Change::Insert(entry(number).1.into())),
            ("log".to_owned(), entry(0).0, Change::RemoveUpTo(Some(entry(number.saturating_sub(30)).0))),
        ];
        let random = &mut self.random;
        for part in 0..random.between(1, 5) {
            let value =
                Bytes::from(vec![number as u8; random.below(if part == 0 { 2_000 } else { 100 }) as usize]);
            let old = number.saturating_sub(random.below(200));
            changes.push(match random.below(20) {
                0..5 => (rows.clone(), key(VERSIONS, number << 8 | part), Change::Insert(value)),
                5..10 => {
                    let value = [&value[..value.len().min(50)], &entry(number - 1).1].concat().into();
                    (rows.clone(), key(VERSIONS, number << 8 | part), Change::Insert(value))
                }
                10..13 => (rows.clone(), key(VERSIONS, old << 8 | random.below(3)), Change::Remove),
                13 => {
                    let end = key(VERSIONS, (old + random.below(50)) << 8);
                    (rows.clone(), key(VERSIONS, old << 8), Change::RemoveUpTo(Some(end)))
                }
                14 => (rows.clone(), key(0, random.below(10)), Change::Remove),
                15..17 => (rows.clone(), key(0, random.below(10)), Change::Insert(value)),
                17 if random.chance(100_000) => (own.clone(), Vec::new(), Change::RemoveUpTo(None)),
                _ => (own.clone(), key(0, random.below(100)), Change::Insert(value)),
            });
        }
        for (tree, key, change) in &changes {
            let from = (tree.clone(), key.clone());
            match change {
                Change::Insert(value) => drop(self.items.insert(from, value.clone())),
                Change::Remove => drop(self.items.remove(&from)),
                Change::RemoveUpTo(end) => {
                    let is_inside = |(name, found): &&(String, Vec<u8>)| {
                        name == tree && end.as_ref().is_none_or(|end| found < end)
                    };
                    let items = self.items.range(from..).map(|(item, _)| item);
                    let gone: Vec<_> = items.take_while(is_inside).cloned().collect();
                    gone.iter().for_each(|item| drop(self.items.remove(item)));
                }
            }
        }
        changes
    }

    /// Uses the store until the process is killed.
    fn work(mut self, store: &dyn Store, calls: &Calls) {
        let mut random = SeededRandom::new(self.number ^ self.id);
        // Some processes hardly write between two syncs.
        let writes = if random.chance(500_000) { 20 } else { 70 };
        loop {
            match random.below(100) {
                draw if draw < writes => {
                    let mut changes = self.next();
                    // All bytes of a value but the first may be in the entry before.
                    let index = entry_index(self.id as u8, self.number - 1);
                    let source = |(.., change): &mut (_, _, Change)| match change {
                        Change::Insert(value) if !value.is_empty() => {
                            LogSource { tail: value.split_off(1), index, piece: None }
                        }
                        _ => LogSource::default(),
                    };
                    let entries: Vec<_> = changes.iter_mut().map(source).collect();
                    let changes: Vec<_> =
                        changes.iter().map(|(tree, key, change)| (tree.as_str(), change.at(key))).collect();
                    calls.add(self.id, self.number, || store.write_from_log(&changes, &entries).unwrap());
                }
                95.. => store.reclaim(),
                90.. => self.read(store, &mut random),
                _ => {
                    calls.add(0, 0, || store.sync().now_or_never().expect("it blocks").unwrap());
                    // A lost write is missed until a save has it, so this is the best time to look.
                    if random.chance(5_000) {
                        println!("{REQUEST}");
                    }
                }
            }
        }
    }

    /// Compares some of its items.
    fn read(&self, store: &dyn Store, random: &mut SeededRandom) {
        let names = store.trees().unwrap();
        assert!(self.items.keys().all(|(tree, _)| names.contains(tree)), "{names:?}");
        let id = self.id as u8;
        let (tree, from, to) = [
            ("rows", vec![VERSIONS, id], vec![VERSIONS, id + 1]),
            ("rows", vec![0, id], vec![0, id + 1]),
            ("log", vec![0, 0, id], vec![0, 0, id + 1]),
        ][random.below(3) as usize]
            .clone();
        let limit = random.below(1_000) as usize;
        let found = store.range(tree, &from, Some(&to), limit).unwrap();
        let expected = self.items.range((tree.to_owned(), from)..(tree.to_owned(), to)).take(limit);
        let expected: Vec<_> =
            expected.map(|((_, key), value)| (Bytes::copy_from_slice(key), value.clone())).collect();
        assert!(found == expected, "tree {tree} of writer {id}");
    }
}
