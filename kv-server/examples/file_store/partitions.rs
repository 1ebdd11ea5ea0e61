//! The file store under partitions, crashes and power cuts.

use std::time::Duration;

use bytes::Bytes;
use jepsen_sim::{Cluster, Operation};

use super::store::FileStore;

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
        let tag = operation.number().to_string();
        peer.tag(tag.clone()).await.ok().map(|()| tag)
    });

    cluster.nodes().into_keys().for_each(|id| cluster.cut_power(id));
    cluster.heal();
    // A peer that has missed a decision asks for it after half a minute.
    let give_up = cluster.world().now() + Duration::from_secs(45);
    for name in ["file-0", "file-1", "file-2"] {
        while let Err(error) = cluster.on(1, async move |peer| peer.get(name).await) {
            assert!(cluster.world().now() < give_up, "a file is lost: {error}");
            cluster.pass(Duration::from_secs(1));
        }
    }
    cluster.until_all(|peer| report.results.iter().flatten().all(|tag| peer.tags.get().contains(tag)));
}
