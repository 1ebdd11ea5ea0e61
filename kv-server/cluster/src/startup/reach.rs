//! Finds the likely cause when another member does not answer.
//!
//! A node stays silent about a packet that it cannot read, so a wrong key looks like a firewall. Two kinds of datagrams
//! are answered whatever the key is, a small one and one of full size. Which of them come back tells the causes apart.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client_protocol::api::Unreachable;
use kv_server_node::service::cluster::silence::Silence;
use raft_node::status::{Role, Status};
use rpc_core::endpoint::Transmit;
use rpc_core::peer::PathError;
use rpc_core::wire::{Ecn, probe};

use super::setup::{Contact, StartupConfig};
use crate::server::Server;

/// Keeps the causes in the status up to date, and logs each new one. Never completes.
pub(super) async fn keep_explaining(startup: &StartupConfig, server: &Server) {
    let mut suspects_before = Vec::new();
    let mut logged = BTreeMap::new();
    let mut port_suspects_before = Vec::new();
    loop {
        startup.runtime.sleep(INTERVAL).await;
        let suspects = suspects(startup, &server.node().status());
        // A start or an election is over by the next look.
        let lasting: Vec<String> =
            suspects.iter().filter(|it| suspects_before.contains(*it)).cloned().collect();
        suspects_before = suspects;

        let mut silences = examine(startup, &lasting).await;
        for address in &lasting {
            add_own_view(startup, server, address, &mut silences).await;
        }
        // A member that has just started answers a new socket a moment before it answers the node's.
        let is_of_port = |silence: &Silence| silence.cause == Unreachable::OwnPort;
        let port_suspects: Vec<Silence> = silences.iter().filter(|it| is_of_port(it)).cloned().collect();
        silences.retain(|silence| !is_of_port(silence) || port_suspects_before.contains(silence));
        port_suspects_before = port_suspects;

        logged.retain(|address, _| lasting.contains(address));
        for silence in &silences {
            if logged.insert(silence.address.clone(), silence.clone()).as_ref() == Some(silence) {
                continue;
            }
            match silence.cause {
                Unreachable::Silent | Unreachable::Refused => tracing::info!("{silence}"),
                _ => tracing::warn!("{silence}"),
            }
        }
        server.tell_silences(silences);
    }
}

/// Returns the addresses of the members that this node needs and does not hear.
fn suspects(startup: &StartupConfig, own: &Status) -> Vec<String> {
    let is_ready = own.is_ready();
    if own.members.is_empty() && !is_ready {
        return startup.server.others();
    }
    let is_heard = |age: Option<Duration>| own.role != Role::Leader || age.is_some_and(|age| age < INTERVAL);
    let others = own.members.iter().filter(|member| member.id != own.id);
    others
        .filter(|member| !is_ready || !is_heard(member.ack_age))
        .map(|member| member.address.clone())
        .collect()
}

/// Returns those of the members at these addresses that do not answer.
pub(super) async fn examine(startup: &StartupConfig, addresses: &[String]) -> Vec<Silence> {
    if addresses.is_empty() {
        return Vec::new();
    }
    let Ok(contact) = startup.contact(addresses) else { return Vec::new() };
    join_all(addresses.iter().map(|address| silence_of(startup, &contact, address)))
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Returns `None` if the member answers.
async fn silence_of(startup: &StartupConfig, contact: &Contact, address: &str) -> Option<Silence> {
    let sockets = contact.client.addresses(address).await.unwrap_or_default();
    let mut silence = Silence { address: address.to_owned(), cause: Unreachable::Unresolved, details: None };
    for socket in sockets {
        if has_answered(contact, socket).await {
            return None;
        }
        let distrust = startup.surroundings.distrust(socket);
        (silence.cause, silence.details) = match cause_at(startup, socket).await {
            Unreachable::OtherKey | Unreachable::UdpBlocked if distrust.is_some() => {
                (Unreachable::Certificate, distrust)
            }
            cause => (cause, None),
        };
        // The member may have started in the meantime.
        if silence.cause != Unreachable::Silent {
            return (!has_answered(contact, socket).await).then_some(silence);
        }
    }
    Some(silence)
}

/// A member that completes the handshake has the right key, even if its answer to a call gets lost.
async fn has_answered(contact: &Contact, socket: SocketAddr) -> bool {
    contact.answers(socket).await || contact.is_connected(socket)
}

/// Adds what the node's own socket knows about a member. A firewall or NAT may treat that port unlike the free ones of [`examine`].
async fn add_own_view(startup: &StartupConfig, server: &Server, address: &str, silences: &mut Vec<Silence>) {
    let sockets = match address.parse() {
        Ok(socket) => vec![socket],
        Err(_) => startup.surroundings.names().resolve(address.to_owned()).await.unwrap_or_default(),
    };
    if let Some(error) = sockets.iter().find_map(|socket| server.path_error(*socket)) {
        return add_error(silences, address, &error);
    }
    let has_answered_others = silences.iter().all(|silence| silence.address != address);
    // An injected fault looks the same.
    if has_answered_others
        && !startup.server.enable_faults
        && sockets.iter().any(|socket| server.is_cut_off_from(*socket))
    {
        silences.push(Silence { address: address.to_owned(), cause: Unreachable::OwnPort, details: None });
    }
}

/// Lets an error take the place of the cause that was guessed for the member at `address`.
fn add_error(silences: &mut Vec<Silence>, address: &str, error: &PathError) {
    let explained = Silence::of_error(address, error);
    // ICMP may have reported that some seconds ago, before the member started.
    let may_be_old = explained.cause == Unreachable::Refused;
    match silences.iter_mut().find(|silence| silence.address == address) {
        Some(guessed) if !may_be_old || guessed.cause == Unreachable::Silent => *guessed = explained,
        None if !may_be_old => silences.push(explained),
        Some(_) | None => {}
    }
}

async fn cause_at(startup: &StartupConfig, socket: SocketAddr) -> Unreachable {
    // In this order, a member that starts between two questions passes the later ones.
    let has_tcp = startup.surroundings.answers_tcp(socket).await;
    if !is_answered(startup, socket, &probe::small()).await {
        return if has_tcp { Unreachable::UdpBlocked } else { Unreachable::Silent };
    }
    if is_answered(startup, socket, &probe::large()).await { Unreachable::OtherKey } else { Unreachable::Mtu }
}

async fn is_answered(startup: &StartupConfig, destination: SocketAddr, datagram: &[u8]) -> bool {
    let Ok(socket) = startup.surroundings.socket() else { return false };
    let transmit =
        Transmit { destination, source: None, size: datagram.len(), segment_size: None, ecn: Ecn::NotEct };
    let mut received = Vec::new();
    for _ in 0..PROBES {
        let exchange = async {
            poll_fn(|cx| socket.poll_send(cx, &transmit, datagram)).await;
            poll_fn(|cx| socket.poll_recv(cx, &mut received)).await
        };
        if matches!(startup.runtime.timeout(PROBE_TIME, exchange).await, Ok(Ok(()))) {
            return true;
        }
    }
    false
}

/// Time between two looks.
const INTERVAL: Duration = Duration::from_secs(2);
/// Number of datagrams of each kind, so that a loss is not taken for a cause, and the time for each.
const PROBES: usize = 5;
const PROBE_TIME: Duration = Duration::from_millis(200);
