//! Many watches and many waiters for a lock in one client.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::Changes;
use kv_client::api::{Access, AuthChange, AuthError, Caller, KeyRange};

use crate::support::cluster::{ALL, Cluster, on_cluster, on_idle_cluster};
use crate::support::users;
use crate::support::waiting::{present, watches};

#[test]
fn a_parked_watch_moves_on_and_notices_an_outage() {
    on_idle_cluster(2, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        let watches = watches(&client, 40, present(&client).await).into_iter();
        let mut watches: Vec<_> = watches.map(|watch| watch.outage_timeout(client.timeout())).collect();
        let other = client.put("other", "").await.committed().unwrap().revision;
        let waiting = join_all(watches.iter_mut().map(Changes::next));
        cluster.clock.timeout(Duration::from_secs(25), waiting).await.unwrap_err();
        assert!(watches.iter().all(|watch| watch.at().revision == other));

        for node in ALL {
            cluster.crash(node);
        }
        let waiting = join_all(watches.iter_mut().map(Changes::next));
        let ended = cluster.clock.timeout(Duration::from_secs(30), waiting).await.unwrap();
        assert!(ended.iter().all(Result::is_err));
    });
}

#[test]
fn a_parked_watch_needs_its_right_as_long_as_it_waits() {
    on_cluster(3, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        users::add(&root, "app", "a/", Access::Read).await;
        users::enable(&root).await;
        let app = root.acting_for(Caller::User("app".to_owned()));
        let after = present(&app).await;
        let mut watches = watches(&app, 40, after);
        let revoke = async {
            cluster.clock.sleep(Duration::from_secs(1)).await;
            let foreign = app.follow(KeyRange::of_key("b"), after, false).next().await;
            assert_eq!(users::reason(&foreign.unwrap_err()), Some(AuthError::PermissionDenied));
            users::change(&root, AuthChange::RevokeRole { user: "app".to_owned(), role: "app".to_owned() })
                .await;
        };
        let both = async { tokio::join!(join_all(watches.iter_mut().map(Changes::next)), revoke) };
        let (ended, ()) = cluster.clock.timeout(Duration::from_secs(5), both).await.unwrap();
        for ended in ended {
            assert_eq!(users::reason(&ended.unwrap_err()), Some(AuthError::PermissionDenied));
        }
    });
}
