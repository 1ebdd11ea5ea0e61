//! Tests for peers that each have a key of their own.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use rpc_core_transport::security::{Directory, Route, SharedKey};

use super::*;

const OF_SERVER: SharedKey = SharedKey::new([1; 32]);
const OF_CLIENT: SharedKey = SharedKey::new([2; 32]);
const HANDED_OUT: SharedKey = SharedKey::new([3; 32]);

/// Has one route for all addresses.
struct Single {
    route: Mutex<Route>,
    version: AtomicU64,
    accepts_plain: bool,
}

impl Single {
    fn new(route: Route, accepts_plain: bool) -> Arc<Self> {
        Arc::new(Self { route: Mutex::new(route), version: AtomicU64::new(0), accepts_plain })
    }

    fn set(&self, route: Route) {
        *self.route.lock().unwrap() = route;
        self.version.fetch_add(1, Ordering::Relaxed);
    }
}

impl Directory for Single {
    fn route(&self, _: SocketAddr) -> Route {
        self.route.lock().unwrap().clone()
    }

    fn handed_out(&self) -> Vec<SharedKey> {
        vec![HANDED_OUT]
    }

    fn version(&self) -> u64 {
        self.version.load(Ordering::Relaxed)
    }

    fn accepts_plain(&self) -> bool {
        self.accepts_plain
    }
}

fn server(world: &World, security: Security) -> Peer {
    let services = Services::new().method("ping", |_, (): ()| async { Ok::<_, Never>(()) });
    Peer::builder(world.start(1))
        .services(services)
        .security(security)
        .start(world.bind(1, address(1)))
        .unwrap()
}

fn client(world: &World, security: Security) -> Peer {
    Peer::builder(world.start(2)).security(security).start(world.bind(2, address(2))).unwrap()
}

fn is_answered(world: &World, client: &Peer) -> bool {
    let call = client.remote(address(1)).call::<_, (), Never>("ping", &());
    world.run(async move { call.timeout(Duration::from_secs(2)).once().await }).is_ok()
}

#[test]
fn a_peer_is_reached_only_while_its_key_is_known() {
    let world = World::new(1);
    let _server =
        server(&world, Security::shared_key(OF_SERVER).with_directory(Single::new(Route::Shared, false)));
    let directory = Single::new(Route::Shared, false);
    let client = client(&world, Security::shared_key(OF_CLIENT).with_directory(directory.clone()));
    assert!(!is_answered(&world, &client));

    directory.set(Route::Key(HANDED_OUT));
    // The first call may still find the connection with the former key.
    is_answered(&world, &client);
    assert!(is_answered(&world, &client));

    directory.set(Route::Shared);
    assert!(!is_answered(&world, &client));
}

#[test]
fn plain_connections_need_the_consent_of_both_sides() {
    let keyed = |key, route, accepts_plain| {
        Security::shared_key(key).with_directory(Single::new(route, accepts_plain))
    };
    let cases = [
        (keyed(OF_SERVER, Route::Shared, true), Security::insecure(), true),
        (keyed(OF_SERVER, Route::Plain, false), Security::insecure(), false),
        (Security::insecure(), keyed(OF_CLIENT, Route::Plain, false), true),
        (Security::insecure(), keyed(OF_CLIENT, Route::Shared, true), false),
    ];
    for (number, (of_server, of_client, expected)) in cases.into_iter().enumerate() {
        let world = World::new(1);
        let _server = server(&world, of_server);
        assert_eq!(is_answered(&world, &client(&world, of_client)), expected, "case {number}");
    }
}
