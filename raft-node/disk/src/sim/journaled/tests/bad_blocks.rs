//! Blocks whose reads fail with `EIO`, or return zeros.

use super::*;

const BLOCK_SIZE: usize = 4_096;
const TREE: &str = "values";
const COUNT: u8 = 40;

fn key(number: u8) -> [u8; 2] {
    [0, number]
}

fn value(number: u8) -> Vec<u8> {
    vec![number; 3_000]
}

/// Returns a disk with values in full journal files.
fn filled() -> (JournaledDisk, Opened) {
    filled_with(COUNT)
}

fn filled_with(count: u8) -> (JournaledDisk, Opened) {
    let medium = Arc::new(Mutex::new(Medium::new(SeededRandom::new(1), BLOCK_SIZE as u64)));
    let mut disk = JournaledDisk { medium, file_size: 8 * BLOCK_SIZE as u64, opened: None };
    let opened = disk.open().unwrap();
    opened.store.keep_values(TREE, 0);
    for number in 1..=count {
        opened.store.insert(TREE, &key(number), &value(number)).unwrap();
        opened.sync().unwrap();
        opened.scheduler.run_job();
    }
    (disk, opened)
}

/// Makes each block unreadable that `is_hit` chooses, given the name of its file and its content.
fn spoil(disk: &JournaledDisk, is_hit: impl Fn(&str, usize, &[u8]) -> bool) {
    let medium = &mut *disk.medium.lock();
    for (name, file) in &medium.files.names {
        let blocks = medium.files.contents[file].bytes.chunks(BLOCK_SIZE).enumerate();
        let hit = blocks.filter(|(block, bytes)| is_hit(name, *block, bytes));
        medium.bad_blocks.extend(hit.map(|(block, _)| (*file, block as u64)));
    }
    assert!(!medium.bad_blocks.is_empty());
}

fn has_value(bytes: &[u8], number: u8) -> bool {
    bytes.windows(100).any(|part| part == [number; 100])
}

/// Returns the numbers of the values that a scan does not return as they were written. The layers above have their checksums.
fn changed(opened: &Opened) -> Vec<u8> {
    let items = opened.store.range(TREE, &[], None, usize::MAX).unwrap();
    items.into_iter().filter(|(key, found)| *found != value(key[1])).map(|(key, _)| key[1]).collect()
}

#[test]
fn an_unreadable_block_costs_only_its_values() {
    // The first value of a file shares its block with the number by which a start finds the newest file.
    for number in 7..=14 {
        let (mut disk, _) = filled();
        spoil(&disk, |_, _, bytes| has_value(bytes, number));
        let opened = disk.open().unwrap();
        assert_eq!(changed(&opened), [number]);

        // The cleaner moves it, and its file is written again.
        for other in (1..=COUNT).filter(|other| *other != number) {
            opened.store.insert(TREE, &key(other), &value(other)).unwrap();
            opened.sync().unwrap();
            opened.scheduler.run_job();
        }
        assert_eq!(changed(&disk.open().unwrap()), [number]);
    }
}

#[test]
fn a_file_whose_first_group_is_zeroed_is_not_taken_for_a_new_one() {
    // One of these ends with a save, so that the start has to choose a file.
    for count in COUNT - 8..=COUNT {
        let (mut disk, opened) = filled_with(count);
        opened.sync().unwrap();
        opened.scheduler.run_job();
        for content in disk.medium.lock().files.contents.values_mut() {
            for bytes in [&mut content.bytes, &mut content.durable_bytes] {
                bytes
                    .chunks_mut(BLOCK_SIZE)
                    .filter(|block| has_value(block, 1))
                    .for_each(|block| block.fill(0));
            }
        }
        let opened = disk.open().unwrap();
        for number in count + 1..count + 4 {
            opened.store.insert(TREE, &key(number), &value(number)).unwrap();
            opened.sync().unwrap();
        }
        assert_eq!(changed(&disk.open().unwrap()), [1], "{count} values");
    }
}

#[test]
fn a_running_store_writes_its_own_blocks_again() {
    let (mut disk, opened) = filled();
    spoil(&disk, |name, block, _| block == 0 && ["SYNCED", "JOURNAL.0"].contains(&name));
    assert_eq!(opened.store.scrub_file(0).unwrap().unwrap().rewritten.len(), 2);
    assert!(changed(&disk.open().unwrap()).is_empty());
}

#[test]
fn a_start_reports_what_it_cannot_do_without_as_damage() {
    type IsHit = fn(&str, usize, &[u8]) -> bool;
    let hits: [IsHit; 3] = [
        |name, block, _| name == "JOURNAL.0" && block == 0,
        |name, _, _| name == "SYNCED",
        |_, _, bytes| has_value(bytes, COUNT - 1),
    ];
    for is_hit in hits {
        let (mut disk, _) = filled();
        spoil(&disk, is_hit);
        assert_eq!(disk.open().err().map(|error| error.kind()), Some(io::ErrorKind::InvalidData));
    }
}
