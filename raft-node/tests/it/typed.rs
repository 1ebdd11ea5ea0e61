//! Outcomes of typed commands.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use raft_node::command::{SEQUENCE_WINDOW, Verdict};
use raft_node::outcome::WriteOutcome;
use raft_node::status::Role;
use raft_node::typed::{Forgotten, Outcome, Reason, Replica, Token};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::runtime::Runtime;

use crate::support::typed::{Command, Numbered, Numbers, start, sum, write};

const SECOND: Duration = Duration::from_secs(1);

fn committed(sum: u64) -> Outcome<String> {
    Outcome::Committed(sum.to_string())
}

fn leader(cluster: &Numbered) -> u64 {
    let leads = |node: &Replica<Numbers>| node.node().status().role == Role::Leader;
    cluster.nodes().into_iter().find(|(_, node)| leads(node)).expect("a leader").0
}

fn resolve(cluster: &Numbered, id: u64, token: Token) -> Result<Outcome<String>, Forgotten> {
    cluster.on(id, async move |node| node.resolve(token).await)
}

/// Adds 10 at a node that will not learn the outcome.
fn write_in_doubt(cluster: &Numbered, id: u64) -> Token {
    match cluster.on(id, async |node| node.with_timeout(SECOND).write(&Command::Add(10)).await) {
        Outcome::Unknown(token) => token,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_command_waits_for_the_first_leader_and_for_the_next() {
    let mut cluster = start(1, 3);
    assert_eq!(write(&cluster, 1, Command::Add(1)), committed(1));
    let killed = leader(&cluster);
    cluster.crash(killed);
    assert_eq!(write(&cluster, killed % 3 + 1, Command::Add(1)), committed(2));
}

#[test]
fn a_command_whose_answer_is_lost_is_unknown_and_resolves_to_its_output() {
    let mut cluster = start(1, 3);
    assert_eq!(sum(&cluster, 1), 0);
    let leader = leader(&cluster);
    let follower = leader % 3 + 1;
    assert_eq!(write(&cluster, follower, Command::Add(1)), committed(1));
    cluster.world().set_link(leader, follower, LinkPolicy { cut: true, ..LinkPolicy::default() });
    let token = write_in_doubt(&cluster, follower);

    cluster.heal();
    // Neither later commands nor a resolve make the cluster forget it.
    for id in [follower, leader] {
        assert_matches!(write(&cluster, follower, Command::Add(0)), Outcome::Committed(_));
        assert_eq!(resolve(&cluster, id, token), Ok(committed(11)));
    }
    assert_eq!(resolve(&cluster, leader, Token { cluster: 1, ..token }), Err(Forgotten));
}

#[test]
fn a_command_of_a_leader_that_is_cut_off_is_unknown_and_resolves_to_a_rollback() {
    let mut cluster = start(1, 3);
    assert_eq!(sum(&cluster, 1), 0);
    let leader = leader(&cluster);
    assert_eq!(write(&cluster, leader, Command::Add(1)), committed(1));
    cluster.partition(&[leader]);
    let token = write_in_doubt(&cluster, leader);

    let (again, later) = cluster.on(leader, async move |node| {
        let node = node.with_timeout(SECOND);
        (node.resolve(token).await, node.write(&Command::Add(100)).await)
    });
    assert_eq!(again, Ok(Outcome::Unknown(token)));
    assert_matches!(later, Outcome::NotCommitted(Reason::Unavailable(_)));
    assert_eq!(resolve(&cluster, leader % 3 + 1, token), Ok(Outcome::NotCommitted(Reason::RolledBack)));
    cluster.heal();
    assert_eq!(sum(&cluster, leader), 1);
}

#[test]
fn an_invalid_command_changes_nothing_and_stops_no_node() {
    let mut cluster = start(1, 3);
    for (command, expected) in [
        (Command::AddAndPanic, "the state machine panicked"),
        (Command::AddAndAnswer { size: 300 }, "an answer of 303 bytes exceeds the limit of 256"),
        (Command::AddAndIgnoreError, "a key of 5000 bytes exceeds the limit of 4160"),
        (Command::Pad(vec![0; 3 << 20].into()), "is above the limit"),
        (Command::Unreadable, "cannot be encoded and read back"),
    ] {
        let outcome = write(&cluster, 2, command);
        assert_matches!(outcome, Outcome::NotCommitted(Reason::Invalid(reason)) if reason.contains(expected));
    }
    let malformed = cluster.on(1, async |node| {
        let deadline = Runtime::current().unwrap().now() + SECOND;
        node.node().submit(Bytes::from("garbage"), deadline).await
    });
    assert_matches!(malformed, WriteOutcome::Settled(record) if record.verdict == Verdict::RolledBack);

    cluster.blackout();
    assert_eq!(write(&cluster, 3, Command::Add(1)), committed(1));
}

#[test]
fn more_callers_than_a_session_takes_are_each_counted_once() {
    let cluster = start(1, 1);
    let count = SEQUENCE_WINDOW + 40;
    let outcomes =
        cluster.on(1, async move |node| join_all((0..count).map(|_| node.write(&Command::Add(1)))).await);
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Committed(_))));
    assert_eq!(sum(&cluster, 1), count);
}

#[test]
fn abandoned_commands_hold_no_session_back() {
    let cluster = start(1, 1);
    assert_eq!(write(&cluster, 1, Command::Add(1)), committed(1));
    let sessions = cluster.on(1, async |node| {
        assert!(futures_util::FutureExt::now_or_never(node.write(&Command::Add(1))).is_none());
        for _ in 0..2 {
            join_all((0..SEQUENCE_WINDOW / 2 + 1).map(|_| node.write(&Command::Add(1)))).await;
        }
        node.node().status().sessions
    });
    assert_eq!(sessions, 1);
}
