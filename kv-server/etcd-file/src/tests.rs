//! Files that are copied, cut off, crafted, or changed at random.

use std::io::{self, Cursor, Read, Seek, SeekFrom};

use rpc_core_runtime::random::SeededRandom;

use super::*;

const PAGE_SIZE: usize = 4096;

/// Everything in a file.
#[derive(Debug, Default, PartialEq)]
struct Content {
    keys: Vec<KeyValue>,
    leases: Vec<Lease>,
    users: Vec<User>,
    roles: Vec<Role>,
    has_auth: bool,
    compacted: u64,
}

fn sample() -> Content {
    let key = |number: i64| KeyValue {
        key: format!("key{number}").into(),
        create_revision: 2,
        mod_revision: 2 + number,
        version: 1,
        value: vec![7; if number == 9 { 9_000 } else { 150 }],
        lease: number % 2,
    };
    let permission = Permission { kind: Permission::WRITE, key: "a".into(), range_end: "b".into() };
    let user = User {
        name: "alice".into(),
        password: "hash".into(),
        roles: vec!["app".into()],
        options: Some(UserOptions::default()),
        public_key: vec![1; 32],
    };
    Content {
        keys: (0..60).map(key).collect(),
        leases: vec![Lease { id: 1, ttl: 60 }],
        users: vec![user],
        roles: vec![Role { name: "app".into(), permissions: vec![permission] }],
        has_auth: true,
        compacted: 99,
    }
}

/// Returns a snapshot with its checksum.
fn snapshot(content: &Content) -> Vec<u8> {
    let mut writer = Writer::new(tempfile::tempfile().unwrap());
    for key in &content.keys {
        writer.key(key).unwrap();
    }
    writer.lease(content.leases[0]);
    writer.user(&content.users[0]);
    writer.role(&content.roles[0]);
    writer.auth(content.has_auth, 5);
    let mut file = Vec::new();
    writer.finish(content.compacted, &mut file).unwrap();
    file
}

/// Returns the sample without a checksum, so that damage reaches the decoders.
fn database() -> Vec<u8> {
    let mut file = snapshot(&sample());
    file.truncate(file.len() - HASH_SIZE as usize);
    file
}

/// File that panics when more than a number of bytes is read.
struct Metered<'a> {
    file: Cursor<&'a [u8]>,
    bytes_left: usize,
}

impl Read for Metered<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.bytes_left = self.bytes_left.checked_sub(buffer.len()).expect("the file is read too often");
        self.file.read(buffer)
    }
}

impl Seek for Metered<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

fn push<T>(items: &mut Vec<T>) -> impl FnMut(T) -> io::Result<()> {
    |item| {
        items.push(item);
        Ok(())
    }
}

/// Reads everything. Panics if that takes more than the checksum and two walks for each of seven passes.
fn read(file: &[u8]) -> io::Result<Content> {
    let mut reader = Reader::open_from(Metered { file: Cursor::new(file), bytes_left: 16 * file.len() })?;
    let mut content = Content::default();
    reader.keys(&mut push(&mut content.keys))?;
    reader.leases(&mut push(&mut content.leases))?;
    reader.users(&mut push(&mut content.users))?;
    reader.roles(&mut push(&mut content.roles))?;
    Ok(Content { has_auth: reader.has_auth()?, compacted: reader.compacted()?, ..content })
}

#[test]
fn a_snapshot_and_a_copy_of_the_database_have_the_same_content() {
    let mut longer = database();
    // etcd lets its file grow in large steps.
    longer.resize(longer.len() + 5 * PAGE_SIZE, 0);
    for (file, has_checksum) in [(snapshot(&sample()), true), (database(), false), (longer, false)] {
        assert_eq!(read(&file).unwrap(), sample());
        assert_eq!(Reader::open_from(Cursor::new(file)).unwrap().has_checksum(), has_checksum);
    }
}

#[test]
fn a_snapshot_that_is_cut_off_is_not_taken_for_a_copy_of_the_database() {
    let file = database();
    for length in (0..file.len()).step_by(512) {
        let error = Reader::open_from(Cursor::new(&file[..length])).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{length} bytes");
    }
}

