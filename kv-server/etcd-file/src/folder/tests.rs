//! Logs that are torn, damaged or overwritten. The system tests compare the replay with etcd itself.

use std::fs;
use std::path::PathBuf;

use prost::Message;
use tempfile::TempDir;

use super::log::{Entry, Owner, Position, Record, State};
use super::members::Change;
use super::request::{Action, Put, Request};
use super::*;
use crate::Writer;

/// Folder with an empty database, whose log begins with two members.
struct Sample {
    folder: TempDir,
    log: Vec<u8>,
    checksum: u32,
}

impl Sample {
    fn new() -> Self {
        let mut sample = Self { folder: tempfile::tempdir().unwrap(), log: Vec::new(), checksum: 0 };
        let mut writer = Writer::new(tempfile::tempfile().unwrap());
        writer.auth(false, 0);
        writer.finish(1, &mut File::create(sample.database()).unwrap()).unwrap();
        sample.record(Record::CHECKSUM, Vec::new());
        sample.record(Record::OWNER, Owner { member: 7, cluster: 9 }.encode_to_vec());
        for (index, id) in [(1, 7), (2, 8)] {
            let member = format!(r#"{{"id":{id},"name":"m{id}","peerURLs":["http://m{id}:2380"]}}"#).into();
            sample.change(1, index, &Change { kind: Change::ADD, id, member });
        }
        sample.commit(2);
        sample
    }

    fn database(&self) -> PathBuf {
        self.folder.path().join("db")
    }

    fn record(&mut self, kind: i64, data: Vec<u8>) {
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        let record = Record { kind, checksum: self.checksum, data }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let frame = record.len() as u64 | if padding > 0 { (0x80 | padding as u64) << 56 } else { 0 };
        self.log.extend([&frame.to_le_bytes()[..], &record, &vec![0; padding]].concat());
    }

    fn change(&mut self, term: u64, index: u64, change: &Change) {
        self.record(
            Record::ENTRY,
            Entry { kind: 1, term, index, data: change.encode_to_vec() }.encode_to_vec(),
        );
    }

    fn request(&mut self, term: u64, index: u64, data: Vec<u8>) {
        self.record(Record::ENTRY, Entry { kind: Entry::REQUEST, term, index, data }.encode_to_vec());
    }

    fn put(&mut self, term: u64, index: u64, key: &str) {
        let action = Action::Put(Put { key: key.into(), value: vec![7; 2_000], ..Put::default() });
        self.request(term, index, Request { sender: None, action: Some(action) }.encode_to_vec());
    }

    fn commit(&mut self, committed: u64) {
        self.record(Record::STATE, State { committed }.encode_to_vec());
    }

    fn open(&self) -> io::Result<Folder> {
        fs::write(self.folder.path().join("0000000000000000-0000000000000000.wal"), &self.log).unwrap();
        Folder::open(&self.database(), self.folder.path())
    }

    fn keys(&self) -> io::Result<Vec<String>> {
        let mut keys = Vec::new();
        self.open()?.into_state()?.keys(&mut |key| {
            keys.push(format!("{}@{}", key.key.escape_ascii(), key.mod_revision));
            Ok(())
        })?;
        Ok(keys)
    }
}

#[test]
fn entries_of_a_later_leader_replace_earlier_ones() {
    let mut sample = Sample::new();
    for (term, index, key) in [(2, 3, "a"), (2, 4, "lost"), (2, 5, "lost too"), (3, 4, "b")] {
        sample.put(term, index, key);
    }
    let folder = sample.open().unwrap();
    assert_eq!((folder.term, folder.index, folder.is_restored), (3, 4, false));
    assert_eq!(sample.keys().unwrap(), ["a@2", "b@3"]);
}

#[test]
fn a_torn_write_ends_the_log_and_a_flipped_bit_is_damage() {
    let mut sample = Sample::new();
    sample.put(2, 3, "a");
    let whole = sample.log.len();
    sample.put(2, 4, "b");
    let log = sample.log.clone();

    for end in whole..log.len() {
        sample.log = log[..end].to_vec();
        assert_eq!(sample.keys().unwrap(), ["a@2"], "cut at {end}");
    }
    sample.log = [&log[..(whole + 8).next_multiple_of(512)], &[0; 4_096]].concat();
    assert_eq!(sample.keys().unwrap(), ["a@2"]);

    for place in [whole - 100, log.len() - 100] {
        sample.log.clone_from(&log);
        sample.log[place] ^= 1;
        assert!(sample.keys().unwrap_err().to_string().contains("is damaged at byte"));
    }
}

#[test]
fn a_database_that_the_log_does_not_continue_is_refused() {
    let mut sample = Sample::new();
    sample.record(Record::SNAPSHOT, Position { index: 50, term: 2 }.encode_to_vec());
    assert_eq!(sample.open().unwrap().index, 2, "the snapshot was never installed");
    sample.commit(50);
    sample.put(2, 51, "a");
    assert!(sample.open().unwrap_err().to_string().contains("lacks some of those up to 51"));
}

#[test]
fn a_change_of_users_is_not_passed_over() {
    let mut sample = Sample::new();
    // The empty field 1000, which enables authentication.
    sample.request(2, 3, vec![0xc2, 0x3e, 0]);
    assert!(sample.keys().unwrap_err().to_string().contains("changes users or roles"));
}

#[test]
fn only_a_committed_change_removes_a_member() {
    let ids = |sample: &Sample| sample.open().unwrap().members.iter().map(|it| it.id).collect::<Vec<_>>();
    let mut sample = Sample::new();
    sample.change(2, 3, &Change { kind: Change::REMOVE, id: 8, member: Vec::new() });
    assert_eq!(ids(&sample), [7, 8]);
    sample.commit(3);
    assert_eq!(ids(&sample), [7]);
}
