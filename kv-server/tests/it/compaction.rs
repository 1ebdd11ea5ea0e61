//! History that a compaction hides from clients, but not from backups and standbys.

use std::time::Duration;

use bytes::Bytes;
use kv_backup::{Until, prove};
use kv_client::Refusal;
use kv_client::api::{
    At, ChangesRequest, CommitReply, CommitRequest, KeyRange, KvBackupClient, KvClient, KvError, Opened,
    Operation, OperationResult, PastReply, PastRequest, Point, Transaction, VersionsRequest,
};
use kv_server_cluster::backup::Schedule;
use kv_server_node::types::RequestContext;
use kv_server_node::types::history::Compaction;
use kv_server_node::types::watch::{Update, Watch};
use rpc_core::rpc::CallError;

use crate::support::backups::Site;
use crate::support::cluster::{ALL, CALL, Cluster, address, key, on_cluster, others};
use crate::support::follow::on_two_sites;
use crate::support::state::{at, put, read, ready};

async fn compact(cluster: &Cluster, node: u64, revision: u64) {
    let done = cluster.port(node).compact(RequestContext::internal(), revision).await;
    assert!(matches!(done, Ok(Compaction::Done { .. })), "{done:?}");
}

fn store(cluster: &Cluster, node: u64) -> KvClient {
    KvClient::new(cluster.client.remote(address(node)))
}

#[test]
fn no_node_serves_a_compacted_value() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let secret = put(&client, "k", "secret").await;
        let clean = put(&client, "k", "clean").await;
        let last = put(&client, "k", "last").await;
        compact(&cluster, cluster.leader(&ALL).await, clean).await;

        let compacted = KvError::Compacted { after: clean };
        for node in ALL {
            let refused =
                store(&cluster, node).read(read(KeyRange::default(), at(secret))).timeout(CALL).await;
            assert!(matches!(&refused, Err(CallError::Method(error)) if *error == compacted), "{refused:?}");
            assert_eq!(cluster.server(node).measure().revision_oldest, clean);
        }
        let page = client.read(read(KeyRange::default(), at(clean))).await.unwrap();
        assert_eq!(page.items[0].value, Some(key("clean")));

        let history =
            client.versions(VersionsRequest { key: key("k"), before: None, limit: 9 }).await.unwrap();
        let revisions: Vec<u64> = history.versions.iter().map(|version| version.revision).collect();
        assert_eq!((revisions, history.oldest), (vec![last, clean], clean));

        // The change at the compacted revision is visible, but not the value that it has replaced.
        for (after, previous, is_served) in
            [(secret - 1, false, false), (secret, true, false), (secret, false, true), (clean, true, true)]
        {
            let after = At { cluster: None, revision: after };
            let request = ChangesRequest { keys: KeyRange::default(), after, wait_ms: 0, previous };
            match store(&cluster, 1).changes(request).timeout(CALL).await {
                Ok(reply) => {
                    assert!(is_served && reply.changes[0].revision == after.revision + 1, "{reply:?}")
                }
                Err(CallError::Method(error)) => assert!(!is_served && error == compacted, "{error}"),
                Err(error) => panic!("{error}"),
            }
        }

        let request =
            PastRequest { prefix: Bytes::new(), from: Bytes::new(), point: Point::Revision(secret) };
        let past =
            KvBackupClient::new(cluster.client.remote(address(1))).past_keys(request).timeout(CALL).await;
        assert!(matches!(past, Ok(PastReply::Unreachable(_))), "{past:?}");
    });
}

#[test]
fn a_node_that_has_missed_a_compaction_serves_no_earlier_state() {
    on_cluster(2, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let secret = put(&client, "k", "secret").await;
        let clean = put(&client, "k", "clean").await;
        let leader = cluster.leader(&ALL).await;
        let away = others(leader)[0];
        cluster.get(away, "k").await;
        cluster.isolate(away);
        compact(&cluster, leader, clean).await;
        let answer =
            cluster.port(away).read(RequestContext::internal(), read(KeyRange::default(), at(secret))).await;
        assert!(answer.is_err(), "{answer:?}");
    });
}

#[test]
fn a_repeated_transaction_has_its_outcome_without_compacted_values() {
    on_cluster(3, 1, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        put(&client, "k", "secret").await;
        let Opened { cluster: id, session, .. } = cluster.session(1).await.opened;
        let transaction = Transaction::default().then(Operation::get("k")).then(Operation::put("k", "clean"));
        let request = CommitRequest { cluster: id, session, sequence: 1, floor: 1, transaction };
        let attempt =
            async || match store(&cluster, 1).commit(request.clone()).timeout(CALL).await.unwrap().reply {
                CommitReply::Committed(performed) => performed,
                reply => panic!("{reply:?}"),
            };

        let first = attempt().await;
        assert!(matches!(first.branch.results[0], OperationResult::Got { .. }));
        compact(&cluster, 1, first.revision).await;
        let repeated = attempt().await;
        assert_eq!(repeated.revision, first.revision);
        assert_eq!(
            repeated.branch.results,
            [OperationResult::Compacted, OperationResult::Put { existed: true }]
        );
    });
}

#[test]
fn an_open_watch_has_only_a_moment_for_compacted_changes() {
    on_cluster(4, 1, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let mut streams = Vec::new();
        for name in ["k", "k", "quiet"] {
            let mut stream = cluster.port(1).subscribe(RequestContext::internal(), None).await.unwrap();
            stream.add(0, Watch { keys: KeyRange::of_key(key(name)), ..Watch::default() }).await.unwrap();
            streams.push(stream);
        }
        let [healthy, stalled, quiet] = &mut streams[..] else { unreachable!() };
        let secret = put(&client, "k", "secret").await;
        let clean = put(&client, "k", "clean").await;
        compact(&cluster, 1, clean).await;

        cluster.clock.sleep(Duration::from_millis(900)).await;
        let update = healthy.update().await;
        assert!(
            matches!(&update, Update::Changes { pages, .. } if pages[0].from.revision == secret),
            "{update:?}"
        );
        cluster.clock.sleep(Duration::from_secs(1)).await;
        let error = KvError::Compacted { after: secret }.into();
        assert_eq!(stalled.update().await, Update::Ended { id: 0, error });
        put(&client, "quiet", "1").await;
        assert!(matches!(quiet.update().await, Update::Changes { .. }));
    });
}

#[test]
fn backups_have_the_changes_that_were_compacted_before_their_upload() {
    on_cluster(5, 3, async |cluster: Cluster| {
        let site = Site::new(cluster.clone(), Schedule::default()).await;
        let client = site.client();
        put(&client, "k", "0").await;
        site.backed_up().await;
        let hidden = put(&client, "k", "1").await;
        compact(&cluster, 1, put(&client, "k", "2").await).await;
        site.backed_up().await;
        let (archive, catalogue) = site.catalogue().await;
        assert_eq!(
            prove(&archive, catalogue, Until::Revision(hidden)).await.unwrap().reached.revision,
            hidden
        );
    });
}

#[test]
fn a_standby_copies_compacted_changes() {
    on_two_sites(async |source, standby| {
        let first = source.put("k", "1").await;
        let second = source.put("k", "2").await;
        compact(&source.cluster, 1, second).await;
        standby.follow(&source).await;
        let earlier = read(KeyRange::default(), at(first));
        assert_eq!(standby.client.read(earlier.clone()).await.unwrap().items[0].modified, first);
        assert_eq!(
            source.client.read(earlier).await,
            Err(Refusal::Node(KvError::Compacted { after: second }))
        );
    });
}