#[test]
fn no_flipped_bit_in_the_setting_turns_authentication_off_unless_it_is_the_setting_itself() {
    let file = database();
    let begin = file.windows(AUTH_ENABLED.len()).position(|window| window == AUTH_ENABLED).unwrap();
    let value = begin + AUTH_ENABLED.len();
    for (byte, bit) in (begin..=value).flat_map(|byte| (0..8).map(move |bit| (byte, bit))) {
        let mut damaged = file.clone();
        damaged[byte] ^= 1 << bit;
        assert_eq!(read(&damaged).is_ok(), (byte, bit) == (value, 0), "bit {bit} of byte {byte}");
    }
}

/// Returns a page: a branch with these children, or an empty leaf if there are none.
fn page(id: usize, children: &[usize]) -> Vec<u8> {
    let flags: u16 = if children.is_empty() { 2 } else { 1 };
    let mut page = (id as u64).to_le_bytes().to_vec();
    page.extend(flags.to_le_bytes());
    page.extend((children.len() as u16).to_le_bytes());
    page.extend([0; 4]);
    for child in children {
        page.extend([0; 8]);
        page.extend((*child as u64).to_le_bytes());
    }
    page.resize(PAGE_SIZE, 0);
    page
}

#[test]
fn shared_pages_and_circles_are_refused_after_one_pass_over_the_file() {
    let file = database();
    let root = file.len() / PAGE_SIZE - 1;
    // Each page names the one before it twice, or 200 times, or itself.
    for (copies, step) in [(2, 1), (200, 1), (1, 0)] {
        let mut crafted = file[..2 * PAGE_SIZE].to_vec();
        crafted.extend(page(2, &[]));
        for id in 3..=root {
            crafted.extend(page(id, &vec![id - step; copies]));
        }
        let error = read(&crafted).unwrap_err();
        assert!(error.to_string().contains("pages are shared, or form a circle"), "{error}");
    }
}

#[test]
fn items_that_overlap_are_refused() {
    let mut file = database();
    let root = file.len() - PAGE_SIZE;
    // The value of each of the first two buckets takes most of the page.
    for element in [16, 32] {
        file[root + element + 12..][..4].copy_from_slice(&3_000_u32.to_le_bytes());
    }
    assert!(read(&file).unwrap_err().to_string().contains("its items overlap"));
}

/// Changes a few bytes, mostly where pages have their structure, or puts a page in the place of another one.
fn mutate(random: &mut SeededRandom, file: &mut [u8]) {
    let page_count = (file.len() / PAGE_SIZE) as u64;
    for _ in 0..random.between(1, 4) {
        let page = random.below(page_count) as usize * PAGE_SIZE;
        let span = *random.pick(&[16, 64, 400, PAGE_SIZE as u64]).unwrap();
        let at = page + random.below(span) as usize;
        match random.below(6) {
            0 => file[at] ^= 1 << random.below(8),
            1 => file[at] = random.next_u64() as u8,
            2 => file[at] = random.below(page_count) as u8,
            3 => file[at & !3..][..4].fill(*random.pick(&[0, 0x7f, 0xff]).unwrap()),
            4 => file[at] = file[at].wrapping_add(1),
            // It keeps its own number.
            _ => {
                let other = random.below(page_count) as usize * PAGE_SIZE;
                file.copy_within(other + 8..other + PAGE_SIZE, page + 8);
            }
        }
    }
    // The checksums of the meta pages would hide their fields from the reader.
    if random.below(2) == 0 {
        for fields in [16, PAGE_SIZE + 16] {
            let checksum = bolt::checksum(&file[fields..fields + 56]);
            file[fields + 56..][..8].copy_from_slice(&checksum.to_le_bytes());
        }
    }
}

#[test]
fn mutated_files_are_read_in_linear_time_or_refused() {
    const MUTATIONS: u64 = 4_000;
    let file = database();
    let mut accepted = 0;
    for seed in 0..MUTATIONS {
        let mut mutated = file.clone();
        mutate(&mut SeededRandom::new(seed), &mut mutated);
        match read(&mutated) {
            Ok(content) => {
                let size: usize = content.keys.iter().map(|key| key.key.len() + key.value.len()).sum();
                assert!(size <= file.len(), "seed {seed}: more comes out than is in the file");
                accepted += 1;
            }
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::InvalidData, "seed {seed}: {error}"),
        }
    }
    assert!((MUTATIONS / 10..MUTATIONS * 9 / 10).contains(&accepted), "{accepted} mutations are accepted");
}
