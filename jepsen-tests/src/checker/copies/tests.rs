use raft_node::offline::REVISION_STEP;

use super::*;
use crate::history::{Action, Completion, Operation};

/// Returns the only key as a put at this revision leaves it.
fn item(revision: u64) -> Item {
    let value = Some(revision.to_string().into());
    Item { key: "k".into(), value, created: 1, modified: revision, version: revision, lease: Some(7) }
}

fn stretch(node: u64, after: u64, revisions: &[u64]) -> Stretch {
    let put = |revision: &u64| Change {
        key: "k".into(),
        item: Some(item(*revision)),
        revision: *revision,
        previous: None,
    };
    Stretch {
        nodes: vec![node],
        start: vec![item(after)],
        after,
        upto: revisions.last().copied().unwrap_or(after),
        changes: revisions.iter().map(put).collect(),
        compacted: None,
    }
}

/// Returns what is seen if node 4 follows node 1 correctly.
fn good() -> Observations {
    Observations {
        states: vec![State {
            node: 4,
            is_follower: true,
            revision: 3,
            fresh_since: Some(50),
            items: vec![item(3)],
        }],
        stretches: vec![stretch(1, 1, &[2, 3, 4]), stretch(4, 2, &[3, 4])],
        grants: vec![Grant { lease: 9, call: 1, ret: 4 }, Grant { lease: 8, call: 2, ret: 5 }],
    }
}

fn found(observations: &Observations, expectations: Expectations) -> String {
    let action = Action::Put { value: "4".into(), outcome: Completion::Ok(None) };
    let key = "k".to_owned();
    let write =
        Operation { process: 0, key, action, rev: Some(4), node: None, token: None, call: 40, ret: 50 };
    check(&History { operations: vec![write], ..History::default() }, observations, &expectations).join("; ")
}

#[test]
fn each_broken_promise_is_found() {
    assert_eq!(found(&good(), Expectations::default()), "");
    type Spoil = fn(&mut Observations);
    let table: [(Spoil, &str); 9] = [
        (|seen| seen.states[0].items[0].lease = None, "the state of node 4 at revision 3 has"),
        (|seen| seen.states[0].items.clear(), "revision 3 has None"),
        (|seen| seen.states[0].fresh_since = Some(51), "claims all writes before 51"),
        (|seen| seen.states[0].is_follower = false, "could be compared"),
        (|seen| seen.stretches[1] = stretch(4, 2, &[4]), "and None for a watcher of the nodes [4]"),
        (|seen| seen.stretches[1] = stretch(4, 2, &[3, 3, 4]), "revision 3 is"),
        (|seen| seen.stretches[1].compacted = Some(60), "its changes are compacted"),
        (|seen| seen.grants[1].lease = 9, "given twice"),
        (|seen| seen.grants[1].call = 5, "given twice"),
    ];
    for (spoil, why) in table {
        let mut seen = good();
        spoil(&mut seen);
        let found = found(&seen, Expectations::default());
        assert!(found.contains(why), "`{why}` is not in `{found}`");
    }
}

#[test]
fn a_watch_passes_a_forced_switch_only_without_the_lost_revisions() {
    let forced = Expectations { may_compact: false, loss: Some(Loss { last_kept: 3, time: 60 }) };
    let next = 4 + REVISION_STEP;
    let mut seen = good();
    seen.stretches[0].compacted = Some(60);
    seen.stretches[1] = stretch(4, 2, &[3, next]);
    assert_eq!(found(&seen, forced), "");
    seen.stretches[1] = stretch(4, 2, &[3, 4, next]);
    assert!(found(&seen, forced).contains("has seen revision 4"));
}
