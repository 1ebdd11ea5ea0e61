//! Logs that are torn, damaged or overwritten. The system tests compare the replay with etcd itself.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use prost::Message;
use tempfile::TempDir;

use super::log::{Entry, Owner, Record, SnapshotRecord, State};
use super::member::{Change, Configuration};
use super::request::{Action, Alarm, Op, Put, Request, Txn};
use super::snap::{Content, Envelope, Metadata};
use super::*;
use crate::bolt::{Bucket, Layout};

/// Folder with an empty database, whose log begins with two members.
struct Sample {
    folder: TempDir,
    log: Vec<u8>,
    checksum: u32,
    buckets: BTreeMap<&'static str, BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl Sample {
    fn new() -> Self {
        let mut sample = Self::without_entries();
        sample.add(1, 7, &described(7, false));
        sample.add(2, 8, &described(8, false));
        sample.commit(2);
        sample
    }

    /// Returns a folder whose log has only entry 50, with these ids in its table, and whether each is a learner there.
    fn purged(table: &[(u64, bool)]) -> Self {
        let mut sample = Self::without_entries();
        sample.request(1, 50, Vec::new());
        sample.commit(50);
        sample.store("meta", "consistent_index", 50_u64.to_be_bytes());
        for (id, is_learner) in table {
            sample.store("members", format!("{id:x}"), described(*id, *is_learner));
        }
        sample
    }

    fn without_entries() -> Self {
        let buckets = ["auth", "key"].map(|name| (name, BTreeMap::new())).into();
        let mut sample = Self { folder: tempfile::tempdir().unwrap(), log: Vec::new(), checksum: 0, buckets };
        sample.record(Record::CHECKSUM, Vec::new());
        sample.record(Record::OWNER, Owner { member: 7, cluster: 9 }.encode_to_vec());
        sample
    }

    fn store(&mut self, bucket: &'static str, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.buckets.entry(bucket).or_default().insert(key.into(), value.into());
    }

    fn add(&mut self, index: u64, id: u64, member: &str) {
        self.change(1, index, &Change { kind: Change::ADD, id, member: member.into() });
    }

    /// Records a snapshot at entry 50 in the log.
    fn snapshot(&mut self, voters: &[u64]) {
        let configuration = Some(Configuration { voters: voters.to_vec(), learners: Vec::new() });
        self.record(Record::SNAPSHOT, SnapshotRecord { index: 50, term: 1, configuration }.encode_to_vec());
    }

    fn voters(&self) -> Vec<u64> {
        self.open().unwrap().members.iter().filter(|it| !it.is_learner).map(|it| it.id).collect()
    }

    /// Returns the names of the further members to wait for, if the flags list these.
    fn unconfirmed(&self, listed: &[u64]) -> Vec<String> {
        let member = |id| Member::listed(format!("m{id}"), vec![format!("https://m{id}:2380")]);
        let listed: Vec<Member> = listed.iter().map(member).collect();
        self.open().unwrap().unconfirmed(&listed).iter().map(|it| it.name.clone()).collect()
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
        let buckets = self.buckets.iter().map(|(name, items)| Bucket {
            name: name.as_bytes().to_vec(),
            sizes: items.iter().map(|(key, value)| (key.len() as u32, value.len() as u32)).collect(),
        });
        let mut items = self.buckets.values().flatten().map(|(key, value)| (key.clone(), value.clone()));
        Layout::new(buckets.collect())
            .write(&mut File::create(self.database())?, &mut || Ok(items.next().unwrap()))?;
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

fn described(id: u64, is_learner: bool) -> String {
    format!(r#"{{"id":{id},"name":"m{id}","peerURLs":["http://m{id}:2380"],"isLearner":{is_learner}}}"#)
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
    sample
        .record(Record::SNAPSHOT, SnapshotRecord { index: 50, term: 2, configuration: None }.encode_to_vec());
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

#[test]
fn a_promoted_member_votes_although_the_table_has_it_as_a_learner() {
    let mut sample = Sample::purged(&[(7, false), (8, true), (9, true)]);
    sample.store("meta", "confState", r#"{"voters":[7,8],"learners":[9]}"#);
    assert_eq!(sample.voters(), [7, 8]);
    sample.add(51, 9, r#"{"id":9,"peerURLs":null,"isPromote":true}"#);
    assert_eq!(sample.voters(), [7, 8, 9], "others may know that the promotion is committed");
}

#[test]
fn the_ids_of_a_backup_take_no_vote_away() {
    let mut sample = Sample::purged(&[(7, false), (8, false)]);
    sample.store("meta", "confState", r#"{"voters":[5,7]}"#);
    sample.store("members_removed", "8", "removed");
    assert_eq!(sample.voters(), [7, 8]);
    sample.snapshot(&[7, 8]);
    assert_eq!(sample.voters(), [7, 8]);
    assert!(sample.open().unwrap().removed().is_empty());
}

#[test]
fn a_snapshot_file_tells_the_members_from_those_of_a_backup() {
    let sample = Sample::purged(&[(5, false), (7, false)]);
    let store = r#"{"Root":{"Children":{"0":{"Children":{"members":{"Children":{
        "a":{"Children":{"raftAttributes":{"Value":"{\"peerURLs\":[\"http://new:2380\"]}","Children":null}}}
    }}}}}}}"#;
    let configuration = Some(Configuration { voters: vec![7, 10], learners: Vec::new() });
    let content = Content { store: store.into(), metadata: Some(Metadata { configuration, index: 50 }) }
        .encode_to_vec();
    let file = Envelope { checksum: crc32c::crc32c(&content), content }.encode_to_vec();
    fs::write(sample.folder.path().join("1-32.snap"), file).unwrap();
    fs::write(sample.folder.path().join("1-33.snap"), "damaged").unwrap();

