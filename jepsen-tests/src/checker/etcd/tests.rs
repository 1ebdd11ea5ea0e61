use bytes::Bytes;
use kv_http::testing::message::event::EventType;
use kv_http::testing::message::{
    DeleteRangeRequest, KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse,
};

use super::*;

fn kv(key: &'static str, revision: i64, lease: i64) -> KeyValue {
    let (create_revision, mod_revision) = (revision, revision);
    KeyValue { key: key.into(), create_revision, mod_revision, version: 1, value: "v".into(), lease }
}

fn call(op: RequestOp, outcome: Outcome, time: u64) -> Call {
    Call { node: 1, request: Request::Keys(Box::new(op)), outcome, call: time, ret: time + 1 }
}

fn put(key: &'static str) -> RequestOp {
    let put = PutRequest { key: key.into(), value: "v".into(), ..PutRequest::default() };
    RequestOp { request_put: Some(put), ..RequestOp::default() }
}

fn delete(key: &'static str, range_end: &'static str) -> RequestOp {
    let delete = DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: false };
    RequestOp { request_delete_range: Some(delete), ..RequestOp::default() }
}

fn written(revision: i64) -> Outcome {
    let response = ResponseOp { response_put: Some(PutResponse::default()), ..ResponseOp::default() };
    Outcome::Answered { revision, response: Box::new(response) }
}

/// Returns a get of `a` that finds `kvs` at `revision`.
fn get(serializable: bool, revision: i64, kvs: Vec<KeyValue>) -> Call {
    let range = RangeRequest { key: "a".into(), serializable, ..RangeRequest::default() };
    let found = RangeResponse { count: kvs.len() as i64, kvs, ..RangeResponse::default() };
    let response = Box::new(ResponseOp { response_range: Some(found), ..ResponseOp::default() });
    let op = RequestOp { request_range: Some(range), ..RequestOp::default() };
    call(op, Outcome::Answered { revision, response }, 100)
}

/// The keys `x` and `y` are on one lease. Revision 2 puts `a`, 3 puts `b`, and 4 ends the lease.
fn good() -> Observations {
    let mut timeline = Timeline::new(1, [kv("x", 1, 7), kv("y", 1, 7)]);
    timeline.change(2, "a".into(), Some(kv("a", 2, 0)));
    timeline.change(3, "b".into(), Some(kv("b", 3, 0)));
    timeline.change(4, "x".into(), None);
    timeline.change(4, "y".into(), None);
    let calls = vec![call(put("a"), written(2), 10), call(put("b"), Outcome::Unknown, 20)];
    Observations { timelines: vec![timeline], calls, watches: Vec::new() }
}

#[track_caller]
fn assert_finds(seen: &Observations, violation: &str) {
    let found = check(seen, false).join("\n");
    assert!(found.contains(violation) && found.is_empty() == violation.is_empty(), "`{violation}`: {found}");
}

#[test]
fn a_write_has_the_effect_that_its_outcome_says() {
    for (outcome, violation) in [
        (Outcome::Unknown, ""),
        (Outcome::Resolved(3), ""),
        (written(3), ""),
        (Outcome::NotDone, "took effect against its outcome"),
        (Outcome::Resolved(4), "a write should make"),
        (written(4), "a write should make"),
        (written(5), "never reached revision 5"),
        (Outcome::Refused(Refusal::KeyNotFound), "refused without a reason"),
        (Outcome::Refused(Refusal::LeaseNotFound), "refused without a reason"),
    ] {
        let mut seen = good();
        seen.calls[1].outcome = outcome;
        assert_finds(&seen, violation);
    }
}

#[test]
fn an_unknown_write_takes_effect_once_and_after_its_call() {
    let mut seen = good();
    seen.timelines[0].change(5, "a".into(), None);
    seen.timelines[0].change(6, "a".into(), Some(kv("a", 6, 0)));
    seen.timelines[0].change(7, "a".into(), None);
    seen.calls.extend([call(delete("a", ""), Outcome::Unknown, 30), call(put("a"), written(6), 40)]);
    assert_finds(&seen, "or twice");
    seen.calls.push(call(delete("a", "b"), Outcome::Unknown, 50));
    assert_finds(&seen, "");
    seen.calls[2].call = 45;
    assert_finds(&seen, "revision 5 made [a removed]");
}

