//! Tests for large messages that share too little memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::sim::sweep;

use super::outcomes::{beginnings, forge, request_again};
use super::pair::{Client, Link, Pair, Server, pattern};
use crate::endpoint::{CallId, Config, ConnId, Endpoint};
use crate::wire::Form;
use crate::wire::frame::Frame;

const LIMIT: u64 = 500_000;

fn tight() -> Config {
    Config { message_size_max: 300_000, reassembly_bytes_max: LIMIT, ..Config::default() }
}

fn connections(pair: &mut Pair, count: usize) -> Vec<(ConnId, ConnId)> {
    (0..count).map(|_| pair.connected()).collect()
}

#[test]
fn many_peers_with_large_messages_stay_below_the_limit_and_all_finish() {
    for (seed, loss) in sweep::cases([(2, 5), (1, 0), (3, 20)]) {
        let mut pair = Pair::with(tight(), tight(), seed);
        let conns = connections(&mut pair, 12);
        pair.link = Link { loss, reorder: 10, duplicate: 2, ..Link::default() };
        for round in 0..2 {
            for (index, (client, server)) in conns.iter().enumerate() {
                let size = 20_000 + (index * 37 + round * 101) % 280 * 1_000;
                pair.ask(Client, *client, size);
                pair.ask(Server, *server, size);
            }
        }
        let (mut most, start) = (0, pair.now);
        pair.run_until("idle", |pair| {
            most = pair.endpoints.iter().map(Endpoint::reassembly_bytes).fold(most, u64::max);
            pair.is_idle()
        });
        assert!(pair.now - start < Duration::from_secs(120), "seed {seed}");
        assert!(most > LIMIT / 2 && most <= LIMIT, "{most}");
        pair.check_answers();
        assert!(pair.at(Server).counters().messages_held > 8);
        assert!(conns.iter().all(|(client, _)| pair.lost(Client, *client).is_none()));
        for side in [Client, Server] {
            assert_eq!(pair.at(side).reassembly_bytes(), 0, "everything was given back");
        }
    }
}

#[test]
fn the_shortest_of_all_connections_goes_first() {
    let mut pair = Pair::with(tight(), Config { reassembly_bytes_max: 300_000, ..tight() }, 4);
    let conns = connections(&mut pair, 4);
    pair.echo[Server as usize] = false;
    for (conn, size) in conns.iter().zip([300_000, 290_000, 200_000, 40_000]) {
        pair.call(Client, conn.0, pattern(size));
        pair.run_for(Duration::from_micros(50));
    }
    pair.run_until("executed", |pair| pair.executed.len() == 4);
    let order: Vec<_> = pair.events[Server as usize]
        .iter()
        .filter_map(|event| match event {
            crate::endpoint::Event::Request { body, .. } => Some(body.len()),
            _ => None,
        })
        .collect();
    assert_eq!(order, [300_000, 40_000, 200_000, 290_000]);
}

#[test]
fn what_is_cancelled_or_lost_gives_its_memory_back() {
    let mut pair = Pair::with(tight(), Config { reassembly_bytes_max: 300_000, ..tight() }, 5);
    let conns = connections(&mut pair, 3);
    pair.echo[Server as usize] = false;
    let calls: Vec<_> = conns.iter().map(|conn| pair.call(Client, conn.0, pattern(300_000))).collect();
    pair.run_for(Duration::from_micros(1_200));
    assert_eq!(pair.at(Server).reassembly_bytes(), 300_000);
    pair.cancel(Client, conns[0].0, calls[0]);
    pair.close(Client, conns[1].0, 0, "");
    pair.run_until("executed", |pair| pair.executed.len() == 1);
    assert!(pair.executed.contains_key(&(Server, conns[2].1, calls[2])));
    pair.run_for(Duration::from_secs(1));
    assert_eq!(pair.at(Server).reassembly_bytes(), 0);
}

#[test]
fn nobody_waits_and_no_grant_is_sent_while_there_is_room() {
    let (mut pair, client, _) = Pair::joined();
    let calls: Vec<_> = (0..8).map(|_| pair.call(Client, client, pattern(1 << 20))).collect();
    pair.run_until("answered", |pair| calls.iter().all(|call| pair.answer(Client, client, *call).is_some()));
    let counters = pair.at(Server).counters();
    assert_eq!((counters.messages_held, counters.dropped_reassembly_max), (0, 0));
}

#[test]
fn requests_that_are_held_back_wait_at_their_sender_and_are_certainly_not_executed() {
    let (mut pair, client, _) = Pair::joined();
    pair.at(Server).hold_requests(Some(vec![1]));
    let large = pair.call(Client, client, pattern(1 << 20));
    let small = pair.call(Client, client, pattern(100));
    pair.run_for(Duration::from_secs(1));
    assert!(pair.answer(Client, client, small).is_some() && pair.answer(Client, client, large).is_none());
    assert!(!pair.at(Client).may_have_run(client, large));
    let sent = pair.at(Client).counters().bytes_sent;
    assert!(sent < 100_000, "{sent} bytes of a request that waits");
    pair.at(Server).hold_requests(None);
    pair.run_until("answered", |pair| pair.answer(Client, client, large).is_some());
    assert!(pair.at(Client).may_have_run(client, large));
    // The pair calls method 77.
    pair.at(Server).hold_requests(Some(vec![77]));
    let other = pair.call(Client, client, pattern(1 << 20));
    pair.run_until("answered", |pair| pair.answer(Client, client, other).is_some());
}

