//! The file store under partitions, crashes and power cuts.

use bytes::Bytes;
use jepsen_sim::{Cluster, Operation, for_seeds};

use super::store::FileStore;

#[test]
fn files_and_tags_survive_faults() {
    for_seeds(rpc_core::sim::sweep::cases(0..20), |seed| check(Cluster::start(seed, 5, FileStore::start)));
}

pub(crate) fn check(mut cluster: Cluster<FileStore>) {
    let report = cluster.run(async |peer: FileStore, operation: Operation| {
        let name = format!("file-{}", operation.random(3));
        if operation.random(2) == 0 {
            let get = operation.get(&name);
            peer.get(&name).await.map(|data| get.ok(data)).ok();
            return None;
        }
        let data = Bytes::from(format!("{:08}", operation.number()).repeat(500));
        let put = operation.put(&name, data.clone());
        match peer.put(&name, data).await {
            Ok(true) => put.ok(()),
            Ok(false) => put.fail(),
            Err(_) => {}
        }
        let tag = operation.number();
        peer.tags.update(move |tags, actor| tags.insert(actor, tag.to_string())).await.unwrap();
        Some(tag.to_string())
    });

    cluster.blackout();
    for name in ["file-0", "file-1", "file-2"] {
        cluster.until_ok(1, async move |peer| peer.get(name).await);
    }
    cluster.until_all(|peer| report.results.iter().flatten().all(|tag| peer.tags.get().contains(tag)));
}