#[test]
fn only_a_serializable_read_may_be_old_and_none_may_be_wrong() {
    for (read, violation) in [
        (get(false, 2, vec![kv("a", 2, 0)]), ""),
        (get(true, 1, Vec::new()), ""),
        (get(false, 1, Vec::new()), "misses revision 2"),
        (get(true, 2, Vec::new()), "an answer is wrong"),
        (get(false, 2, vec![KeyValue { version: 2, ..kv("a", 2, 0) }]), "an answer is wrong"),
    ] {
        let mut seen = good();
        seen.calls.push(read);
        assert_finds(&seen, violation);
    }
}

#[test]
fn a_lease_ends_with_all_its_keys() {
    let mut timeline = Timeline::new(1, [kv("x", 1, 7), kv("y", 1, 7)]);
    timeline.change(2, "x".into(), None);
    timeline.change(3, "y".into(), None);
    let seen = Observations { timelines: vec![timeline], ..Observations::default() };
    assert_finds(&seen, "no end of a whole lease");
    let mut seen = good();
    seen.calls.push(Call { request: Request::Revoke(7), ..call(put("a"), written(3), 30) });
    assert_finds(&seen, "x outlives its lease");
}

#[test]
fn a_watch_has_each_revision_once_whole_and_before_its_progress() {
    let set = |key, revision| Event { kv: Some(kv(key, revision, 0)), ..Event::default() };
    let removed = |key: &'static str| {
        let kv = Some(KeyValue { key: Bytes::from(key), mod_revision: 4, ..KeyValue::default() });
        Event { r#type: EventType::Delete.into(), kv, prev_kv: None }
    };
    let [a, b, x, y] = [set("a", 2), set("b", 3), removed("x"), removed("y")];
    let events = |events: &[&Event]| Notice::Events(events.iter().copied().cloned().collect());
    for (first, notices, violation) in [
        (2, vec![events(&[&a]), Notice::Progress(2), events(&[&b, &y, &x]), Notice::Progress(4)], ""),
        (3, vec![events(&[&b])], ""),
        (3, vec![events(&[&a])], "repeated or late"),
        (2, vec![events(&[&b, &a])], "out of order"),
        (2, vec![events(&[&a, &a])], "repeated within"),
        (2, vec![events(&[&b])], "an event is missing"),
        (2, vec![events(&[&set("c", 2)])], "an event is wrong"),
        (4, vec![events(&[&x]), events(&[&y])], "only a part of a revision"),
        (2, vec![events(&[&a]), Notice::Progress(3)], "overtakes"),
        (2, vec![events(&[&a, &b]), Notice::Progress(2)], "goes back"),
        (2, vec![Notice::Compacted(50)], "compacted without a reason"),
        (2, vec![Notice::Canceled("no leader".to_owned())], "canceled with `no leader`"),
    ] {
        let request = WatchCreateRequest { key: "a".into(), range_end: "z".into(), ..<_>::default() };
        let seen = Observations { watches: vec![Watched { node: 1, request, first, notices }], ..good() };
        assert_finds(&seen, violation);
    }
}

#[test]
fn only_an_event_at_a_compacted_revision_may_lack_its_previous_value() {
    for (compacted, outcome, violation) in [
        (4, Outcome::Unknown, ""),
        (4, Outcome::NotDone, "an event is wrong"),
        (3, Outcome::Unknown, "an event is wrong"),
    ] {
        let kv = Some(KeyValue { key: "x".into(), mod_revision: 4, ..KeyValue::default() });
        let notices =
            vec![Notice::Events(vec![Event { r#type: EventType::Delete.into(), kv, prev_kv: None }])];
        let request = WatchCreateRequest { key: "x".into(), prev_kv: true, ..<_>::default() };
        let mut seen =
            Observations { watches: vec![Watched { node: 1, request, first: 2, notices }], ..good() };
        seen.calls.push(Call { request: Request::Compact(compacted), ..call(put("a"), outcome, 30) });
        assert_finds(&seen, violation);
    }
}
