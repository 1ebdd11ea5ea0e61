//! Tests with lost, late, repeated and damaged datagrams.

use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::sim::sweep;

use super::pair::{Client, Link, Pair, Server, pattern};
use crate::endpoint::{Config, ConnId, Lane, LostReason, SendError};
use crate::wire::Form;

#[test]
fn a_lost_init_is_repeated() {
    let mut pair = Pair::new();
    let now = pair.now;
    let conn = pair.at(Client).connect(now, Server.address());
    let call = pair.call(Client, conn, Bytes::from_static(b"x"));
    pair.pump();
    pair.drop_flights();
    pair.run_until("answered", |pair| pair.answer(Client, conn, call).is_some());
    assert!(pair.now - now < Duration::from_millis(30), "{:?}", pair.now - now);
    assert_eq!(pair.at(Client).counters().setups_retransmitted, 1);
}

/// By itself, the server would repeat its INIT after a second.
#[test]
fn a_peer_that_started_late_is_reached_once_it_connects_or_another_request_is_made() {
    for connects in [true, false] {
        let mut pair = Pair::new();
        pair.link.loss = 100;
        let conn = pair.connect(Server);
        let call = pair.call(Server, conn, Bytes::new());
        pair.run_for(Duration::from_millis(600));
        pair.link.loss = 0;
        let started = pair.now;
        if connects {
            pair.at(Client).connect(started, Server.address());
        } else {
            pair.call(Server, conn, Bytes::new());
        }
        pair.run_until("answered", |pair| pair.answer(Server, conn, call).is_some());
        assert!(pair.now - started < Duration::from_millis(10), "{connects} {:?}", pair.now - started);
        pair.settle();
        assert_eq!(pair.at(Server).by_remote.len(), 1 + usize::from(connects));
    }
}

#[test]
fn a_lost_reply_and_a_repeated_init_make_one_connection() {
    let mut pair = Pair::new();
    let conn = pair.connect(Client);
    pair.pump();
    let init = pair.sent[0].datagram.clone();
    pair.step();
    pair.drop_flights();
    pair.run_until("REPLY again", |pair| pair.sent.len() >= 4);
    assert_eq!(pair.sent[1].datagram, pair.sent[3].datagram, "the same REPLY");
    pair.inject(Client, init.clone());
    pair.run_until("connected", |pair| !pair.events[Server as usize].is_empty());
    pair.inject(Client, init);
    let call = pair.call(Client, conn, Bytes::from_static(b"x"));
    pair.settle();
    assert!(pair.answer(Client, conn, call).is_some());
    assert_eq!(pair.at(Server).conns.len(), 1);
    assert_eq!(pair.at(Server).counters().connections_established, 1);
}

#[test]
fn nobody_there_ends_in_a_setup_timeout_with_the_calls_unsent() {
    let mut pair = Pair::new();
    pair.link.loss = 100;
    let now = pair.now;
    let conn = pair.at(Client).connect(now, Server.address());
    let call = pair.call(Client, conn, Bytes::new());
    pair.run_until("lost", |pair| pair.lost(Client, conn).is_some());
    assert_eq!(
        pair.lost(Client, conn),
        Some((LostReason::SetupTimeout { encrypted: super::security().is_encrypted() }, vec![(call, false)]))
    );
    assert_eq!(pair.now - now, Duration::from_secs(5));
    assert!(pair.at(Client).conns.is_empty() && pair.at(Client).poll_timeout().is_none());
}

#[test]
fn a_lost_request_is_repeated_after_the_probe_timeout() {
    let (mut pair, client, _) = Pair::joined();
    let start = pair.now;
    let call = pair.call(Client, client, Bytes::from_static(b"x"));
    pair.pump();
    pair.drop_flights();
    pair.run_until("answered", |pair| pair.answer(Client, client, call).is_some());
    assert!(pair.now - start < Duration::from_millis(15), "{:?}", pair.now - start);
    assert_eq!(pair.at(Client).counters().pto_expired, 1);
}

#[test]
fn a_healed_partition_is_noticed_within_the_probe_cap() {
    let config = Config { idle_timeout: Duration::from_secs(60), ..Config::default() };
    let mut pair = Pair::with(config.clone(), config, 2);
    let (client, _) = pair.connected();
    pair.link.loss = 100;
    let call = pair.call(Client, client, Bytes::from_static(b"x"));
    pair.run_for(Duration::from_secs(30));
    pair.link.loss = 0;
    let healed = pair.now;
    pair.run_until("answered", |pair| pair.answer(Client, client, call).is_some());
    assert!(pair.now - healed <= Duration::from_millis(1_010), "{:?}", pair.now - healed);
}

#[test]
fn a_mebibyte_gets_through_ten_percent_loss() {
    let (mut pair, client, server) = Pair::joined();
    pair.link.loss = 10;
    let start = pair.now;
    let call = pair.exchange(Client, client, 1 << 20);
    assert!(pair.now - start < Duration::from_secs(10), "{:?}", pair.now - start);
    assert_eq!(pair.executed[&(Server, server, call)], 1);
    let counters = pair.at(Client).counters();
    assert!(counters.packets_lost > 20 && counters.frames_retransmitted >= counters.packets_lost / 2);
}

