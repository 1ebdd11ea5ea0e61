use std::collections::BTreeSet;

use bytes::Bytes;
use rpc_core::sim::World;

use super::*;
use crate::StoreChange;

/// Runs `work` on a new disk, simulates a crash, and returns the disk for inspection.
fn after_crash<F>(seed: u64, work: impl FnOnce(Disk) -> F) -> Disk
where
    F: Future<Output = ()> + Send + 'static,
{
    let world = World::new(seed);
    let disk = SimDisk::new(SeededRandom::new(seed), SimDiskOptions::default());
    world.run(work(disk.open(&world.observer())));
    disk.crash();
    disk.open(&world.observer())
}

#[test]
fn a_crash_keeps_a_prefix_with_all_that_was_synced() {
    let mut lengths = BTreeSet::new();
    for seed in 0..200 {
        let disk = after_crash(seed, |disk| async move {
            for number in 0..10u8 {
                disk.store.insert(if number % 2 == 0 { "even" } else { "odd" }, &[number], b"x").unwrap();
            }
            let syncing = disk.store.sync();
            disk.store.insert("even", &[10], b"x").unwrap();
            syncing.await.unwrap();
            for number in 11..20u8 {
                disk.store.insert("odd", &[number], b"x").unwrap();
            }
        });
        let mut kept: Vec<u8> = ["even", "odd"]
            .iter()
            .flat_map(|tree| disk.store.range(tree, &[], None, 100).unwrap())
            .map(|(key, _)| key[0])
            .collect();
        kept.sort_unstable();
        assert!(kept.len() >= 10, "synced operations are kept");
        assert!(
            kept.iter().enumerate().all(|(index, number)| index == *number as usize),
            "no holes: {kept:?}"
        );
        lengths.insert(kept.len());
    }
    assert!(lengths.len() > 5, "crashes fall everywhere: {lengths:?}");
}

#[test]
fn removals_and_overwrites_are_taken_back_too() {
    for seed in 0..100 {
        let disk = after_crash(seed, |disk| async move {
            disk.store.insert("t", b"a", b"1").unwrap();
            disk.store.insert("t", b"b", b"1").unwrap();
            disk.store.sync().await.unwrap();
            disk.store.insert("t", b"a", b"2").unwrap();
            disk.store.remove("t", b"b").unwrap();
            disk.store.insert("t", b"c", b"3").unwrap();
            disk.store.remove_range("t", b"a", Some(b"c")).unwrap();
        });
        let rows = disk.store.range("t", &[], None, 9).unwrap();
        let found: Vec<_> = rows.iter().map(|(key, value)| [&key[..], value].concat()).collect();
        let allowed: [&[&[u8]]; 5] = [&[b"a1", b"b1"], &[b"a2", b"b1"], &[b"a2"], &[b"a2", b"c3"], &[b"c3"]];
        assert!(
            allowed.contains(&found.iter().map(Vec::as_slice).collect::<Vec<_>>().as_slice()),
            "{found:?}"
        );
    }
}

#[test]
fn a_write_is_there_with_all_of_its_changes_or_not_at_all() {
    let mut kept = BTreeSet::new();
    for seed in 0..100 {
        let disk = after_crash(seed, |disk| async move {
            for value in [b"1", b"2", b"3"].map(|value| Bytes::from_static(value)) {
                let changes =
                    [("a", StoreChange::Insert(b"key", &value)), ("b", StoreChange::Insert(b"key", &value))];
                disk.store.write(&changes).unwrap();
            }
            disk.store
                .write(&[("a", StoreChange::Remove(b"key")), ("b", StoreChange::RemoveRange(b"", None))])
                .unwrap();
        });
        let (a, b) = (disk.store.get("a", b"key").unwrap(), disk.store.get("b", b"key").unwrap());
        assert_eq!(a, b);
        kept.insert(a);
    }
    assert_eq!(kept.len(), 4, "crashes fall everywhere: {kept:?}");
}

#[test]
fn a_name_needs_a_directory_sync_and_content_a_file_sync() {
    let (mut nameless, mut torn) = (0, 0);
    for seed in 0..200 {
        let disk = after_crash(seed, |disk| async move {
            for (name, sync) in [("kept", true), ("risky", false)] {
                disk.files.create("part").unwrap();
                disk.files.write("part", 0, &[7; 2_000]).unwrap();
                if sync {
                    disk.files.sync("part").await.unwrap();
                }
                disk.files.rename("part", name).unwrap();
                if sync {
                    disk.files.sync_directory().await.unwrap();
                }
            }
        });
        assert_eq!(disk.files.read("kept", 0, 4_000).unwrap(), vec![7; 2_000]);
        match disk.files.read("risky", 0, 4_000) {
            Ok(bytes) if bytes == vec![7; 2_000] => {}
            Ok(_) => torn += 1,
            Err(_) => nameless += 1,
        }
    }
    assert!(nameless > 10 && torn > 10, "{nameless} {torn}");
}

#[test]
fn one_bit_flips_for_good() {
    let world = World::new(1);
    let disk = SimDisk::new(SeededRandom::new(1), SimDiskOptions::default());
    for count in 0..10 {
        disk.wipe();
        let Disk { store, files } = disk.open(&world.observer());
        world.run(async move {
            store.insert("t", b"a", &[7; 100]).unwrap();
            store.sync().await.unwrap();
            files.create("f").unwrap();
            files.write("f", 0, &[7; 100]).unwrap();
            files.sync("f").await.unwrap();
            files.sync_directory().await.unwrap();
        });
        disk.crash();
        (0..count % 2).for_each(|_| disk.flip_bit());
        disk.crash();
        let Disk { store, files } = disk.open(&world.observer());
        let (value, file) = (store.get("t", b"a").unwrap().unwrap(), files.read("f", 0, 100).unwrap());
        let flipped: u32 = value.iter().chain(&file).map(|byte| (byte ^ 7).count_ones()).sum();
        assert_eq!(flipped, count % 2);
    }
}

#[test]
fn a_failed_sync_poisons_until_the_restart_and_an_old_handle_is_dead() {
    let world = World::new(1);
    let disk = SimDisk::new(SeededRandom::new(1), SimDiskOptions::default());
    let first = disk.open(&world.observer());
    disk.fail_syncs(1);
    let store = Arc::clone(&first.store);
    world.run(async move {
        assert!(store.sync().await.is_err());
        assert!(store.insert("t", b"a", b"1").is_err());
    });
    let second = disk.open(&world.observer());
    second.store.insert("t", b"a", b"1").unwrap();
    assert!(first.store.get("t", b"a").is_err());
}
