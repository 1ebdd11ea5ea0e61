//! Tests for paths that go silent: stale NAT entries, lost batches, and the errors that name a cause.

use std::future::ready;

use rpc_core_runtime::BoxFuture;
use rpc_core_runtime::driver::fault::{Direction, FaultySocket, LinkFaults};
use rpc_core_runtime::driver::names::Resolver;
use serde_bytes::ByteBuf;

use super::*;
use crate::peer::name::Name;

const SERVER: u64 = 1;
const CLIENT: u64 = 2;
const OTHER: u64 = 3;
const SECOND: Duration = Duration::from_secs(1);
const CUT: LinkPolicy = LinkPolicy {
    cut: true,
    loss: 0,
    duplicate: 0,
    replay: 0,
    corrupt: 0,
    truncate: 0,
    delay_min_us: 0,
    delay_max_us: 0,
};

fn server(world: &World, node: u64) -> (Peer, Arc<AtomicU64>) {
    let executions = Arc::default();
    let sink = |_: Ctx, body: ByteBuf| async move { Ok::<_, Never>(body.len()) };
    (start(world, node, calc(&executions).method("sink", sink)), executions)
}

fn moving_client(world: &World) -> Peer {
    start_with(world, CLIENT, |builder| builder.free_ports(world.free_ports(CLIENT)))
}

async fn count(remote: &Remote, timeout: Duration) -> Result<u64, CallError<Never>> {
    remote.at("calc").call("count", &()).timeout(timeout).once().await
}

/// Calls until one call is answered. Returns the time that this took, or `None` after a minute.
async fn time_to_answer(clock: &Runtime, remote: &Remote) -> Option<Duration> {
    let begun = clock.now();
    while clock.now() - begun < 60 * SECOND {
        if count(remote, SECOND / 4).await.is_ok() {
            return Some(clock.now() - begun);
        }
    }
    None
}

async fn send(remote: &Remote, size: usize) {
    let sent = remote.at("calc").call::<_, usize, Never>("sink", &ByteBuf::from(vec![7; size])).once().await;
    assert_eq!(sent, Ok(size));
}

#[test]
fn a_client_escapes_a_stale_nat_entry_unless_its_socket_is_the_callers() {
    for may_move in [true, false] {
        let world = World::new(1);
        let client =
            if may_move { moving_client(&world) } else { start_with(&world, CLIENT, |builder| builder) };
        let (_server, network) = (server(&world, SERVER), world.clone());
        let time = world.run(async move {
            let remote = client.remote(address(SERVER));
            count(&remote, SECOND).await.unwrap();
            network.recreate_behind_nat(address(SERVER));
            let _recreated = server(&network, SERVER);
            time_to_answer(&network.observer(), &remote).await
        });
        assert_eq!(time.map(|time| time < 2 * SECOND), may_move.then_some(true), "{time:?}");
    }
}

#[test]
fn a_call_in_flight_moves_with_its_connection_and_runs_once() {
    let world = World::new(2);
    let ((server, executions), client, network) =
        (server(&world, SERVER), moving_client(&world), world.clone());
    world.run(async move {
        let (remote, clock) = (client.remote(address(SERVER)), network.observer());
        count(&remote, SECOND).await.unwrap();
        // The request arrives, and only its answers are lost.
        network.set_link(SERVER, CLIENT, CUT);
        let call = clock.spawn("call", async move { count(&remote, 9 * SECOND).await });
        clock.sleep(4 * SECOND).await;
        network.heal_links();

        assert_eq!(call.await.unwrap(), Ok(1));
        assert_eq!(executions.load(Ordering::Relaxed), 2);
        assert_eq!(client.counters().ports_changed, 2);
        let counters = server.counters();
        assert_eq!((counters.connections_established, counters.paths_validated), (1, 1));
    });
}

#[test]
fn a_path_is_silent_if_it_carries_only_the_packets_of_the_peer() {
    let world = World::new(10);
    let ((server, _), client, network) = (server(&world, SERVER), moving_client(&world), world.clone());
    world.run(async move {
        let remote = client.remote(address(SERVER));
        count(&remote, SECOND).await.unwrap();
        network.set_link(CLIENT, SERVER, CUT);
        let target = Target::Connection { conn: server.peers()[0].connection, address: address(CLIENT) };
        let back = Remote::new(Arc::new(Link::new(Arc::clone(&server.inner), target)));
        let talk = async move { time_to_answer(&server.inner.runtime, &back).await };
        network.observer().spawn("talk", talk);
        count(&remote, 2 * SECOND).await.unwrap_err();
        assert!(client.counters().ports_changed > 0);
    });
}

