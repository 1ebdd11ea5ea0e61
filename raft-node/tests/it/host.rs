//! A host on this machine, and its blobs.

use std::io::ErrorKind;

use bytes::Bytes;
use jepsen_sim::{Cluster, for_seeds};
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::{Blobs, Host};
use rpc_core::security::Security;
use rpc_core::sim::World;

fn open(address: &str, directory: &tempfile::TempDir) -> std::io::Result<Host> {
    Host::open(2, address, &[(1, "localhost:1")], directory, Security::insecure())
}

#[tokio::test]
async fn a_host_adds_itself_to_its_peers_if_they_can_reach_it() {
    let directory = tempfile::tempdir().unwrap();
    let error = open("0.0.0.0:0", &directory).unwrap_err();
    assert!(error.to_string().starts_with("list node 2 among its peers"), "{error}");
    let host = open("127.0.0.1:0", &directory).unwrap();
    assert_eq!(
        host.config.members,
        [(1, "localhost:1".to_owned()), (2, host.socket.local_addr().to_string())]
    );
    assert_eq!(open(host.config.address(), &directory).unwrap_err().kind(), ErrorKind::AddrInUse);
}

#[tokio::test]
async fn a_damaged_blob_and_a_path_are_errors() {
    let directory = tempfile::tempdir().unwrap();
    let host = open("127.0.0.1:0", &directory).unwrap();
    host.blobs.save("a", Bytes::from("value")).await.unwrap();
    assert_eq!(host.blobs.load("a").await.unwrap().unwrap(), "value");
    for name in ["../a", "A", ""] {
        assert_eq!(host.blobs.load(name).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }

    std::fs::write(directory.path().join("blobs/a.blob"), "other value").unwrap();
    assert_eq!(host.blobs.load("a").await.unwrap_err().kind(), ErrorKind::InvalidData);
    host.blobs.remove("a").await.unwrap();
    assert_eq!(host.blobs.load("a").await.unwrap(), None);
}

#[test]
fn blobs_are_registers_through_power_cuts() {
    for_seeds(0..4, |seed| {
        let mut cluster = Cluster::start(seed, 1, async |host: Host| Ok::<_, String>(host.blobs));
        cluster.run(async |blobs, operation| match operation.random(3) {
            0 => {
                let value = Bytes::from(operation.number().to_string());
                let put = operation.put("a", value.clone());
                blobs.save("a", value).await.unwrap();
                put.ok(());
            }
            _ => operation.get("a").ok(blobs.load("a").await.unwrap()),
        });
    });
}

#[test]
fn blobs_leave_the_node_its_reserve() {
    let world = World::new(1);
    let runtime = world.start(1);
    let disk = SimDisk::new(world.fork_random(), SimDiskOptions::default());
    let files = disk.open(&runtime).files;
    let reserve = files.space().unwrap().reserve();
    let blobs = Blobs::new(runtime, files);
    world.run(async move {
        disk.set_free(reserve + 5);
        blobs.save("a", Bytes::from("12345")).await.unwrap();
        assert_eq!(blobs.save("b", Bytes::from("123456")).await.unwrap_err().kind(), ErrorKind::StorageFull);
        assert!(blobs.names().await.unwrap().iter().eq(["a"]));
    });
}
