//! Writes while the cluster stands still: gRPC waits for their outcome, and never asks for a repetition.

use bytes::Bytes;
use kv_http::testing::message::{MemberAddRequest, MemberRequest, MoveLeaderRequest};

use crate::support::cluster::address;
use crate::support::wire::grpc_client::{GrpcClient, Received, frame};
use crate::support::wire::unknown::{LONG_STALL, STALL, client_with, stalled, time_out, writes};
use crate::support::wire::{JOINER, Port, on_leader_of_three, on_port};

fn member_changes() -> Vec<(&'static str, Bytes)> {
    let add = MemberAddRequest { peer_urls: vec![format!("http://{}", address(JOINER))], is_learner: false };
    vec![
        ("etcdserverpb.Cluster/MemberAdd", frame(&add)),
        ("etcdserverpb.Cluster/MemberRemove", frame(&MemberRequest { id: 2 })),
        ("etcdserverpb.Maintenance/MoveLeader", frame(&MoveLeaderRequest { target_id: 3 })),
    ]
}

/// Checks that each request gets its outcome after a [`STALL`].
async fn outwait(port: &Port, client: GrpcClient, requests: Vec<(&'static str, Bytes)>) {
    for (method, request) in requests {
        let begun = port.runtime.now();
        let call = async { (client.send(method, request.into()).await, port.runtime.now() - begun) };
        let (response, waited) = stalled(port, STALL, call).await;
        let mut answers = Received::new(response);
        answers.next::<()>().await;
        let no_root = (9, "etcdserver: root user does not exist".to_owned());
        assert_eq!(
            answers.end().await.err(),
            method.ends_with("AuthEnable").then_some(no_root),
            "{method} after {waited:?}"
        );
        assert!(waited >= STALL, "{method} took only {waited:?}");
    }
}

#[test]
fn a_caller_that_outwaits_a_stall_gets_the_outcome() {
    for timeout in [Some("25S"), None] {
        on_port(move |port| async move { outwait(&port, client_with(&port, timeout).await, writes()).await });
    }
}

/// The new leader is silent while it syncs its vote. That is no reason to call the transfer refused.
#[test]
fn a_change_of_members_outwaits_a_stall() {
    for timeout in [Some("25S"), None] {
        on_leader_of_three(move |port| async move {
            let _joiner = port.cluster.other_site(&[JOINER]).await;
            outwait(&port, client_with(&port, timeout).await, member_changes()).await;
        });
    }
}

#[test]
fn an_unknown_change_of_members_has_that_code_and_no_token() {
    on_leader_of_three(async |port: Port| {
        let _joiner = port.cluster.other_site(&[JOINER]).await;
        for (method, request) in member_changes() {
            assert_eq!(stalled(&port, LONG_STALL, time_out(&port, method, request)).await, None, "{method}");
        }
    });
}