    assert_eq!(sample.voters(), [7, 10]);
    assert_eq!(sample.open().unwrap().members[1].peer_urls, ["http://new:2380"]);
    assert!(sample.unconfirmed(&[]).is_empty());
}

#[test]
fn a_refused_learner_does_not_hide_the_voter_that_gets_its_address() {
    let mut sample = Sample::new();
    sample.add(3, 9, &described(9, true));
    sample.add(4, 10, &described(11, true));
    sample.add(5, 11, &described(11, false));
    sample.add(6, 12, &described(8, false));
    sample.commit(6);
    assert_eq!(sample.voters(), [7, 8, 11]);
}

#[test]
fn a_member_that_only_the_flags_or_the_table_name_is_awaited_unless_it_was_removed() {
    let mut sample = Sample::new();
    sample.change(1, 3, &Change { kind: Change::REMOVE, id: 8, member: Vec::new() });
    sample.commit(3);
    assert_eq!(sample.unconfirmed(&[7, 8, 9]), ["m9"]);

    let mut sample = Sample::purged(&[(7, false)]);
    sample.snapshot(&[7]);
    assert_eq!(sample.unconfirmed(&[7, 8]), ["m8"]);
    sample.store("members_removed", "8", "removed");
    assert!(sample.unconfirmed(&[7, 8]).is_empty());
    sample.store("members", "9", described(9, false));
    assert_eq!(sample.unconfirmed(&[7, 8]), ["m9"]);
}

#[test]
fn a_bumped_revision_is_no_key_and_later_writes_follow_it() {
    let mut sample = Sample::new();
    sample.store("key", [&1_000_u64.to_be_bytes()[..], b"_", &[0; 8]].concat(), "");
    sample.put(2, 3, "a");
    assert_eq!(sample.keys().unwrap(), ["a@1001"]);
}

#[test]
fn a_nested_put_without_space_has_the_effect_that_the_version_of_etcd_gives_it() {
    let mut sample = Sample::new();
    sample.store("alarm", Alarm { member: 7, kind: Alarm::NO_SPACE }.encode_to_vec(), "");
    let nested = Txn::of(Op::Txn(Txn::of(Op::Put(Put { key: "a".into(), ..Put::default() }))));
    sample.request(2, 3, Request { sender: None, action: Some(Action::Txn(nested)) }.encode_to_vec());

    sample.store("cluster", "clusterVersion", "3.4.0");
    assert_eq!(sample.keys().unwrap(), ["a@2"]);
    sample.store("cluster", "clusterVersion", "3.5.0");
    assert_eq!(sample.keys().unwrap_err().kind(), io::ErrorKind::Unsupported);
    sample.store("cluster", "clusterVersion", "3.7.0");
    assert!(sample.keys().unwrap().is_empty());
    assert_eq!(sample.open().unwrap().into_state().unwrap().assumptions().len(), 1);
}
