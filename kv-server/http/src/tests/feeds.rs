//! Requests for changes that watches share.

use futures_util::future::join_all;
use kv_client::api::{At, Caller, ChangesRequest, KeyRange, Login};
use kv_port::Asker;
use rpc_core::driver::system;
use rpc_core::runtime::Instant;

use super::memory::Memory;
use crate::feeds::Feeds;

#[tokio::test]
async fn watches_of_the_same_keys_share_a_request() {
    let (store, feeds) = (Memory::new(), Feeds::default());
    let node = store.node(&system::runtime(tokio::runtime::Handle::current()));
    store.put("a", "1");
    store.put("other", "1");
    let anyone = Login::from(Caller::Anyone);
    let changes = |after| {
        let after = At { cluster: None, revision: after };
        let keys = KeyRange::of_key("a");
        let request = ChangesRequest { keys, after, wait_ms: 1_000, previous: false };
        feeds.changes(&node, Asker::new(anyone.clone()), request, Instant::default())
    };
    let waiting = join_all([changes(1), changes(2), changes(2)]);
    let (told, ()) = tokio::join!(waiting, async { store.put("a", "2") });
    for reply in told {
        let revisions: Vec<_> = reply.unwrap().changes.iter().map(|change| change.revision).collect();
        assert_eq!(revisions, [3]);
    }
    assert_eq!(store.state().asked, 1);
}

#[tokio::test]
async fn two_users_of_the_same_name_share_no_request() {
    let (store, feeds) = (Memory::new(), Feeds::default());
    let node = store.node(&system::runtime(tokio::runtime::Handle::current()));
    store.put("a", "1");
    let logins = [1, 2].map(|since| Login { caller: Caller::User("bob".to_owned()), since: Some(since) });
    let after = At { cluster: None, revision: 1 };
    let request = ChangesRequest { keys: KeyRange::of_key("a"), after, wait_ms: 1_000, previous: false };
    let waiting = logins
        .iter()
        .map(|login| feeds.changes(&node, Asker::new(login.clone()), request.clone(), Instant::default()));
    tokio::join!(join_all(waiting), async { store.put("a", "2") });
    assert_eq!(store.state().asked, 2);
}
