//! The example `file_store`, with the partition test of its guide.

#[path = "../../examples/file_store/partitions.rs"]
mod partitions;
#[path = "../../examples/file_store/store.rs"]
mod store;

use jepsen_sim::{Cluster, for_seeds};
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::{Blobs, Host};
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use self::store::FileStore;

fn check(mut cluster: Cluster<FileStore>) {
    cluster.duration = sweep::pick(cluster.duration / 3, cluster.duration);
    partitions::check(cluster);
}

#[test]
fn files_and_tags_survive_faults() {
    for_seeds(sweep::cases(0..20), |seed| check(Cluster::start(seed, 5, FileStore::start)));
}

#[test]
#[should_panic = "a file is lost"]
fn chunks_that_are_only_in_memory_are_found_out() {
    check(Cluster::start(0, 3, |host: Host| {
        let memory = SimDisk::new(SeededRandom::new(0), SimDiskOptions::default()).open(&host.runtime);
        FileStore::start(Host { blobs: Blobs::new(host.runtime.clone(), memory.files), ..host })
    }));
}
