//! Memory of the real store and of sled, over many writes. The gate runs these: `cargo test --workspace --test slow`.

#![cfg(all(target_os = "linux", not(kv_portable)))]
#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[path = "../../src/tests/alone.rs"]
mod alone;

use std::fs;

use futures_util::FutureExt;
use raft_node_disk::real;

use self::alone::is_alone;

/// Returns the resident memory of this process in bytes.
fn memory() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1_024
}

/// Returns the growth of this process's memory in bytes during 30,000 calls of `write` with 1,000 different
/// keys, after as many calls to warm up.
fn growth(mut write: impl FnMut(&[u8])) -> u64 {
    let mut writes = || (0..30_000u32).for_each(|number| write(&(number % 1_000).to_be_bytes()));
    writes();
    let before = memory();
    writes();
    memory().saturating_sub(before)
}

/// Shows why batches are forbidden, and fails once a newer sled no longer needs that. Each batch leaks about 600 bytes.
#[test]
fn batches_of_sled_leak() {
    if !is_alone() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let db = sled::Config::new().path(folder.path()).cache_capacity(1 << 20).open().unwrap();
    let inserts = growth(|key| drop(db.insert(key, [7; 100].as_slice()).unwrap()));
    let batches = growth(|key| {
        let mut batch = sled::Batch::default();
        batch.insert(key, [7; 100].as_slice());
        #[expect(clippy::disallowed_methods, reason = "shows why it is disallowed")]
        db.apply_batch(batch).unwrap();
    });
    assert!(inserts < 5_000_000 && batches > 10_000_000, "{inserts} bytes by inserts, {batches} by batches");
}

/// Repeated writes of the same keys need memory only for the last values, however many saves took place in
/// the meantime (here about a hundred).
#[test]
fn memory_stays_as_it_is_however_much_is_written() {
    if !is_alone() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let disk = real::open_with(folder.path(), 64 << 10).unwrap();
    let (mut count, mut sizes) = (0u32, Vec::new());
    for _ in 0..5 {
        sizes.push(growth(|key| {
            count += 1;
            disk.store.insert("rows", key, &count.to_be_bytes().repeat(10)).unwrap();
            if count.is_multiple_of(500) {
                disk.store.sync().now_or_never().expect("the sync of a real disk blocks").unwrap();
            }
        }));
    }
    let grown: u64 = sizes[1..].iter().sum();
    assert!(grown < 12_000_000, "{sizes:?}");
}
