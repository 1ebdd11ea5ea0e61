//! The size of the journal under writes that never pause: each save runs only when the next one waits for it.

use std::collections::{BTreeMap, VecDeque};

use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use crate::StoreChange;
use crate::sim::journaled::JournaledDisk;

const TREE: &str = "state";
const PACKED: u8 = 1;
/// Number of files that each seed fills.
const FILES: u64 = 300;
/// Number of files' worth of writes for which a removal may wait.
const REMOVAL_DELAY: u64 = 6;

/// Which values outlive the others in their file.
#[derive(Clone, Copy, Debug)]
enum Survivors {
    /// A few small ones stay for ever, and the later ones are larger.
    Growing,
    /// Each write replaces a random one.
    Random,
    /// As `Random`, but in the middle, nine tenths are deleted at once.
    Decimated,
}

fn key(number: u64) -> Vec<u8> {
    [&[PACKED][..], &number.to_be_bytes()].concat()
}

fn value(number: u64, size: u64) -> Vec<u8> {
    vec![number as u8; size as usize]
}

fn run(seed: u64, survivors: Survivors) {
    println!("seed {seed}, {survivors:?}");
    let mut random = SeededRandom::new(seed);
    let mut disk = JournaledDisk::new(random.fork());
    let file_size = disk.file_size;
    let mut opened = disk.open().unwrap();
    let mut live = BTreeMap::new();
    let mut replaceable = VecDeque::new();
    let mut live_size_max = 0;

    let rounds = 4 * FILES;
    for round in 0..rounds {
        let store = &opened.store;
        store.keep_values(TREE, PACKED);
        let mut put = |number, size| {
            store.insert(TREE, &key(number), &value(number, size)).unwrap();
            live.insert(number, size);
        };
        for number in [3 * round, 3 * round + 1] {
            put(number, random.between(file_size / 16, file_size / 8));
            replaceable.push_back(number);
        }
        if matches!(survivors, Survivors::Growing) && round % 4 == 0 {
            put(3 * round + 2, 64 + round / 16);
        }

        let count_max = match survivors {
            Survivors::Growing => 80,
            Survivors::Decimated if round >= rounds / 2 => 40,
            Survivors::Decimated | Survivors::Random => 400,
        };
        while replaceable.len() > count_max {
            let position = match survivors {
                Survivors::Growing => 0,
                _ => random.below(replaceable.len() as u64) as usize,
            };
            let number = replaceable.remove(position).unwrap();
            store.write(&[(TREE, StoreChange::Remove(&key(number)))]).unwrap();
            live.remove(&number);
        }
        opened.sync().unwrap();
        live_size_max = live_size_max.max(live.values().sum());
        disk.assert_bound(live_size_max + REMOVAL_DELAY * file_size);

        if random.below(200) == 0 {
            disk.crash();
            opened = disk.open().unwrap();
        }
    }

    // The space of the delete has come back under the load.
    disk.assert_bound(live.values().sum::<u64>() + REMOVAL_DELAY * file_size);
    let expected = live.iter().map(|(number, size)| (key(*number).into(), value(*number, *size).into()));
    assert!(opened.read_all().unwrap()[TREE] == expected.collect(), "the cleaner has changed a value");
}

#[test]
fn a_busy_journal_stays_within_twice_its_live_data() {
    for seed in sweep::cases(0..30) {
        for survivors in [Survivors::Growing, Survivors::Random, Survivors::Decimated] {
            run(seed, survivors);
        }
    }
}