/// In both directions, while the message waits, was granted memory, is being received, or has arrived.
#[test]
fn a_call_that_is_given_up_at_any_moment_gives_its_memory_back() {
    for step in (0..60).step_by(sweep::pick(7, 1)) {
        let all = Config { reassembly_bytes_max: 300_000, ..tight() };
        let mut pair = Pair::with(all.clone(), all, step);
        let conns = connections(&mut pair, 3);
        let calls: Vec<_> = conns.iter().map(|conn| pair.call(Client, conn.0, pattern(200_000))).collect();
        pair.run_for(Duration::from_micros(500) * step as u32);
        for (conn, call) in conns.iter().zip(&calls).skip(1) {
            pair.cancel(Client, conn.0, *call);
        }
        pair.run_until("answered", |pair| pair.answer(Client, conns[0].0, calls[0]).is_some());
        pair.run_for(Duration::from_secs(1));
        for side in [Client, Server] {
            assert_eq!(pair.at(side).reassembly_bytes(), 0, "{side:?}, given up after {step} steps");
        }
    }
}

#[test]
fn a_packet_counts_as_lost_when_there_is_no_room_for_one_of_its_messages() {
    let mut pair = Pair::with(tight(), tight(), 6);
    let (client, server) = pair.connected();
    forge(&mut pair, Server, 50, |buf| beginnings(buf, &[(100, 300_000)]));
    let start = pair.sent.len();
    forge(&mut pair, Server, 51, |buf| beginnings(buf, &[(102, 290_000), (104, 10_000)]));
    assert!(pair.at(Server).reassembly_bytes() <= LIMIT);
    assert_eq!(pair.at(Server).counters().dropped_reassembly_max, 1);
    let waits = pair.frames(start, Client);
    assert!(waits.contains(&Frame::Grant { call: 102, upto: 0 }), "{waits:?}");
    assert!(pair.lost(Server, server).is_none() && pair.lost(Client, client).is_none());
}

#[test]
fn a_request_that_comes_in_parts_and_then_whole_runs_once_and_leaves_no_memory_behind() {
    let (mut pair, _, server) = Pair::joined();
    forge(&mut pair, Server, 50, |buf| beginnings(buf, &[(100, 2_000)]));
    assert_eq!(pair.at(Server).reassembly_bytes(), 2_000);
    forge(&mut pair, Server, 51, |buf| request_again(buf, CallId(100)));
    assert_eq!(pair.at(Server).reassembly_bytes(), 0);
    assert_eq!(pair.executed[&(Server, server, CallId(100))], 1);
}

/// Body of a response, which shows whether it is still held.
struct Held(Arc<Vec<u8>>);

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[test]
fn an_answer_is_let_go_as_soon_as_it_was_acknowledged() {
    let (mut pair, client, server) = Pair::silent();
    for size in [100, 100_000] {
        let call = pair.call(Client, client, Bytes::new());
        pair.run_until("called", |pair| pair.executed.contains_key(&(Server, server, call)));
        let held = Arc::new(vec![7; size]);
        let body = Bytes::from_owner(Held(Arc::clone(&held)));
        pair.at(Server).respond(server, call, 0, Form::default(), body);
        assert_eq!(Arc::strong_count(&held), 2);
        pair.settle();
        assert_eq!(Arc::strong_count(&held), 1, "{size} bytes");
        assert_eq!(pair.answer(Client, client, call), Some((0, vec![7; size].into())));
    }
}

#[test]
fn answers_of_all_connections_share_their_room_and_small_ones_need_none() {
    let server = Config { answers_bytes_max: 300_000, message_size_max: 200_000, ..Config::default() };
    let mut pair = Pair::with(Config::default(), server, 1);
    pair.echo[Server as usize] = false;
    let conns = connections(&mut pair, 2);
    for is_lost in [false, true] {
        pair.executed.clear();
        let calls: Vec<_> =
            conns.iter().map(|conn| (conn.1, pair.call(Client, conn.0, Bytes::new()))).collect();
        pair.run_until("called", |pair| pair.executed.len() == 2);
        for (conn, call) in calls {
            assert!(pair.at(Server).has_room(150_000));
            pair.at(Server).respond(conn, call, 0, Form::default(), pattern(150_000));
        }
        assert_eq!([1_200, 1_201].map(|size| pair.at(Server).has_room(size)), [true, false]);
        if is_lost {
            let now = pair.now;
            pair.at(Server).close_all(now, 0, "");
        }
        pair.settle();
        assert_eq!(pair.at(Server).answer_bytes, 0);
    }
}
