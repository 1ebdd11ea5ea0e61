//! Node as its HTTP port sees it, on three nodes in a simulated world.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::KeyRange;
use kv_server_machine::txn::{Op, Range, Txn};
use rpc_core::driver::fault::LinkPolicy;

use crate::support::cluster::{ALL, Cluster, key, on_cluster, others};
use crate::support::port::{anyone, write};

#[test]
fn reads_that_catch_up_together_see_all_earlier_writes_or_fail() {
    on_cluster(21, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let behind = others(leader)[0];
        let (writer, reader) = (cluster.port(leader), cluster.port(behind));
        let slow = LinkPolicy { delay_min_us: 30_000, delay_max_us: 30_000, ..LinkPolicy::default() };
        cluster.world.set_link(leader, behind, slow);
        let get = || reader.txn(anyone(), Txn::of(Op::Range(Range::of(KeyRange::of_key(key("k"))))));
        let answered = AtomicU64::new(0);

        let writes = async {
            loop {
                write(&writer, "k").await;
                answered.store(writer.revision(), Ordering::Relaxed);
                cluster.clock.sleep(Duration::from_millis(2)).await;
            }
        };
        let reads = join_all((1..=8).map(async |number| {
            for _ in 0..5 {
                // The reads arrive in the middle of each other's rounds.
                cluster.clock.sleep(Duration::from_millis(7 * number)).await;
                let earlier = answered.load(Ordering::Relaxed);
                let seen = get().await.unwrap().revision;
                assert!(seen >= earlier, "a read has revision {seen} after the write of {earlier}");
            }
        }));
        tokio::select! {
            biased;
            () = writes => {}
            _ = reads => {}
        }
        assert!(answered.load(Ordering::Relaxed) > 10);

        cluster.isolate(behind);
        assert!(join_all((0..8).map(|_| get())).await.iter().all(Result::is_err));
    });
}
