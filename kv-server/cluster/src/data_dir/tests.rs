//! Steps on a real file system. The simulated operator covers their order, and the power cuts between them.

use std::fs;
use std::path::Path;

use raft_node::disk::real::{OpenError, open};
use raft_node::startup::Home;

use super::real::Directory;
use super::rebuilds::RebuildLimit;
use super::{DataDir, DataDirError, Orders, Refusal, Step};

const AS_ETCD: Orders = Orders { is_etcd: true, is_joining: false, rebuild: false, force: super::Force::Off };

fn step(folder: &DataDir) -> Result<Step, DataDirError> {
    folder.plan(AS_ETCD, &|_| ()).map(|plan| plan.step)
}

/// Creates files. A storage whose identity is such a file may have any writes.
fn create(path: &Path, files: &[&str]) -> DataDir {
    for file in files {
        fs::create_dir_all(path.join(file).parent().unwrap()).unwrap();
        fs::write(path.join(file), "content").unwrap();
    }
    DataDir::new(Directory::at(path))
}

#[test]
fn data_is_moved_whole_even_if_that_was_interrupted() {
    let membership = tempfile::tempdir().unwrap();
    let path = membership.path();
    let disk = open(path).unwrap();
    let folder = create(path, &["files/identity", "notes.txt"]);
    assert!(matches!(folder.set_aside(), Err(DataDirError::Open(OpenError::InUse { .. }))));
    drop(disk);

    fs::create_dir(path.join("set-aside.tmp")).unwrap();
    fs::rename(path.join("sled"), path.join("set-aside.tmp/sled")).unwrap();
    assert!(open(path).is_err());
    assert_eq!(step(&folder).unwrap(), Step::Open);
    assert!(open(path).unwrap().files.list().unwrap().is_empty());
    assert_eq!(open(&path.join("set-aside-1")).unwrap().files.list().unwrap(), ["identity"]);

    assert_eq!(folder.set_aside().unwrap().name.unwrap(), "set-aside-2");
    assert!(folder.check_vacant().is_err());
    fs::remove_file(path.join("notes.txt")).unwrap();
    folder.check_vacant().unwrap();
}

#[test]
fn files_of_etcd_beside_newer_data_that_was_set_aside_need_an_order() {
    let membership = tempfile::tempdir().unwrap();
    let folder = create(membership.path(), &["set-aside-1/files/identity", "member/snap/db"]);
    assert!(
        matches!(step(&folder), Err(DataDirError::Refused(Refusal::NewerAside(name))) if name == "set-aside-1")
    );
    for _ in 0..2 {
        assert!(folder.set_aside().unwrap().keeps_etcd);
        assert_eq!(step(&folder).unwrap(), Step::TakeOver);
    }
}

#[test]
fn etcd_is_not_let_in_to_start_empty_beside_data_that_was_set_aside() {
    let membership = tempfile::tempdir().unwrap();
    let folder =
        create(membership.path(), &["set-aside-1/files/identity", "set-aside-1/member/snap/db", "proxy"]);
    assert!(matches!(folder.hand_back(), Err(DataDirError::Refused(Refusal::NoWayBack))));
}

#[test]
fn only_the_newest_folder_is_recovered_in_place() {
    let membership = tempfile::tempdir().unwrap();
    let files = [
        "set-aside-9/files/identity",
        "set-aside-10/files/identity",
        "proxy",
        "PLAIN-PEERS",
        "kv-cluster.key",
    ];
    let folder = create(membership.path(), &files);
    folder.check_vacant().unwrap();
    let state = folder.state().unwrap();
    let newer = |name| DataDir::newer_than(None, state.served_after(name).into_iter().map(|it| (it, None)));
    assert_eq!(newer("set-aside-9"), Some("set-aside-10"));
    assert_eq!(newer("set-aside-10"), None);
}

#[test]
fn a_damaged_choice_is_no_order() {
    let directory = tempfile::tempdir().unwrap();
    let folder = create(directory.path(), &["set-aside-1/files/identity", "member/snap/db"]);
    folder.set_aside().unwrap();
    let file = directory.path().join("ETCD-TAKEOVER");
    let intact = fs::read(&file).unwrap();
    for position in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[position] ^= 1;
        for damaged in [&flipped[..], &intact[..position]] {
            fs::write(&file, damaged).unwrap();
            assert!(step(&folder).is_err(), "{damaged:?}");
        }
    }
}

#[test]
fn a_refusal_names_what_is_in_the_way() {
    let directory = tempfile::tempdir().unwrap();
    let folder = create(directory.path(), &["damaged/files/identity", "old/member/snap/db"]);
    assert!(matches!(step(&folder), Err(DataDirError::Refused(Refusal::EtcdBelow(name))) if name == "old"));
    let refused = folder.check_vacant();
    assert!(
        matches!(refused, Err(DataDirError::Refused(Refusal::Occupied { names, .. })) if names == ["old"])
    );
}

/// Sets a storage aside as a node does that cannot read its identity.
fn rebuild(path: &Path, now_ms: u64) -> DataDir {
    let folder = create(path, &["files/identity"]);
    folder.begin_rebuild(Home { cluster: 7, addresses: Vec::new(), is_newcomer: false }, now_ms).unwrap();
    folder.repair(&|_| ()).unwrap();
    folder
}

#[test]
fn rebuilds_are_limited_by_their_rate_and_by_the_copies_that_stay() {
    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    for now_ms in [1, 2] {
        assert_eq!(rebuild(path, now_ms).state().unwrap().rebuild_limit(now_ms), None);
    }
    let state = rebuild(path, 3).state().unwrap();
    assert_eq!(state.rebuild_limit(4), Some(RebuildLimit::Rate));
    assert_eq!(state.rebuild_limit(DAY_MS + 4), Some(RebuildLimit::Copies));
    assert_eq!(state.spare_copies(7), [""; 0], "their cluster cannot be read");
}

#[test]
fn a_rebuild_is_no_order_to_start_empty() {
    let directory = tempfile::tempdir().unwrap();
    let folder = rebuild(directory.path(), 1);
    let standing = super::decision::standing(&folder.state().unwrap(), Orders::default());
    assert!(standing.is_rebuilding && !standing.has_set_aside);
    assert_eq!(standing.home.map(|home| home.cluster), Some(7));
}
