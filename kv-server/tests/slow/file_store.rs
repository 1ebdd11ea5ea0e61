//! The example `file_store`, with the partition test of its guide.

#[path = "../../examples/file_store/partitions.rs"]
mod partitions;
#[path = "../../examples/file_store/store.rs"]
mod store;

use anyhow::ensure;
use bytes::Bytes;
use jepsen_sim::{Cluster, for_seeds};
use raft_node::disk::sim::{SimDisk, SimDiskOptions};
use raft_node::{Blobs, Host};
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use self::store::FileStore;

#[test]
#[should_panic = "a chunk is out of reach"]
fn chunks_that_are_only_in_memory_are_found_out() {
    let mut cluster = Cluster::start(0, 3, |host: Host| {
        let memory = SimDisk::new(SeededRandom::new(0), SimDiskOptions::default()).open(&host.runtime);
        FileStore::start(Host { blobs: Blobs::new(host.runtime.clone(), memory.files), ..host })
    });
    cluster.duration /= 3;
    partitions::check(cluster);
}

#[test]
fn an_upload_leaves_all_its_chunks_or_none() {
    for_seeds(sweep::cases(0..20), |seed| {
        let mut cluster = Cluster::start(seed, 3, async |host: Host| {
            let blobs = host.blobs.clone();
            anyhow::Ok((FileStore::start(host).await?, blobs))
        });
        cluster.duration /= sweep::pick(3, 1);
        let report = cluster.run(async |(peer, _), operation| {
            _ = peer.put(&operation.number().to_string(), Bytes::from("123456")).await;
        });

        let upload_count = report.results.len() + report.interrupted;
        let blobs: Vec<Blobs> = cluster.nodes().into_values().map(|(_, blobs)| blobs).collect();
        cluster.until_ok(1, |(peer, _)| {
            let blobs = blobs.clone();
            async move {
                let mut file_count = 0;
                for number in 1..=upload_count {
                    file_count += usize::from(peer.get(&number.to_string()).await?.is_some());
                }
                assert!(file_count > 0);
                for blobs in blobs {
                    // Each of the three peers has two chunks of each file.
                    let names = blobs.names().await?;
                    ensure!(names.len() == 2 * file_count, "{names:?} for {file_count} files");
                }
                Ok(())
            }
        });
    });
}
