//! A process that wakes after a pause may be a copy, and must send nothing under its old keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rpc_core::peer::Peer;
use rpc_core::rpc::{Code, Never};
use rpc_core::runtime::{Abort, Backend, BoxFuture, Instant, Runtime};
use rpc_core::security::{Security, SharedKey};
use rpc_core::sim::World;

use crate::simulated::{address, rpc_error};

const SERVER: u64 = 1;
const CLIENT: u64 = 2;

/// Returns a server, and a client that has just used an encrypted connection to it.
fn connected(world: &World) -> [Peer; 2] {
    let peers = [SERVER, CLIENT].map(|node| start(world, node, world.start(node)));
    call(world, &peers[1]);
    peers
}

fn start(world: &World, node: u64, runtime: Runtime) -> Peer {
    let builder = Peer::builder(runtime).security(Security::shared_key(SharedKey::new([7; 32])));
    builder.start(world.bind(node, address(node))).expect("it has no services")
}

fn call(world: &World, client: &Peer) {
    let server = client.copy_safe_remote(address(SERVER));
    let answer = world.run(async move { server.call::<_, (), Never>("missing", &()).once().await });
    assert_eq!(rpc_error(answer).code, Code::MethodNotFound);
}

fn pass(world: &World, seconds: u64) {
    world.run(world.observer().sleep(Duration::from_secs(seconds)));
}

#[test]
fn nothing_is_sent_after_a_pause() {
    // At first an acknowledgement is due, and later only the CLOSE of an idle connection.
    for (idle, pause) in [(0, 3), (2, 3), (0, 600), (2, 600)] {
        let world = World::new(1);
        let [_server, client] = connected(&world);
        pass(&world, idle);
        world.pause(CLIENT);
        let sent = client.counters().datagrams_sent;
        pass(&world, pause);
        world.resume(CLIENT);
        pass(&world, 20);

        // A reset answers a packet for an unknown connection, and needs no nonce.
        let counters = client.counters();
        assert_eq!(
            counters.datagrams_sent - counters.resets_sent,
            sent,
            "idle for {idle} s, paused for {pause} s"
        );
    }
}

#[test]
fn a_call_gets_a_new_connection_after_a_pause_but_not_after_idle_time() {
    let world = World::new(2);
    let [_server, client] = connected(&world);
    pass(&world, 5);
    call(&world, &client);
    assert_eq!(client.counters().connections_established, 1);

    world.pause(CLIENT);
    pass(&world, 5);
    world.resume(CLIENT);
    call(&world, &client);
    assert_eq!(client.counters().connections_established, 2);
}

/// Runtime that counts the pauses of its process, as the real one does. A pause of the simulated node alone then stands for
/// a task that blocks the thread.
struct Counting {
    below: Runtime,
    pause_count: AtomicU64,
}

impl Backend for Counting {
    fn now(&self) -> Instant {
        self.below.now()
    }

    fn wall_ms(&self) -> u64 {
        self.below.wall_ms()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<()> {
        Box::pin(self.below.sleep_until(deadline))
    }

    fn spawn(&self, name: &'static str, task: BoxFuture<()>) -> Abort {
        self.below.spawn_detached(name, task)
    }

    fn spawn_thread(&self, name: &'static str, task: BoxFuture<()>) {
        self.below.spawn_thread(name, task);
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.below.fill_random(bytes);
    }

    fn pause_count(&self) -> Option<u64> {
        Some(self.pause_count.load(Ordering::Relaxed))
    }
}

#[test]
fn a_connection_outlasts_a_blocked_thread_but_not_a_pause_of_the_process() {
    let world = World::new(3);
    let _server = start(&world, SERVER, world.start(SERVER));
    let backend = Arc::new(Counting { below: world.start(CLIENT), pause_count: AtomicU64::new(0) });
    let client = start(&world, CLIENT, Runtime::new(Arc::<Counting>::clone(&backend)));
    call(&world, &client);

    for (pause_count, connection_count) in [(0, 1), (0, 1), (1, 2), (1, 2)] {
        world.pause(CLIENT);
        pass(&world, 3);
        backend.pause_count.store(pause_count, Ordering::Relaxed);
        world.resume(CLIENT);
        call(&world, &client);
        assert_eq!(client.counters().connections_established, connection_count);
    }
}

#[cfg(feature = "gossip")]
#[test]
fn a_shared_value_gets_a_new_actor_after_a_pause_of_the_process() {
    use std::future::ready;
    use std::io;

    use bytes::Bytes;
    use rpc_core::crdt::Counter;
    use rpc_core::gossip::{Config, Gossip, NodeId, Storage};

    struct Nowhere;

    impl Storage for Nowhere {
        fn load(&self, _: &str) -> BoxFuture<io::Result<Option<Bytes>>> {
            Box::pin(ready(Ok(None)))
        }

        fn save(&self, _: &str, _: Bytes) -> BoxFuture<io::Result<()>> {
            Box::pin(ready(Ok(())))
        }
    }

    let world = World::new(3);
    let backend = Arc::new(Counting { below: world.start(CLIENT), pause_count: AtomicU64::new(0) });
    let gossip = Gossip::new(Runtime::new(Arc::<Counting>::clone(&backend)), NodeId(1), Config::default());
    world.run(async move {
        let counter = gossip.share::<Counter>("visits", Nowhere).await.unwrap();
        let actor = async || counter.update(|_, actor| actor).await.unwrap();
        let first = actor().await;
        assert_eq!(actor().await, first);
        backend.pause_count.store(1, Ordering::Relaxed);
        assert_ne!(actor().await, first);
    });
}