#[test]
fn a_silent_peer_costs_the_others_nothing_and_its_port_is_given_back() {
    let world = World::new(3);
    let ((other, _), client, network) = (server(&world, OTHER), moving_client(&world), world.clone());
    world.run(async move {
        let (healthy, dead) = (client.remote(address(OTHER)), client.remote(address(SERVER)));
        for _ in 0..5 {
            count(&healthy, SECOND).await.unwrap();
            count(&dead, SECOND).await.unwrap_err();
        }
        assert!(client.counters().ports_changed > 0);
        assert_eq!(other.peers().iter().map(|it| it.address).collect::<Vec<_>>(), [address(CLIENT)]);

        network.observer().sleep(30 * SECOND).await;
        let (started, _) = server(&network, SERVER);
        count(&dead, SECOND).await.unwrap();
        assert_eq!(started.peers()[0].address, address(CLIENT));
    });
}

#[test]
fn a_slow_handler_and_a_far_peer_are_no_silence() {
    let world = World::new(4);
    world.set_default_link(LinkPolicy {
        delay_min_us: 200_000,
        delay_max_us: 200_000,
        ..LinkPolicy::default()
    });
    let (_server, client) = (server(&world, SERVER), moving_client(&world));
    world.run(async move {
        let calc = client.remote(address(SERVER)).at("calc");
        calc.call::<_, (), Never>("wait", &20_000).timeout(30 * SECOND).await.unwrap();
        assert_eq!((client.counters().ports_changed, client.silent_addresses()), (0, Vec::new()));
    });
}

#[test]
fn a_peer_with_one_port_calls_back_and_returns_to_the_address_later() {
    let world = World::new(5);
    let (faults, runtime) = (LinkFaults::new(1), world.start(CLIENT));
    let socket = FaultySocket::new(world.bind(CLIENT, address(CLIENT)), faults.clone(), runtime.clone());
    let aliases = faults.clone();
    let builder = Peer::builder(runtime).on_return_path(move |address, other| aliases.alias(address, other));
    let member = builder.start_insecure(socket).unwrap();
    let (_server, network) = (server(&world, SERVER), world.clone());
    world.run(async move {
        let clock = network.observer();
        count(&member.remote(address(SERVER)), SECOND).await.unwrap();
        network.recreate_behind_nat(address(SERVER));
        let (recreated, _) = server(&network, SERVER);
        recreated.remote(address(CLIENT)).call::<_, (), Never>("rpc.ping", &()).await.unwrap();
        let back = member.peers().into_iter().find(|it| it.inbound).unwrap().connection;
        let remote = member.remote_or_back(address(SERVER), back);
        count(&remote, 2 * SECOND).await.unwrap_err();
        assert!(count(&remote, SECOND / 4).await.is_err(), "nothing shows that the other process still runs");
        recreated.remote(address(CLIENT)).call::<_, (), Never>("rpc.ping", &()).await.unwrap();
        count(&remote, SECOND / 4).await.unwrap();

        faults.set(Direction::Outgoing, address(SERVER), CUT);
        assert!(count(&remote, SECOND / 4).await.is_err(), "a fault holds on the return path");
        faults.heal();

        for _ in 0..60 {
            count(&remote, SECOND).await.unwrap();
            clock.sleep(2 * SECOND).await;
        }
        assert!(member.process_at(address(SERVER)).is_some(), "the stale entry has had time to expire");
    });
}

/// Resolver for which every name has one address.
struct Fixed(SocketAddr);

impl Resolver for Fixed {
    fn resolve(&self, _: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        Box::pin(ready(Ok(vec![self.0])))
    }
}

#[test]
fn a_name_is_looked_up_again_when_its_address_goes_silent() {
    let world = World::new(6);
    let _servers = [SERVER, OTHER].map(|node| server(&world, node));
    let name = Name::new("calc:7301".to_owned(), Arc::new(Fixed(address(OTHER))), address(SERVER));
    let (remote, network) = (moving_client(&world).into_remote(name), world.clone());
    world.run(async move {
        let late = remote.at("calc").call::<_, (), Never>("wait", &3_000).timeout(2 * SECOND).once().await;
        assert!(late.is_err());
        count(&remote, SECOND).await.unwrap();
        assert_eq!(remote.address(), address(SERVER), "a slow answer is no reason");
        network.crash(SERVER);
        assert!(time_to_answer(&network.observer(), &remote).await.unwrap() < 2 * SECOND);
        assert_eq!(remote.address(), address(OTHER));
    });
}

