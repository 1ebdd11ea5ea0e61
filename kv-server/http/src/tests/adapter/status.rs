//! Status of the node behind the adapter, which is in the header of each answer to etcd's clients, in virtual time.

use std::time::Duration;

use futures_util::FutureExt;
use rpc_core::sim::World;

use super::memory::Memory;

#[test]
fn one_request_asks_for_the_status_and_others_use_the_last_one() {
    let world = World::new(1);
    let runtime = world.observer();
    world.run(async move {
        let store = Memory::new();
        let node = store.node(&runtime);
        node.view().await.unwrap();
        store.state().busy = true;
        assert!(node.view().now_or_never().is_some(), "a new status is not asked for again");
        runtime.sleep(Duration::from_millis(40)).await;
        let mut asking = Box::pin(node.view());
        assert!(asking.as_mut().now_or_never().is_none());
        assert!(node.view().now_or_never().is_some());
        runtime.sleep(Duration::from_millis(20)).await;
        assert!(node.view().now_or_never().is_none(), "the last one is too old now");
    });
}
