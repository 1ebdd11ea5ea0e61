//! `/v3/watch`.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::support::wire::http_client::{Lines, body_of};
use crate::support::wire::watches::next;
use crate::support::wire::{Port, on_port, on_port_with};

/// Stream of watches that takes further requests.
async fn watch(port: &Port, first: &'static str) -> (Lines, mpsc::UnboundedSender<&'static str>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    sender.send(first).unwrap();
    let messages = stream::unfold(receiver, |mut receiver| async {
        receiver.recv().await.map(|message: &str| (Ok(Bytes::from(message)), receiver))
    });
    let response = port.client().await.begin("POST", "/v3/watch", &[], body_of(messages)).await;
    assert_eq!(response.status(), 200);
    (Lines::new(response.into_body()), sender)
}

#[test]
fn one_stream_has_several_watches() {
    on_port(async |port: Port| {
        port.put("foo", "1").await;
        let (mut lines, requests) = watch(&port, r#"{"create_request":{"key":"Zm9v","prev_kv":true}}"#).await;
        assert_eq!(next(&mut lines).await, json!({"created": true}));
        requests
            .send(
                r#"{"create_request":{"key":"Zg==","range_end":"Zw==",
                "start_revision":"11","watch_id":"7"}}"#,
            )
            .unwrap();
        assert_eq!(next(&mut lines).await, json!({"watch_id": "7", "created": true}));
        let kv = |revision: &str, version: &str, value: &str| {
            json!({
                "key": "Zm9v", "value": value,
                "create_revision": "11", "mod_revision": revision, "version": version,
            })
        };
        assert_eq!(
            next(&mut lines).await,
            json!({"watch_id": "7", "events": [{"kv": kv("11", "1", "MQ==")}]})
        );

        port.put("foo", "2").await;
        let mut told = [next(&mut lines).await, next(&mut lines).await];
        told.sort_by_key(|line| line.get("watch_id").is_some());
        let event = json!({"kv": kv("12", "2", "Mg=="), "prev_kv": kv("11", "1", "MQ==")});
        assert_eq!(
            told,
            [json!({"events": [event]}), json!({"watch_id": "7", "events": [{"kv": kv("12", "2", "Mg==")}]})]
        );

        requests.send(r#"{"cancel_request":{"watch_id":"7"}} {"progress_request":{}}"#).unwrap();
        assert_eq!(next(&mut lines).await, json!({"watch_id": "7", "canceled": true}));
        let progress = lines.next().await.unwrap();
        assert_eq!(
            (&progress["result"]["watch_id"], &progress["result"]["header"]["revision"]),
            (&json!("-1"), &json!("12"))
        );

        let (_, deleted) = port.etcd("/v3/kv/deleterange", r#"{"key":"Zm9v"}"#).await;
        assert_eq!(deleted["deleted"], "1");
        let removed = next(&mut lines).await;
        assert_eq!(removed["events"][0]["type"], "DELETE");
        assert_eq!(removed["events"][0]["kv"], json!({"key": "Zm9v", "mod_revision": "13"}));
    });
}

#[test]
fn requests_in_one_body_are_answered_in_their_order() {
    on_port(async |port: Port| {
        port.put("foo", "1").await;
        let body = concat!(
            r#"{"create_request":{"key":"Zm9v"}}{"progress_request":{}}{"create_request":{"key":"Yg==","#,
            r#""range_end":"YQ=="}}{"create_request":{"key":"Zm9v"}}{"cancel_request":{"watch_id":1}}"#,
            r#"{"cancel_request":{"watch_id":0}}"#,
        );
        let response = port.client().await.begin("POST", "/v3/watch", &[], Bytes::from(body).into()).await;
        let mut lines = Lines::new(response.into_body());
        for (id, field) in [
            (None, Some("created")),
            (Some("-1"), None),
            (Some("-1"), Some("cancel_reason")),
            (Some("1"), Some("created")),
            (Some("1"), Some("canceled")),
            (None, Some("canceled")),
        ] {
            let line = lines.next().await.unwrap();
            let result = &line["result"];
            assert_eq!(result.get("watch_id").and_then(Value::as_str), id, "{line}");
            assert!(field.is_none_or(|field| result.get(field).is_some()), "{line}");
            assert_eq!(result["header"]["revision"], "11", "{line}");
        }
        assert_eq!(lines.next().await, None, "no watch is left");
    });
}

#[test]
fn a_watch_of_forgotten_changes_is_canceled_with_the_first_known_revision() {
    on_port(async |port: Port| {
        for value in ["1", "2", "3"] {
            port.put("foo", value).await;
        }
        // The history has room for one replaced version.
        port.forget(11, 200).await;
        let body = r#"{"create_request":{"key":"Zm9v","start_revision":11}}"#;
        let response = port.client().await.begin("POST", "/v3/watch", &[], Bytes::from(body).into()).await;
        let mut lines = Lines::new(response.into_body());
        assert_eq!(next(&mut lines).await, json!({"created": true}));
        let canceled = next(&mut lines).await;
        assert_eq!((&canceled["canceled"], &canceled["compact_revision"]), (&json!(true), &json!("13")));
        assert_eq!(lines.next().await, None, "no watch is left");
        let body = r#"{"create_request":{"key":"Zm9v","start_revision":13}}"#;
        let response = port.client().await.begin("POST", "/v3/watch", &[], Bytes::from(body).into()).await;
        let mut lines = Lines::new(response.into_body());
        next(&mut lines).await;
        assert_eq!(next(&mut lines).await["events"][0]["kv"]["value"], "Mw==");
    });
}

#[test]
fn a_watch_from_a_revision_to_come_begins_there() {
    on_port(async |port: Port| {
        port.put("foo", "1").await;
        let (mut lines, _requests) =
            watch(&port, r#"{"create_request":{"key":"Zm9v","start_revision":"14"}}"#).await;
        assert_eq!(next(&mut lines).await, json!({"created": true}));
        for value in ["2", "3", "4"] {
            port.put("foo", value).await;
        }
        assert_eq!(next(&mut lines).await["events"][0]["kv"]["mod_revision"], "14");
    });
}

#[test]
fn bad_requests_end_only_what_they_concern() {
    on_port(async |port: Port| {
        for (body, part) in
            [("", "is empty"), ("{}", "needs create_request"), ("[]", "not a JSON object"), ("{", "EOF")]
        {
            let (status, error) = port.etcd("/v3/watch", body).await;
            assert!(
                status == 400 && error["message"].as_str().unwrap().contains(part),
                "{body}: {status} {error}"
            );
        }
        let (mut lines, requests) = watch(&port, r#"{"create_request":{"key":"Zm9v"}}"#).await;
        next(&mut lines).await;
        requests.send(r#"{"create_request":{"key":"Yg==","range_end":"YQ=="}}"#).unwrap();
        let refused = next(&mut lines).await;
        assert_eq!((&refused["watch_id"], &refused["canceled"]), (&json!("-1"), &json!(true)));
        assert!(refused["cancel_reason"].as_str().unwrap().contains("range is empty"), "{refused}");
        port.put("foo", "1").await;
        assert_eq!(next(&mut lines).await["events"][0]["kv"]["value"], "MQ==");
        requests.send("5").unwrap();
        assert_eq!(lines.next().await.unwrap()["error"]["code"], 3);
        assert_eq!(lines.next().await, None);
    });
}

#[test]
fn streams_end_when_the_port_is_closed() {
    on_port(async |port: Port| {
        let (mut lines, _requests) = watch(&port, r#"{"create_request":{"key":"Zm9v"}}"#).await;
        next(&mut lines).await;
        port.stop.send(()).unwrap();
        assert_eq!(lines.next().await.unwrap()["error"]["message"], "etcdserver: server stopped");
        assert_eq!(lines.next().await, None);
        port.serving.ended().await;
    });
}

#[test]
fn a_quiet_watch_gets_notices_of_progress_if_it_asks_for_them() {
    on_port_with(
        |config| config.progress_interval = Duration::from_millis(20),
        async |port: Port| {
            port.put("other", "1").await;
            let (mut lines, requests) = watch(&port, r#"{"create_request":{"key":"Zm9v"}}"#).await;
            requests.send(r#"{"create_request":{"key":"Zm9v","progress_notify":true}}"#).unwrap();
            assert_eq!(next(&mut lines).await, json!({"created": true}));
            assert_eq!(next(&mut lines).await, json!({"watch_id": "1", "created": true}));
            for _ in 0..2 {
                let notice = lines.next().await.unwrap()["result"].take();
                assert_eq!((&notice["watch_id"], &notice["header"]["revision"]), (&json!("1"), &json!("11")));
            }
        },
    );
}

/// Returns the first answer to a watch from a delete, which is the current revision and has left a history of `size_max` bytes.
async fn watch_last_delete(port: &Port, size_max: u64) -> Value {
    port.put("foo", &"1".repeat(300)).await;
    assert_eq!(port.plain("DELETE", "/kv/foo", "").await.status, 200);
    port.forget(11, size_max).await;
    let (mut lines, _requests) =
        watch(port, r#"{"create_request":{"key":"Zm9v","start_revision":12,"prev_kv":true}}"#).await;
    assert_eq!(next(&mut lines).await, json!({"created": true}));
    next(&mut lines).await
}

#[test]
fn a_watch_from_the_current_revision_has_its_delete_if_the_history_has_room_for_the_event() {
    on_port(async |port: Port| {
        let answer = watch_last_delete(&port, 200).await;
        if port.level >= 11 {
            assert_eq!(
                answer["events"],
                json!([{"type": "DELETE", "kv": {"key": "Zm9v", "mod_revision": "12"}}])
            );
        } else {
            assert_eq!(answer["compact_revision"], "12");
        }
    });
}

#[test]
fn a_watch_from_the_current_revision_is_canceled_if_the_history_has_no_room() {
    on_port(async |port: Port| {
        let answer = watch_last_delete(&port, 0).await;
        assert_eq!((&answer["canceled"], &answer["compact_revision"]), (&json!(true), &json!("12")));
    });
}
