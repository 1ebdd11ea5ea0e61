//! Methods of a program on the socket of its node.

use std::time::Duration;

use bytes::Bytes;
use jepsen_sim::Cluster;
use kv_client::api::AuthChange;
use kv_server::server::Server;
use raft_node::Host;
use rpc_core::peer::Peer;
use rpc_core::rpc::{CallError, Code, Never, Services};
use rpc_core::security::{NodeKey, Security, SharedKey};

#[test]
fn the_key_of_a_user_reaches_only_the_methods_that_the_program_opens_and_only_while_the_user_exists() {
    let shared = || SharedKey::new([1; 32]);
    let user = || NodeKey::new([2; 32]);
    let cluster = Cluster::start(1, 1, move |host: Host| {
        Server::start_on(Host { security: Security::shared_key(shared()), ..host }, |_| {})
    });
    let server = &cluster.nodes()[&1];
    let method = |name| Services::new().method_sync(name, |_, (): ()| Ok::<(), Never>(()));
    server.serve(method("own.closed").merge(method("kv.own"))).unwrap();
    server.serve_users(method("own.open")).unwrap();
    assert!(server.serve_users(method("kv.get")).is_err());

    let change = |change: AuthChange| {
        let client = server.client().with_timeout(Duration::from_secs(10));
        cluster.on(1, async move |_| client.change_auth(change).await).unwrap();
    };
    change(AuthChange::AddUser { name: "ann".to_owned(), password: None });
    change(AuthChange::SetKey { name: "ann".to_owned(), key: Bytes::copy_from_slice(&user().public().0) });

    let world = cluster.world();
    let connect = |number: u8, security| {
        let runtime = world.start(number.into());
        let socket = world.bind(number.into(), ([10, 0, 1, number], 1).into());
        let peer = Peer::builder(runtime).security(security).start(socket).unwrap();
        peer.remote(server.local_addr())
    };
    let member = connect(11, Security::shared_key(shared()));
    let ann = connect(12, Security::client(shared().for_clients(), user()));
    let keyless = connect(13, Security::insecure());
    let refusals = |remote: &rpc_core::rpc::Remote| {
        ["own.open", "own.closed", "kv.own"].map(|name| {
            let call = remote.call::<_, (), Never>(name, &()).timeout(Duration::from_millis(200));
            match world.run(call.into_future()) {
                Ok(()) => None,
                Err(CallError::Rpc(error)) => Some(error.code),
                Err(error) => panic!("{error:?}"),
            }
        })
    };
    assert_eq!(refusals(&member), [None; 3]);
    assert_eq!(refusals(&ann), [None, Some(Code::Forbidden), Some(Code::Forbidden)]);
    assert!(refusals(&keyless).iter().all(Option::is_some));

    change(AuthChange::DeleteUser("ann".to_owned()));
    assert_eq!(refusals(&ann)[0], Some(Code::Forbidden));
}
