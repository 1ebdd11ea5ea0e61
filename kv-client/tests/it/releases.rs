//! Releases of locks and resignations of leaders, after a loss and without one.

use std::time::Duration;

use kv_client::api::{Operation, Transaction};
use kv_client::{Election, Lock, ReleaseError, TTL_DEFAULT, WriteError};

use crate::support::played::{Manner, cluster, world};

#[test]
fn a_loss_is_reported_also_before_the_holder_has_noticed_it() {
    let (world, table, [client]) = world(1);
    let runtime = world.observer();
    world.run(async move {
        // The watches of the holders are refused, so only the release can find out.
        let held = Lock::new(&client, "jobs").acquire().await.unwrap();
        table.lock().hidden = Some(held.key().clone());
        client.delete(held.key().clone()).await.committed().unwrap();
        runtime.sleep(Duration::from_millis(50)).await;
        assert!(!held.lease().is_lost());
        assert_eq!(held.release().await, Err(ReleaseError::Lost));

        let lead = Election::new(&client, "scheduler").campaign("one").await.unwrap();
        table.lock().hidden = Some(lead.key().clone());
        let revoke = Transaction::default().then(Operation::Revoke { lease: lead.lease().id() });
        client.commit(revoke).await.committed().unwrap();
        assert!(!lead.lease().is_lost());
        assert_eq!(lead.resign().await, Err(ReleaseError::Lost));
    });
}

#[test]
fn without_an_answer_a_release_is_a_loss_only_after_the_lease_has_run_out() {
    let (world, table, [client]) = world(2);
    let runtime = world.observer();
    world.run(async move {
        let first = Lock::new(&client, "first").acquire().await.unwrap();
        let second = Lock::new(&client, "second").acquire().await.unwrap();
        table.set(1, Manner::Swallow);
        assert!(matches!(first.release().await, Err(ReleaseError::Write(WriteError::Unknown(_)))));
        runtime.sleep(TTL_DEFAULT).await;
        assert_eq!(second.release().await, Err(ReleaseError::Lost));
    });
}

#[test]
fn a_release_that_is_sent_again_reports_no_loss() {
    let (world, table, client) = cluster(3);
    world.run(async move {
        let held = Lock::new(&client, "jobs").acquire().await.unwrap();
        table.set(1, Manner::DoAndSwallow);
        assert_eq!(held.release().await, Ok(()));
        assert_eq!(table.calls(2, "commit"), 1, "another node has answered");
        assert_eq!(table.keys(), [""; 0]);
    });
}
