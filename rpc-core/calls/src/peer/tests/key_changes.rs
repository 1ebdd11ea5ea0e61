//! Tests for peers whose keys change while they run.

use rpc_core_transport::security::{KeyRing, KeySet, NodeKey, RingKeys, SharedKey};

use super::*;

const OLD: SharedKey = SharedKey::new([1; 32]);
const NEW: SharedKey = SharedKey::new([2; 32]);

/// Keys of a side before, during and after a change.
const STAGES: [KeySet<SharedKey>; 3] = [KeySet::one(OLD), KeySet::two(OLD, NEW), KeySet::one(NEW)];

fn of_server(stage: usize) -> RingKeys {
    RingKeys::Shared(STAGES[stage].clone())
}

fn of_user(stage: usize) -> RingKeys {
    RingKeys::Client(STAGES[stage].map(SharedKey::for_clients), NodeKey::new([3; 32]))
}

/// Starts a server whose method `wait` takes as many milliseconds as it is told.
fn server(world: &World, ring: &KeyRing) -> Peer {
    let runtime = world.start(1);
    let clock = runtime.clone();
    let services = Services::new().method("wait", move |_, ms: u64| {
        let clock = clock.clone();
        async move {
            clock.sleep(Duration::from_millis(ms)).await;
            Ok::<_, Never>(())
        }
    });
    let security = ring.security().accept_clients(|_| true);
    Peer::builder(runtime).services(services).security(security).start(world.bind(1, address(1))).unwrap()
}

fn client(world: &World, ring: &KeyRing) -> Peer {
    Peer::builder(world.start(2)).security(ring.security()).start(world.bind(2, address(2))).unwrap()
}

async fn wait(client: Peer, ms: u64) -> Result<(), CallError<Never>> {
    let call = client.remote(address(1)).call::<_, (), Never>("wait", &ms);
    call.timeout(Duration::from_secs(4)).once().await
}

#[test]
fn sides_connect_with_the_newest_key_that_both_have() {
    let (old, new) = (Some(OLD.id()), Some(NEW.id()));
    let expected = [[old, old, None], [old, new, new], [None, new, new]];
    for of_client in [of_server, of_user] {
        for (server_stage, row) in expected.into_iter().enumerate() {
            for (client_stage, expected) in row.into_iter().enumerate() {
                let world = World::new(1);
                let server = server(&world, &KeyRing::new(of_server(server_stage)));
                let client = client(&world, &KeyRing::new(of_client(client_stage)));
                let called = world.run(wait(client, 0));
                let key = called.ok().and_then(|()| server.peers()[0].key);
                assert_eq!(key, expected, "server at {server_stage}, client at {client_stage}");
            }
        }
    }
}

#[test]
fn connections_move_to_a_new_key_and_fail_no_call() {
    for of_client in [of_server, of_user] {
        for server_is_first in [true, false] {
            let world = World::new(2);
            let rings = [KeyRing::new(of_server(0)), KeyRing::new(of_client(0))];
            let (server, client) = (server(&world, &rings[0]), client(&world, &rings[1]));
            let clock = world.observer();
            world.run(async move {
                for stage in [1, 2] {
                    let keys = [of_server(stage), of_client(stage)];
                    for side in if server_is_first { [0, 1] } else { [1, 0] } {
                        let open = clock.spawn("open call", wait(client.clone(), 2_000));
                        clock.sleep(Duration::from_millis(100)).await;
                        assert!(rings[side].replace(keys[side].clone()));
                        for _ in 0..150 {
                            assert_eq!(wait(client.clone(), 100).await, Ok(()));
                        }
                        assert_eq!(open.await.unwrap(), Ok(()));
                    }
                    let keys: Vec<_> = server.peers().iter().map(|peer| peer.key).collect();
                    assert_eq!(keys, [Some(NEW.id())], "stage {stage}");
                }
            });
        }
    }
}

#[test]
fn a_dropped_key_ends_its_connections_and_opens_no_other() {
    for of_client in [of_server, of_user] {
        let world = World::new(3);
        let ring = KeyRing::new(of_server(1));
        let (server, client) = (server(&world, &ring), client(&world, &KeyRing::new(of_client(0))));
        let clock = world.observer();
        world.run(async move {
            let open = clock.spawn("open call", wait(client.clone(), 1_000));
            clock.sleep(Duration::from_millis(100)).await;
            assert!(ring.replace(of_server(2)));
            let error = failed(open.await.unwrap(), Code::ConnectionLost, CallOutcome::Unknown);
            assert!(error.message.contains("no longer valid"), "{}", error.message);
            assert!(wait(client, 0).await.is_err());
            assert!(server.peers().iter().all(|peer| !peer.established));
        });
    }
}

/// The server cannot tell the key of a connection that it has forgotten.
#[test]
fn a_restarted_server_resets_the_connections_of_either_key() {
    for of_client in [of_server, of_user] {
        for stage in [0, 2] {
            let world = World::new(4);
            let ring = KeyRing::new(of_server(1));
            let _first = server(&world, &ring);
            let client = client(&world, &KeyRing::new(of_client(stage)));
            assert_eq!(world.run(wait(client.clone(), 0)), Ok(()));
            world.crash(1);
            let _second = server(&world, &ring);
            let error = failed(world.run(wait(client, 0)), Code::ConnectionLost, CallOutcome::Unknown);
            assert!(error.message.contains("restarted"), "{}", error.message);
        }
    }
}
