//! Two writes under one name, as copies of a client send them.

use kv_client::api::{Denial, KvError, Resolved, Txn, WriteOp, WriteReply, WriteRequest};
use kv_client::{Outcome, Token};
use raft_types::Numbering;
use rpc_core::rpc::CallError;

use crate::support::cluster::{ALL, Cluster, Session, on_cluster, others, put};

fn first_with(stamp: u64) -> u64 {
    Numbering::Stamped.sequence(1, stamp)
}

async fn send(
    cluster: &Cluster,
    node: u64,
    session: &Session,
    sequence: u64,
    op: WriteOp,
) -> Result<WriteReply, KvError> {
    let request = WriteRequest { floor: 1, ..session.request(sequence, op) };
    match cluster.at(node).write(request).await {
        Ok(answer) => Ok(answer.reply),
        Err(CallError::Method(error)) => Err(error),
        Err(CallError::Rpc(error)) => panic!("{error}"),
    }
}

#[test]
fn a_different_write_does_not_get_the_record_of_its_name() {
    let token_used = KvError::Denied { reason: Denial::TOKEN_USED.to_owned() };
    for (sequence, refusal) in [(first_with(7), token_used), (1, KvError::SessionExpired)] {
        on_cluster(1, 3, async move |cluster| {
            let (leader, session) = cluster.session_of_leader().await;
            // The second one arrives while the first is being proposed.
            let (a, b) = tokio::join!(
                send(&cluster, leader, &session, sequence, put("k", "a")),
                send(&cluster, leader, &session, sequence, put("k", "b")),
            );
            assert!(matches!(a, Ok(WriteReply::Committed { .. })), "{a:?}");
            assert_eq!(b, Err(refusal));

            cluster.crash(leader);
            cluster.leader(&others(leader)).await;
            for node in others(leader) {
                assert_eq!(send(&cluster, node, &session, sequence, put("k", "b")).await, b);
                assert_eq!(send(&cluster, node, &session, sequence, put("k", "a")).await, a);
                assert_eq!(cluster.get(node, "k").await.unwrap(), "a");
            }
        });
    }
}

#[test]
fn an_equal_write_of_a_copy_is_refused_and_resolves_as_rolled_back() {
    on_cluster(2, 3, async |cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let first = send(&cluster, leader, &session, first_with(7), put("k", "v")).await.unwrap();
        for copy in [first_with(0), first_with(u64::MAX)] {
            assert_eq!(send(&cluster, leader, &session, copy, put("k", "v")).await, Err(KvError::Stale));
            let rolled_back = WriteReply::RolledBack { revision: first.revision() };
            assert_eq!(session.resolve(leader, copy).await, Resolved::Settled(rolled_back));
        }
        assert_eq!(session.resolve(leader, first_with(7)).await, Resolved::Settled(first));
    });
}

/// Commits a write as another process that has its token.
async fn commit_elsewhere(cluster: &Cluster, token: Token, op: WriteOp) {
    let Token { session, sequence, .. } = token;
    let request = WriteRequest { cluster: token.cluster, session, sequence, floor: 1, op };
    let answer = cluster.at(cluster.leader(&ALL).await).write(request).await.unwrap();
    assert!(matches!(answer.reply, WriteReply::Committed { .. }), "{answer:?}");
}

#[test]
fn a_write_that_another_process_has_committed_is_never_called_not_committed() {
    on_cluster(3, 3, async |cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        let delete = |keys: [&'static str; 2]| {
            WriteOp::Txn(Txn { conditions: Vec::new(), changes: keys.map(|key| (key.into(), None)).into() })
        };

        let reordered = client.begin().await.unwrap();
        let token = reordered.token();
        commit_elsewhere(&cluster, token, delete(["a", "b"])).await;
        assert_eq!(reordered.send(delete(["b", "a"])).await, Outcome::Unknown(token));

        let late = client.begin().await.unwrap();
        let token = late.token();
        commit_elsewhere(&cluster, token, put("k", "v")).await;
        cluster.world.observer().sleep(client.timeout()).await;
        assert_eq!(late.send(put("k", "v")).await, Outcome::Unknown(token));
    });
}

#[test]
fn a_refused_write_whose_token_has_left_the_client_is_not_committed_once_the_log_says_so() {
    on_cluster(4, 3, async |cluster| {
        cluster.leader(&ALL).await;
        let write = cluster.library().begin().await.unwrap();
        let rival = Token { sequence: write.token().sequence ^ 1, ..write.token() };
        commit_elsewhere(&cluster, rival, put("k", "rival")).await;
        let refused = write.send(put("k", "v")).await;
        assert!(matches!(&refused, Outcome::NotCommitted(reason) if reason.code() == "stale"), "{refused:?}");
    });
}
