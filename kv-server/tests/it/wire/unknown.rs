//! Writes while the cluster stands still: gRPC waits for their outcome, and never asks for a repetition.

use futures_util::future::join_all;
use kv_client::api::Resolved;
use kv_http::testing::message::{CompactionRequest, Done, PutRequest, PutResponse};

use crate::support::wire::grpc_client::{GrpcClient, Received};
use crate::support::wire::unknown::{LONG_STALL, STALL, TIMED_OUT, client_with, stalled, time_out, writes};
use crate::support::wire::{Port, SECOND, on_leader_of_three, on_port};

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
fn a_write_that_requires_a_leader_is_answered_as_soon_as_by_etcd() {
    on_leader_of_three(async |port: Port| {
        let client = GrpcClient::new(&port).await.with("hasleader", "true");
        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        let _: PutResponse = client.call("etcdserverpb.KV/Put", &put).await.unwrap();
        port.cluster.isolate(1);

        let began = port.runtime.now();
        let calls = writes().into_iter().map(async |(method, request)| {
            let response = client.send(method, request.into()).await;
            let waited = port.runtime.now() - began;
            assert!(waited <= 7 * SECOND + SECOND / 10, "{method} took {waited:?}");

            let has_token = response.headers().contains_key("kv-token");
            let mut answers = Received::new(response);
            answers.next::<()>().await;
            let (code, _) = answers.end().await.expect_err(method);
            assert_eq!(code, if has_token { 2 } else { 14 }, "{method}");
            has_token
        });
        assert!(join_all(calls).await[0], "the put is in the log, so its outcome is unknown");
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
