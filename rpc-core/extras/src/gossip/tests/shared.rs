use std::io;

use bytes::Bytes;
use futures_util::future::join_all;
use rpc_core_runtime::BoxFuture;

use super::*;
use crate::crdt::{Actor, Counter, OrSet};
use crate::gossip::local_copy::LocalCopy;

/// Storage for one value.
#[derive(Clone, Default)]
struct Disk(Arc<Mutex<DiskState>>);

#[derive(Default)]
struct DiskState {
    bytes: Option<Bytes>,
    save_count: usize,
    is_full: bool,
}

impl Storage for Disk {
    fn load(&self, _: &str) -> BoxFuture<io::Result<Option<Bytes>>> {
        Box::pin(std::future::ready(Ok(self.0.lock().bytes.clone())))
    }

    fn save(&self, _: &str, bytes: Bytes) -> BoxFuture<io::Result<()>> {
        let disk = self.clone();
        Box::pin(async move {
            Runtime::current().unwrap().sleep(Duration::from_millis(5)).await;
            let mut disk = disk.0.lock();
            if disk.is_full {
                return Err(io::ErrorKind::StorageFull.into());
            }
            disk.bytes = Some(bytes);
            disk.save_count += 1;
            Ok(())
        })
    }
}

impl Mesh {
    fn share<T: Shareable>(
        &self,
        node: u64,
        name: &'static str,
        disk: &Disk,
    ) -> Result<Shared<T>, ShareError> {
        let (gossip, disk) = (self.gossip(node), disk.clone());
        self.world.run(async move { gossip.share(name, disk).await })
    }

    fn update<T: Shareable>(
        &self,
        copy: &Shared<T>,
        change: impl FnOnce(&mut T, Actor) + Send + 'static,
    ) -> Result<(), ShareError> {
        let copy = copy.clone();
        self.world.run(self.world.observer().enter(async move { copy.update(change).await }))
    }

    fn add(&self, copy: &Shared<Counter>, amount: i64) -> Result<(), ShareError> {
        self.update(copy, move |counter, actor| counter.add(actor, amount))
    }

    fn restart(&mut self, node: u64, disk: &Disk) -> Shared<Counter> {
        self.crash(node);
        self.start(node, 7_000 + node, 7_001);
        self.share(node, "visits", disk).unwrap()
    }
}

#[test]
fn a_counter_converges_after_a_partition_and_the_loss_of_a_disk() {
    let mut mesh = Mesh::new(1, 50_000).complete(3);
    let mut copies = [1, 2, 3].map(|node| mesh.share(node, "visits", &Disk::default()).unwrap());

    mesh.cut(&[3]);
    mesh.add(&copies[0], 1).unwrap();
    mesh.add(&copies[2], 20).unwrap();
    mesh.sleep(MINUTE / 3);
    assert_eq!(copies.each_ref().map(|copy| copy.get().value()), [1, 1, 20]);
    mesh.world.heal_links();
    mesh.sleep(MINUTE / 3);
    assert_eq!(copies.each_ref().map(|copy| copy.get().value()), [21; 3]);

    // The new process counts before it has heard of the old one's 20.
    copies[2] = mesh.restart(3, &Disk::default());
    mesh.add(&copies[2], 300).unwrap();
    mesh.sleep(MINUTE / 3);
    assert_eq!(copies.each_ref().map(|copy| copy.get().value()), [321; 3]);
}

#[test]
fn a_node_that_restarts_alone_has_its_updates_and_what_it_had_merged() {
    let mut mesh = Mesh::new(1, 0).complete(2);
    let disk = Disk::default();
    let own = mesh.share(1, "visits", &disk).unwrap();
    mesh.add(&mesh.share(2, "visits", &Disk::default()).unwrap(), 20).unwrap();
    mesh.world.run(async move { own.wait_for(|counter: &Counter| counter.value() == 20).await });
    mesh.crash(2);

    let own = mesh.restart(1, &disk);
    mesh.add(&own, 1).unwrap();
    assert_eq!(mesh.restart(1, &disk).get().value(), 21);
    assert!(matches!(mesh.share::<OrSet<u64>>(1, "other", &disk), Err(ShareError::Codec(_))));
}

