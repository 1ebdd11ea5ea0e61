//! Tests for paths that change: their MTU, and their addresses.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::sim::sweep;

use super::outcomes::forged;
use super::pair::{Client, Link, Pair, Server, pattern};
use crate::endpoint::{Config, Event, LostReason};
use crate::wire::frame::{put_path_response, put_ping};

fn elsewhere(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

fn largest_sent(pair: &Pair) -> usize {
    pair.sent.iter().map(|flight| flight.datagram.len()).max().unwrap_or(0)
}

#[test]
fn small_calls_never_probe_the_path() {
    let (mut pair, client, _) = Pair::joined();
    for _ in 0..50 {
        pair.exchange(Client, client, 200);
    }
    assert_eq!(largest_sent(&pair), 1_200);
    assert_eq!(pair.at(Client).counters().mtu_raised, 0);
}

#[test]
fn what_the_path_carries_is_found() {
    for mtu in [1_200, 1_280, 1_400, 1_451, 1_452, 9_000] {
        let (mut pair, client, _) = Pair::joined();
        pair.link.mtu = mtu;
        // Fast calls, each long enough for one or two probes.
        for _ in 0..30 {
            pair.exchange(Client, client, 100_000);
        }
        let sent = pair.sent.len();
        pair.exchange(Client, client, 100_000);
        let found = pair.sent[sent..].iter().map(|flight| flight.datagram.len()).max().unwrap();
        let carried = mtu.min(1_452);
        assert!(found <= carried && carried - found < 20, "{found} of {mtu}");
    }
}

#[test]
fn jumbo_datagrams_are_found_up_to_the_configured_size() {
    let large = Config { datagram_size_max: 65_000, ..Config::default() };
    let mut pair = Pair::with(large.clone(), large, 4);
    let (client, _) = pair.connected();
    pair.link.mtu = 8_952;
    for _ in 0..4 {
        pair.exchange(Client, client, 2 << 20);
    }
    let found = pair.sent[pair.sent.len() / 2..].iter().map(|flight| flight.datagram.len()).max().unwrap();
    assert!(found == 8_952, "{found}");
    assert_eq!(pair.at(Client).counters().mtu_lowered, 0);
}

/// Such calls never fill the first window, so it does not grow, and it is smaller than the first probe.
#[test]
fn calls_of_a_few_packets_find_larger_datagrams_too() {
    for (mtu, largest) in [(15_000, 4_000..4_200), (1_452, 1_452..1_453)] {
        let large = Config { datagram_size_max: 15_000, ..Config::default() };
        let mut pair = Pair::with(large.clone(), large, 4);
        let (client, _) = pair.connected();
        pair.link.mtu = mtu;
        for _ in 0..30 {
            pair.exchange(Client, client, 4_000);
        }
        let sent = pair.sent.len();
        pair.exchange(Client, client, 4_000);
        let found = pair.sent[sent..].iter().map(|flight| flight.datagram.len()).max().unwrap();
        assert!(largest.contains(&found), "{found} of {mtu}");
    }
}

#[test]
fn a_lost_probe_is_no_sign_of_congestion() {
    let transfer = |mtu| {
        let (mut pair, client, _) = Pair::joined();
        pair.link.mtu = mtu;
        let (start, call) = (pair.now, pair.call(Client, client, pattern(1 << 20)));
        pair.run_until("answered", |pair| pair.answer(Client, client, call).is_some());
        (pair.now - start, pair.at(Client).counters().packets_lost)
    };
    let ((found, _), (refused, lost)) = (transfer(1_452), transfer(1_200));
    assert!(lost >= 3);
    assert!(refused < found * 3 / 2, "{refused:?} and {found:?}");
}

#[test]
fn a_black_hole_after_the_discovery_repairs_itself() {
    for seed in 0..20 {
        let mut pair = Pair::with(Config::default(), Config::default(), seed);
        let (client, server) = pair.connected();
        pair.exchange(Client, client, 200_000);
        assert_eq!(largest_sent(&pair), 1_452);
        pair.link.mtu = 1_200;
        pair.link.loss = seed % 5;
        let start = pair.now;
        // Some are small at 1,452 bytes and large at 1,200, in both directions.
        for size in [10, 1_300, 1_390, 1_100, 60_000] {
            pair.ask(Client, client, size);
        }
        pair.ask(Server, server, 1_350);
        pair.check_answers();
        assert!(pair.now - start < Duration::from_secs(3), "seed {seed}: {:?}", pair.now - start);
        assert!(pair.at(Client).counters().mtu_lowered >= 1);
    }
}

#[test]
fn the_size_of_packets_may_change_under_way_in_both_directions() {
    for seed in sweep::cases((0..20).rev()) {
        let mut pair = Pair::with(Config::default(), Config::default(), seed);
        let (client, server) = pair.connected();
        pair.link = Link { loss: 5, reorder: 30, ..Link::default() };
        for round in 0..30 {
            pair.link.mtu = if pair.random.below(2) == 0 { 1_452 } else { 1_200 };
            let sizes = [pair.random.below(4_000), 1_150 + pair.random.below(300)];
            pair.ask(Client, client, sizes[0] as usize);
            pair.ask(Server, server, sizes[1] as usize);
            if round % 10 == 0 {
                pair.ask(Client, client, 100_000);
            }
            pair.run_for(Duration::from_millis(20));
        }
        pair.check_answers();
    }
}

/// Calls in both directions survive a client whose address changes again and again.
#[test]
fn calls_survive_a_peer_that_moves() {
    for seed in sweep::cases((0..20).rev()) {
        let mut pair = Pair::with(Config::default(), Config::default(), seed);
        let (client, server) = pair.connected();
        pair.link = Link { loss: seed % 10, reorder: 20, duplicate: 5, ..Link::default() };
        for round in 0..8 {
            pair.move_client(elsewhere(3_000 + round));
            for size in [1, 3_000, 40_000] {
                pair.ask(Client, client, size);
                pair.ask(Server, server, size);
            }
            let wait = pair.random.below(60);
            pair.run_for(Duration::from_millis(wait));
        }
        pair.check_answers();
        pair.exchange(Client, client, 0);
        pair.run_for(Duration::from_secs(1));
        assert_eq!(pair.at(Server).connection(server).unwrap().remote, elsewhere(3_007), "seed {seed}");
        assert!(pair.at(Server).counters().paths_validated >= 1);
        assert_eq!(pair.at(Server).conns.len(), 1);
    }
}

#[test]
fn the_old_address_is_kept_until_the_new_one_has_answered() {
    let (mut pair, client, server) = Pair::joined();
    let call = pair.call(Client, client, pattern(500));
    // A packet of the client, forwarded from an unused address.
    let datagram = pair.take_datagram();
    let (size, victim) = (datagram.len(), elsewhere(999));
    pair.inject_from(victim, Server, datagram);
    pair.run_for(Duration::from_secs(8));
    assert!(pair.answer(Client, client, call).is_some(), "the answer went to the old address");
    assert_eq!(pair.at(Server).connection(server).unwrap().remote, Client.address());
    let to_victim: usize = pair.strays.iter().filter(|(to, _)| *to == victim).map(|(_, size)| size).sum();
    assert!(to_victim > 0 && to_victim <= 3 * size, "{to_victim} bytes for {size}");
    assert_eq!(pair.at(Server).counters().paths_validated, 0);
}

/// A packet that only acknowledges is small: three times its size is soon used up.
#[test]
fn a_small_packet_from_elsewhere_brings_few_challenges() {
    let mut pair = Pair::new();
    pair.echo[Client as usize] = false;
    let (_, server) = pair.connected();
    pair.call(Server, server, Bytes::new());
    let mut acknowledgement = None;
    while acknowledgement.is_none() {
        let before = pair.sent.len();
        assert!(pair.step());
        acknowledgement = pair.sent[before..].iter().find(|flight| flight.to == Server).cloned();
        pair.drop_flights();
    }
    let datagram = acknowledgement.unwrap().datagram;
    let (size, victim) = (datagram.len(), elsewhere(999));
    assert!(size < 40, "{size} bytes");
    pair.inject_from(victim, Server, datagram);
    pair.link.loss = 100;
    pair.run_for(Duration::from_secs(5));
    let challenges: Vec<_> =
        pair.strays.iter().filter(|(to, _)| *to == victim).map(|stray| stray.1).collect();
    assert!(
        challenges.len() >= 2 && challenges.iter().sum::<usize>() <= 3 * size,
        "{challenges:?} for {size}"
    );
}

#[test]
fn a_repeated_or_older_packet_from_elsewhere_starts_nothing() {
    let (mut pair, client, _) = Pair::joined();
    for _ in 0..10 {
        pair.exchange(Client, client, 100);
    }
    let recorded: Vec<_> = pair.sent.iter().filter(|flight| flight.to == Server).skip(1).cloned().collect();
    for flight in recorded {
        pair.inject_from(elsewhere(999), Server, flight.datagram);
    }
    pair.run_for(Duration::from_secs(1));

    // The sender may be a copy of the peer, so it gets resets, and nothing else.
    let answers = pair.strays.iter().filter(|(to, _)| *to == elsewhere(999)).count() as u64;
    assert!(answers > 0);
    assert_eq!(answers, pair.at(Server).counters().resets_sent);
    assert_eq!(pair.at(Server).counters().paths_failed, 0);
    pair.exchange(Client, client, 100);
}

#[test]
fn another_packet_with_the_newest_number_ends_the_connection() {
    let (mut pair, client, server) = Pair::joined();
    pair.exchange(Client, client, 100);

    let of_a_copy = forged(&pair, Server, 0, put_ping);
    pair.inject(Client, of_a_copy);
    pair.run_for(Duration::from_millis(100));

    assert!(matches!(pair.lost(Server, server), Some((LostReason::Violation(_), _))));
    assert!(matches!(pair.lost(Client, client), Some((LostReason::Closed { .. }, _))));
}

#[test]
fn a_repeated_or_damaged_packet_with_the_newest_number_ends_nothing() {
    let (mut pair, client, server) = Pair::joined();
    pair.exchange(Client, client, 100);
    let to_server: Vec<_> = pair.sent.iter().filter(|flight| flight.to == Server).cloned().collect();
    let [.., older, newest] = &to_server[..] else { panic!("too few packets") };
    let mut damaged = newest.datagram.to_vec();
    *damaged.last_mut().unwrap() ^= 1;

    for datagram in [older.datagram.clone(), newest.datagram.clone(), damaged.into()] {
        pair.inject(Client, datagram);
    }

    assert_eq!(pair.at(Server).counters().dropped_duplicate, 3);
    pair.exchange(Client, client, 100);
    assert!(pair.lost(Server, server).is_none());
}

#[test]
fn a_moved_peer_is_still_told_from_a_restarted_one() {
    let (mut pair, client, server) = Pair::joined();
    pair.move_client(elsewhere(3_000));
    pair.exchange(Client, client, 100);
    assert_eq!(pair.at(Server).connection(server).unwrap().remote, elsewhere(3_000));
    pair.restart(Client);
    pair.call(Server, server, pattern(100));
    pair.run_until("lost", |pair| pair.lost(Server, server).is_some());
    assert!(pair.events[Server as usize].iter().any(|event| matches!(event, Event::Lost { .. })));
    assert!(pair.at(Server).counters().resets_received >= 1);
}

#[test]
fn only_an_answer_with_the_right_number_from_the_address_that_was_asked_counts() {
    let (mut pair, _, server) = Pair::joined();
    for (ahead, put) in [(50, put_ping as fn(&mut Vec<u8>)), (51, |buf| put_path_response(buf, 7))] {
        let packet = forged(&pair, Server, ahead, put);
        pair.inject_from(elsewhere(999), Server, packet);
    }
    assert!(pair.strays.iter().any(|(to, _)| *to == elsewhere(999)));
    assert_eq!(pair.at(Server).connection(server).unwrap().remote, Client.address());

    let mut pair = Pair::new();
    let moved = [3_000, 3_001].map(elsewhere);
    let (client, server) = pair.connected();
    pair.move_client(moved[0]);
    let call = pair.call(Client, client, pattern(100));
    pair.run_for(Duration::from_millis(1));
    // The peer moves again while the challenge is in flight, and answers from an address without a challenge.
    pair.move_client(moved[1]);
    while pair.at(Server).connection(server).unwrap().remote != moved[1] {
        assert!(pair.step());
        assert_ne!(pair.at(Server).connection(server).unwrap().remote, moved[0]);
    }
    pair.run_until("answered", |pair| pair.answer(Client, client, call).is_some());
}

#[test]
fn an_address_is_asked_no_more_when_the_peer_speaks_from_where_it_was() {
    let (mut pair, client, _) = Pair::joined();
    pair.call(Client, client, pattern(500));
    let datagram = pair.take_datagram();
    pair.inject_from(elsewhere(999), Server, datagram);
    pair.call(Client, client, pattern(100));
    pair.run_for(Duration::from_secs(8));
    assert_eq!(pair.strays.iter().filter(|(to, _)| *to == elsewhere(999)).count(), 1);
    assert_eq!(pair.at(Server).counters().paths_failed, 0);
}