#[test]
fn lost_batches_are_stopped_at_once_and_come_back_later() {
    let world = World::new(7);
    // Reordered packets would count as lost.
    world.set_default_link(LinkPolicy { delay_min_us: 200, delay_max_us: 200, ..LinkPolicy::default() });
    let (_server, client, network) = (server(&world, SERVER), moving_client(&world), world.clone());
    world.run(async move {
        let (remote, clock) = (client.remote(address(SERVER)), network.observer());
        send(&remote, 200_000).await;
        network.drop_batches([CLIENT]);
        for _ in 0..20 {
            let begun = clock.now();
            send(&remote, 200_000).await;
            assert!(clock.now() - begun < SECOND / 10, "{:?}", clock.now() - begun);
            clock.sleep(SECOND).await;
        }
        let counters = client.counters();
        assert_eq!((counters.batching_failed, counters.mtu_lowered, counters.ports_changed), (1, 0, 0));

        // Only a dropped batch is counted, so this shows that batches are sent again.
        let dropped = network.middlebox_hits().batches;
        network.drop_batches([]);
        for _ in 0..8 {
            send(&remote, 200_000).await;
            clock.sleep(5 * SECOND).await;
        }
        network.drop_batches([CLIENT]);
        send(&remote, 200_000).await;
        assert!(network.middlebox_hits().batches > dropped);
    });
}

#[test]
fn a_failed_send_is_named_until_the_peer_answers() {
    let world = World::new(8);
    let (_server, client, network) = (server(&world, SERVER), moving_client(&world), world.clone());
    world.run(async move {
        let remote = client.remote(address(SERVER));
        network.fail_sends([CLIENT]);
        let error = failed(count(&remote, SECOND / 10).await, Code::Timeout, CallOutcome::NotExecuted);
        assert!(error.message.contains("local firewall") && !error.message.contains("key"), "{error}");
        assert!(client.counters().sends_failed > 0);
        network.fail_sends([]);
        count(&remote, SECOND).await.unwrap();
        assert_eq!(client.path_error(address(SERVER)), None);
    });
}

#[test]
fn an_answer_from_another_address_is_named() {
    let world = World::new(9);
    let (_server, client, network) = (server(&world, SERVER), moving_client(&world), world.clone());
    world.run(async move {
        // A relay that passes requests on under the client's address, and lets the server answer directly.
        let relay = network.bind(rpc_core_runtime::sim::OBSERVER, address(OTHER));
        let remote = client.remote(address(OTHER));
        let call = network.observer().spawn("call", async move { count(&remote, SECOND / 2).await });
        let mut init = Vec::new();
        std::future::poll_fn(|cx| relay.poll_recv(cx, &mut init)).await.unwrap();
        let Datagram { contents, ecn, .. } = init.remove(0);
        network.rebind(address(OTHER), address(CLIENT));
        let destination = address(SERVER);
        let transmit = Transmit { destination, source: None, size: contents.len(), segment_size: None, ecn };
        std::future::poll_fn(|cx| relay.poll_send(cx, &transmit, &contents)).await;
        network.rebind(address(OTHER), address(OTHER));

        let error = failed(call.await.unwrap(), Code::Timeout, CallOutcome::NotExecuted);
        assert!(error.message.contains(&format!("another address, {destination}")), "{error}");
    });
}

#[tokio::test]
async fn a_closed_port_is_named() {
    // The port stays taken, but the kernel passes a connected socket only the datagrams of its own peer.
    let closed = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = closed.local_addr().unwrap();
    closed.connect(address).unwrap();
    let runtime = system::runtime(tokio::runtime::Handle::current());
    let client = Peer::builder(runtime.clone()).start_insecure(UdpSocket::any().unwrap()).unwrap();
    let deadline = runtime.now() + 10 * SECOND;
    loop {
        let error = count(&client.remote(address), SECOND / 10).await.unwrap_err().to_string();
        if error.contains("nothing listens at that UDP port") {
            break;
        }
        assert!(runtime.now() < deadline, "{error}");
    }
}
