//! Writes while the cluster stands still: gRPC waits for their outcome, and never asks for a repetition.

use futures_util::future::join_all;
use kv_client::api::Resolved;
use kv_http::testing::message::{CompactionRequest, Done};
use kv_port::Node;

use crate::support::wire::unknown::{LONG_STALL, STALL, TIMED_OUT, client_with, stalled, time_out, writes};
use crate::support::wire::{Port, on_port};

#[test]
fn an_outcome_that_stays_unknown_has_a_code_that_no_client_repeats() {
    on_port(async |port: Port| {
        let calls = join_all(writes().into_iter().map(|(method, request)| time_out(&port, method, request)));
        let tokens = stalled(&port, LONG_STALL, calls).await;
        for ((method, _), token) in writes().into_iter().zip(tokens) {
            let resolved = port.node.resolve(token.expect(method)).await;
            assert!(matches!(resolved, Ok(Resolved::Settled(_))), "{method}: {resolved:?}");
        }
    });
}

#[test]
fn an_unknown_outcome_is_told_with_its_token() {
    on_port(async |port: Port| {
        let (status, error) = stalled(&port, STALL, port.etcd("/v3/kv/put", r#"{"key":"Zm9v"}"#)).await;
        assert_eq!((status, error["code"].as_u64()), (504, Some(4)), "JSON keeps its code");
        let token = error["details"][0]["metadata"]["token"].as_str().unwrap();
        let settled = port.plain("POST", &format!("/resolve/{token}"), "").await.json();
        assert_eq!((settled["outcome"].as_str(), settled["rev"].as_u64()), (Some("committed"), Some(11)));
    });
}

#[test]
fn a_compaction_is_settled_as_well() {
    on_port(async |port: Port| {
        for (revision, timeout, expected) in
            [(9, "25S", Ok(())), (10, "700m", Err((2, TIMED_OUT.to_owned())))]
        {
            let client = client_with(&port, Some(timeout)).await;
            let request = CompactionRequest { revision };
            let answer =
                stalled(&port, STALL, client.call::<Done>("etcdserverpb.KV/Compact", &request)).await;
            assert_eq!(answer.map(drop), expected);
        }
    });
}