/// Every call ends exactly once and is executed at most once, whatever the network does.
#[test]
fn loss_matrix() {
    let small = [0, 1, 1_100, 1_130, 1_131, 1_132, 1_140, 1_150, 1_160, 1_170, 1_171, 1_200, 1_300];
    for loss in sweep::cases([30, 10, 1, 0]) {
        for (reorder, duplicate, corrupt) in [(0, 0, 0), (20, 5, 1)] {
            let seed = loss * 100 + reorder;
            let mut pair = Pair::with(Config::default(), Config::default(), seed);
            let (client, server) = pair.connected();
            pair.link = Link { loss, reorder, duplicate, corrupt, ..Link::default() };
            for size in small.into_iter().chain([65_535, 65_536, 65_537]) {
                pair.ask(Client, client, size);
                pair.ask(Server, server, size);
                pair.run_for(Duration::from_micros(700));
            }
            pair.ask(Client, client, 1 << 20);
            pair.check_answers();
            // Only duplicates are still in flight: they must change nothing.
            pair.run_for(Duration::from_secs(2));
            pair.check_answers();
            assert_eq!(pair.executed.len(), 2 * (small.len() + 3) + 1, "seed {seed}");
        }
    }
}

#[test]
fn many_concurrent_calls_survive_a_bad_network() {
    for seed in 0..6 {
        let mut pair = Pair::with(Config::default(), Config::default(), seed);
        let (client, server) = pair.connected();
        pair.link = Link { loss: 15, reorder: 30, duplicate: 10, corrupt: 2, ..Link::default() };
        for index in 0..300 {
            let size = pair.random.below(3_000) as usize;
            let (side, conn) = if index % 2 == 0 { (Client, client) } else { (Server, server) };
            pair.ask(side, conn, size);
            if index % 10 == 0 {
                pair.run_for(Duration::from_micros(300));
            }
        }
        pair.check_answers();
        pair.run_for(Duration::from_secs(2));
        pair.check_answers();
        assert_eq!(pair.executed.len(), 300, "seed {seed}");
        let counters = pair.at(Client).counters();
        assert!(counters.dropped_bad_checksum + counters.dropped_duplicate > 0);
    }
}

#[test]
fn large_datagrams_do_not_stall_when_the_window_shrinks() {
    let large = Config { datagram_size_max: 60_000, ..Config::default() };
    let mut pair = Pair::with(large.clone(), large, 9);
    let (client, _) = pair.connected();
    pair.link.loss = 40;
    pair.exchange(Client, client, 3 << 20);
}

#[test]
fn a_partition_full_of_cancelled_calls_does_not_grow_queues() {
    let (mut pair, client, server) = Pair::joined();
    pair.link.loss = 100;
    for _ in 0..20_000 {
        match pair.request(Client, client, Lane::Normal, Duration::from_secs(1), pattern(1_000)) {
            Ok(call) => {
                pair.run_for(Duration::from_micros(100));
                pair.cancel(Client, client, call);
            }
            Err(error) => assert_eq!(error, SendError::Busy),
        }
    }
    assert!(pair.at(Client).conns[&client.0].conn.queued() < 3_000);
    pair.link.loss = 0;
    pair.run_for(Duration::from_secs(5));
    pair.exchange(Client, client, 10);
    assert!(pair.lost(Server, server).is_none());
}

/// Returns the datagrams that each side sent while the client made a call every 20 ms.
fn datagrams_of_calls(pair: &mut Pair, client: ConnId, count: usize) -> (usize, usize) {
    let start = pair.sent.len();
    for _ in 0..count {
        let call = pair.call(Client, client, Bytes::from_static(b"x"));
        pair.run_for(Duration::from_millis(20));
        assert!(pair.answer(Client, client, call).is_some());
    }
    let to_server = pair.sent[start..].iter().filter(|flight| flight.to == Server).count();
    (to_server, pair.sent.len() - start - to_server)
}

#[test]
fn who_calls_regularly_acknowledges_answers_with_the_next_call() {
    let (mut pair, client, _) = Pair::joined();
    assert_eq!(datagrams_of_calls(&mut pair, client, 50), (50, 50));
    let (start, begun) = (pair.sent.len(), pair.now);
    pair.settle();
    assert_eq!(pair.sent.len() - start, 1, "the last answer is acknowledged, too");
    assert!(pair.now - begun < Duration::from_millis(100), "{:?}", pair.now - begun);
}

#[test]
fn an_answer_that_is_lost_is_missed_soon_though_nobody_waits_for_its_acknowledgement() {
    let (mut pair, client, server) = Pair::joined();
    datagrams_of_calls(&mut pair, client, 10);
    let (begun, call) = (pair.now, pair.call(Client, client, Bytes::from_static(b"x")));
    pair.run_until("executed", |pair| pair.executed.contains_key(&(Server, server, call)));
    pair.pump();
    pair.drop_flights();
    pair.run_until("answered", |pair| pair.answer(Client, client, call).is_some());
    assert!(pair.now - begun < Duration::from_millis(12), "{:?}", pair.now - begun);
}

#[test]
fn who_is_asked_again_looks_after_all_answers_on_their_way() {
    let (mut pair, client, server) = Pair::silent();
    // The first request is acknowledged before its response, which travels with the second acknowledgement.
    let first = pair.call(Client, client, Bytes::from_static(b"first"));
    pair.run_for(Duration::from_millis(30));
    let (begun, second) = (pair.now, pair.call(Client, client, Bytes::from_static(b"second")));
    pair.run_until("executed", |pair| pair.executed.contains_key(&(Server, server, second)));
    pair.at(Server).respond(server, first, 0, Form::default(), Bytes::new());
    pair.pump();
    pair.drop_flights();
    pair.run_until("answered", |pair| pair.answer(Client, client, first).is_some());
    assert!(pair.now - begun < Duration::from_millis(50), "{:?}", pair.now - begun);
}