#[test]
fn an_update_that_is_not_saved_is_unknown_and_not_shown() {
    let mesh = Mesh::new(1, 0).complete(1);
    let disk = Disk::default();
    let copy = mesh.share(1, "visits", &disk).unwrap();
    disk.0.lock().is_full = true;
    assert!(matches!(mesh.add(&copy, 1), Err(ShareError::Unknown(_))));
    assert_eq!(copy.get().value(), 0);
    disk.0.lock().is_full = false;
    mesh.add(&copy, 20).unwrap();
    assert_eq!(copy.get().value(), 21);
}

#[test]
fn concurrent_updates_share_their_saves() {
    let mesh = Mesh::new(1, 0).complete(1);
    let disk = Disk::default();
    let copy: Shared<Counter> = mesh.share(1, "visits", &disk).unwrap();
    let sum = mesh.world.run(mesh.world.observer().enter(async move {
        let add_often = async |_| {
            for _ in 0..10 {
                copy.update(|counter, actor| counter.add(actor, 1)).await.unwrap();
            }
        };
        join_all((0..20).map(add_often)).await;
        copy.get().value()
    }));
    let save_count = disk.0.lock().save_count;
    assert!(sum == 200 && (10..=20).contains(&save_count), "{sum} in {save_count} saves");
}

#[test]
fn copies_that_were_filled_apart_converge_and_can_then_only_shrink() {
    let mesh = Mesh::new(1, 0).complete(2);
    let copies = [1, 2].map(|node| mesh.share(node, "tags", &Disk::default()).unwrap());
    let large = |letter: &str| letter.repeat(VALUE_SIZE_MAX * 2 / 3);
    let insert = |copy: &Shared<OrSet<String>>, tag| mesh.update(copy, |tags, actor| tags.insert(actor, tag));
    mesh.cut(&[1]);
    insert(&copies[0], large("a")).unwrap();
    insert(&copies[1], large("b")).unwrap();
    assert!(matches!(
        insert(&copies[1], large("c")),
        Err(ShareError::TooLarge { size_max: VALUE_SIZE_MAX, .. })
    ));

    mesh.world.heal_links();
    mesh.sleep(MINUTE / 10);
    assert!(copies.iter().all(|copy| copy.get().iter().eq(&[large("a"), large("b")])));
    assert!(insert(&copies[0], "small".to_owned()).is_err());
    mesh.update(&copies[0], move |tags, _| assert!(tags.remove(&large("b")))).unwrap();
    mesh.sleep(MINUTE / 10);
    assert!(copies[1].get().iter().eq(&[large("a")]));
}

#[test]
fn a_merge_beyond_the_limit_loses_nothing_and_succeeds_after_a_removal() {
    let large = |actor: u64| actor.to_string().repeat(MERGED_SIZE_MAX * 2 / 3);
    let copy_of = move |actor: u64| {
        let mut set = OrSet::default();
        set.insert(Actor(actor), large(actor));
        codec::encode(&set).unwrap()
    };
    let world = World::new(1);
    let runtime = world.start(1);
    world.run(runtime.clone().enter(async move {
        let copy =
            LocalCopy::<OrSet<String>>::load("tags", Box::new(Disk::default()), runtime, Arc::default());
        let copy = copy.await.unwrap();
        copy.merge(copy_of(1)).await.unwrap();
        assert!(matches!(copy.merge(copy_of(2)).await, Err(ShareError::TooLarge { .. })));
        assert!(copy.update(move |set| set.remove(&large(1))).await.unwrap());
        copy.merge(copy_of(2)).await.unwrap();
        assert!(copy.saved().value.iter().eq(&[large(2)]));
    }));
}

#[test]
fn a_value_of_another_type_is_not_merged_and_holds_up_no_other() {
    let mesh = Mesh::new(1, 0).complete(2);
    let counter = mesh.share(1, "a", &Disk::default()).unwrap();
    let set = mesh.share::<OrSet<u64>>(2, "a", &Disk::default()).unwrap();
    assert!(matches!(mesh.share::<Counter>(2, "a", &Disk::default()), Err(ShareError::NameInUse(_))));
    let others = [1, 2].map(|node| mesh.share(node, "b", &Disk::default()).unwrap());
    for copy in [&counter, &others[0]] {
        mesh.add(copy, 1).unwrap();
    }
    mesh.sleep(MINUTE / 10);
    assert_eq!((set.get(), others[1].get().value()), (OrSet::default(), 1));
}
