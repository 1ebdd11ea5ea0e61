//! Users and their rights, on three nodes in a simulated world.

use std::time::Duration;

use kv_client::api::{Access, AuthChange, AuthError};
use kv_client::{Outcome, Reason};
use rpc_core::sim::sweep;

use crate::support::cluster::{ALL, Cluster, on_cluster, others};
use crate::support::users::{add, change, enable, reason, user};

#[test]
fn a_right_that_is_taken_away_is_gone_at_that_revision() {
    for seed in sweep::cases(50..54) {
        on_cluster(seed, 3, async move |cluster: Cluster| {
            let leader = cluster.leader(&ALL).await;
            let root = cluster.library();
            add(&root, "alice", "a", Access::ReadWrite).await;
            enable(&root).await;
            let writers: Vec<_> = (0..8)
                .map(|number| {
                    let (client, clock) = (root.acting_for(user("alice")), cluster.clock.clone());
                    cluster.clock.spawn("writer", async move {
                        let mut last = 0;
                        loop {
                            match client.put(format!("a{number}"), "x").await {
                                Outcome::Committed { revision, .. } => last = revision,
                                Outcome::NotCommitted(Reason::Refused(refusal))
                                    if reason(&refusal) == Some(AuthError::PermissionDenied) =>
                                {
                                    return last;
                                }
                                outcome => panic!("{outcome:?}"),
                            }
                            clock.sleep(Duration::from_millis(1)).await;
                        }
                    })
                })
                .collect();
            // One node applies the change late.
            cluster.clock.sleep(Duration::from_millis(sweep::pick(100, 300))).await;
            cluster.world.pause(others(leader)[0]);
            let revoke = AuthChange::RevokeRole { user: "alice".to_owned(), role: "alice".to_owned() };
            let revoked = change(&root, revoke).await;
            cluster.world.resume(others(leader)[0]);
            for writer in writers {
                let last = writer.await.unwrap();
                assert!(0 < last && last <= revoked, "a write at {last}, after the change at {revoked}");
            }
        });
    }
}
