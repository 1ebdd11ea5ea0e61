//! URLs of other nodes, in virtual time.

use std::time::Duration;

use rpc_core::sim::World;

use super::memory::Memory;
use crate::compat::store::Store;
use crate::metrics::members::Members;

#[test]
fn members_are_asked_again_and_dead_ones_keep_their_url() {
    let world = World::new(1);
    let runtime = world.observer();
    world.run(async move {
        let store = Memory::new();
        let members = Members::new(store.node(&runtime), runtime.clone());
        let status = store.status().await.unwrap();
        for (told, expected) in [
            (None, None),
            (Some("http://old"), Some("http://old")),
            (Some("http://new"), Some("http://new")),
            (None, Some("http://new")),
        ] {
            let other = told.map(|url| ("10.0.0.2:7301".to_owned(), Some(url.to_owned())));
            store.state().urls = other.into_iter().collect();
            members.overview().await;
            let urls = members.urls(&status, "http://own").await;
            assert_eq!(urls, [Some("http://own".to_owned()), expected.map(str::to_owned)], "{told:?}");
            runtime.sleep(Duration::from_secs(1)).await;
        }
    });
}
