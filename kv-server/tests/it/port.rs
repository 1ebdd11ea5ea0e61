//! Node as its HTTP port sees it, on three nodes in a simulated world.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use kv_client::api::{
    Access, Attach, AuthChange, AuthError, AuthQuestion, Caller, Consistency, Credentials, EndSessions,
    KeyRange, KvClusterClient, KvError, LeasesRequest, MemberChange, Operation, ReadRequest, Resolved,
    SEQUENCE_WINDOW, Transaction, TxnOptions, Wanted, WriteReply,
};
use kv_server::server::LocalServer;
use kv_server_machine::native_txn::Commit;
use kv_server_node::types::{Credential, Error, MemberError, RequestContext, WriteError};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::sim::sweep;

use crate::support::cluster::{ALL, CALL, Cluster, address, key, on_cluster, others, put, simulate};
use crate::support::port::{anyone, write};
use crate::support::users::{add, change, enable};

const SECOND: Duration = Duration::from_secs(1);

fn user(name: &str) -> RequestContext {
    RequestContext::new(Caller::User(name.to_owned()))
}

fn read(prefix: &str, consistency: Consistency) -> ReadRequest {
    ReadRequest {
        keys: KeyRange::of_prefix(key(prefix)),
        at: None,
        limit: 1_000,
        what: Wanted::Values,
        consistency,
    }
}

#[test]
fn each_write_takes_effect_once_or_never_when_the_leader_is_lost() {
    for seed in sweep::cases(0..4) {
        on_cluster(seed, 3, async |cluster: Cluster| {
            let leader = cluster.leader(&ALL).await;
            let port = cluster.port(others(leader)[0]);
            write(&port, "first").await;
            let writes = (0..60).map(async |number| {
                cluster.clock.sleep(Duration::from_micros(500) * number).await;
                let name = format!("k{number}");
                (key(&name), port.write(anyone(), put(&name, "v")).await)
            });
            let crash = async {
                cluster.clock.sleep(Duration::from_millis(15)).await;
                cluster.crash(leader);
            };
            let (outcomes, ()) = tokio::join!(biased; join_all(writes), crash);
            let page = port.read(anyone(), read("k", Consistency::Linearizable)).await.unwrap();
            let found: BTreeMap<_, _> =
                page.items.into_iter().map(|it| (it.key, (it.modified, it.version))).collect();
            for (name, outcome) in outcomes {
                // An election takes less than the time of a write.
                let Ok(WriteReply::Committed { revision, existed: false }) = outcome else {
                    panic!("{outcome:?}")
                };
                assert_eq!(found.get(&name), Some(&(revision, 1)), "{name:?}");
            }
        });
    }
}

#[test]
fn concurrent_writes_at_a_follower_share_calls_and_each_has_its_own_answer() {
    on_cluster(22, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let port = cluster.port(others(leader)[0]);
        write(&port, "first").await;
        let calls = || cluster.server(leader).measure().packets.requests_received;
        let before = calls();

        let names: Vec<_> = (0..100).map(|number| format!("k{number:03}")).collect();
        let outcomes = join_all(names.iter().map(|name| port.write(anyone(), put(name, "v")))).await;
        assert!(calls() - before < 20, "{} calls", calls() - before);

        let page = port.read(anyone(), read("k", Consistency::Linearizable)).await.unwrap();
        let stored =
            page.items.iter().map(|it| Ok(WriteReply::Committed { revision: it.modified, existed: false }));
        assert_eq!(outcomes, stored.collect::<Vec<_>>());
    });
}

#[test]
fn a_write_whose_answer_is_lost_is_unknown_until_any_port_resolves_it() {
    on_cluster(5, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let follower = others(leader)[0];
        let port = cluster.port(follower);
        write(&port, "first").await;
        cluster.world.set_link(leader, follower, LinkPolicy { cut: true, ..LinkPolicy::default() });
        let hasty = RequestContext { timeout: SECOND, ..anyone() };
        let outcome = port.write(hasty, put("k", "v")).await;
        let Err(WriteError::Unknown(token)) = outcome else { panic!("{outcome:?}") };
        cluster.world.heal_links();

        // Neither later writes nor the end of the port remove its record.
        for _ in 0..2 {
            let later = (0..SEQUENCE_WINDOW * 2 / 3).map(|_| write(&port, "later"));
            join_all(later).await;
        }
        port.close(SECOND).await;
        let resolved = cluster.port(leader).resolve(token).await;
        assert!(matches!(resolved, Ok(Resolved::Settled(WriteReply::Committed { .. }))), "{resolved:?}");
        assert_eq!(cluster.get(leader, "k").await, Some(key("v")));
    });
}

#[test]
fn a_write_that_no_leader_has_seen_is_refused() {
    on_cluster(6, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let port = cluster.port(others(leader)[0]);
        cluster.isolate(others(leader)[0]);
        let outcome = port.write(anyone(), put("k", "v")).await;
        assert!(matches!(&outcome, Err(WriteError::Refused(error)) if error.is_definite()), "{outcome:?}");
        cluster.world.heal_links();
        write(&port, "later").await;
        assert_eq!(cluster.get(leader, "k").await, None);
    });
}

#[test]
fn a_session_that_has_ended_is_replaced_and_the_last_one_is_closed() {
    on_cluster(7, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let port = cluster.port(others(leader)[0]);
        let sessions = async || cluster.status(leader).await.unwrap().sessions;
        write(&port, "a").await;
        cluster.clock.sleep(SECOND).await;
        let admin = KvClusterClient::new(cluster.client.remote(address(leader)));
        admin.end_sessions(EndSessions::Unused { for_ms: 0 }).timeout(CALL).await.unwrap();
        assert_eq!(sessions().await, 0);
        write(&port, "b").await;
        assert_eq!(sessions().await, 1);
        port.close(SECOND).await;
        assert_eq!(sessions().await, 0);
    });
}

#[test]
fn a_write_is_settled_after_its_client_has_left() {
    on_cluster(8, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let port = cluster.port(leader);
        assert!(port.write(anyone(), put("k", "v")).now_or_never().is_none());
        cluster.clock.sleep(SECOND).await;
        assert_eq!(cluster.get(leader, "k").await, Some(key("v")));
        // A session with a write of unknown outcome would stay open.
        port.close(SECOND).await;
        assert_eq!(cluster.status(leader).await.unwrap().sessions, 0);
    });
}

#[test]
fn reads_pass_the_admission() {
    simulate(
        9,
        3,
        |config| config.service.requests_max = 0,
        async |cluster: Cluster| {
            let port = cluster.port(cluster.leader(&ALL).await);
            let refused = port.read(anyone(), read("k", Consistency::Stale)).await;
            assert!(matches!(refused, Err(Error::Store(KvError::Busy { .. }))), "{refused:?}");
        },
    );
}

#[test]
fn a_node_that_is_cut_off_keeps_its_term_and_serves_only_stale_reads() {
    on_cluster(10, 3, async |cluster: Cluster| {
        let alone = others(cluster.leader(&ALL).await)[0];
        let port = cluster.port(alone);
        write(&port, "k").await;
        port.read(anyone(), read("k", Consistency::Linearizable)).await.unwrap();
        let view = port.view().await.unwrap();
        cluster.isolate(alone);
        assert!(port.read(anyone(), read("k", Consistency::Linearizable)).await.is_err());
        assert_eq!(port.read(anyone(), read("k", Consistency::Stale)).await.unwrap().items.len(), 1);
        assert_eq!(port.view().await, Ok(view));
    });
}

#[test]
fn stale_reads_include_every_kind_of_write_that_their_node_has_answered() {
    on_cluster(31, 3, async |cluster: Cluster| {
        let port = cluster.port(others(cluster.leader(&ALL).await)[0]);
        let stale_revision =
            async || port.read(anyone(), read("k", Consistency::Stale)).await.unwrap().revision;
        let commit = async |op| match port.write(anyone(), op).await {
            Ok(WriteReply::Committed { revision, .. }) => revision,
            other => panic!("{other:?}"),
        };

        let revision = commit(put("k", "1")).await;
        assert_eq!(port.revision(), revision);
        assert_eq!(stale_revision().await, revision);

        let revision = commit(put("k", "2")).await;
        assert_eq!(port.hash(anyone(), None).await.unwrap().unwrap().revision, revision);

        // A lease has no revision.
        let grant = Transaction { grant_ms: Some(60_000), ..Transaction::default() };
        port.commit(anyone(), grant.into()).await.unwrap();
        let leases = LeasesRequest { from: 0, limit: 10, keys: false, consistency: Consistency::Stale };
        assert_eq!(port.leases(anyone(), leases).await.unwrap().leases.len(), 1);
    });
}

#[test]
fn a_node_that_is_cut_off_before_it_applies_its_write_refuses_stale_reads_and_is_alive() {
    on_cluster(32, 3, async |cluster: Cluster| {
        let alone = others(cluster.leader(&ALL).await)[0];
        let port = cluster.port(alone);
        write(&port, "k").await;
        cluster.isolate(alone);

        let began = cluster.clock.now();
        assert!(port.health().await.unwrap().healthy);
        assert!(cluster.clock.now() - began < SECOND / 10);
        let refused = port.read(anyone(), read("k", Consistency::Stale)).await;
        assert!(matches!(refused, Err(Error::Store(KvError::NotLeader { .. }))), "{refused:?}");
    });
}

#[test]
fn requests_wait_for_a_node_that_is_starting() {
    on_cluster(11, 3, async |cluster: Cluster| {
        let port = LocalServer::new(cluster.clock.clone(), None);
        assert!(port.health().await.unwrap().healthy);
        let early = port.write(anyone(), put("k", "v")).await;
        assert!(
            matches!(early, Err(WriteError::Refused(Error::Store(KvError::NotMember { .. })))),
            "{early:?}"
        );
        let start = async {
            cluster.clock.sleep(SECOND).await;
            port.start(&cluster.server(1));
        };
        tokio::join!(biased; write(&port, "k"), start);
    });
}

#[test]
fn the_first_request_waits_until_a_new_cluster_has_formed() {
    on_cluster(13, 3, async |cluster: Cluster| {
        let server = cluster.server(1);
        assert_eq!(server.node().cluster(), None);
        let view = cluster.port(1).view().await.unwrap();
        assert_eq!(Some(view.cluster), server.node().cluster());
    });
}

#[test]
fn reasons_are_values() {
    on_cluster(12, 3, async |cluster: Cluster| {
        let port = cluster.port(others(cluster.leader(&ALL).await)[0]);
        let attached = Transaction::default().then(Operation::put_with("a", "v", Attach::To(7)));
        assert_eq!(port.commit(anyone(), attached.into()).await, Err(Error::LeaseNotFound(7).into()));
        let grant = Commit {
            transaction: Transaction { grant_ms: Some(60_000), ..Transaction::default() },
            options: Some(TxnOptions { lease: Some(7), ..TxnOptions::default() }),
            ..Commit::default()
        };
        port.commit(anyone(), grant.clone()).await.unwrap();
        assert_eq!(port.commit(anyone(), grant).await, Err(Error::LeaseExists(7).into()));

        add(&cluster.library(), "alice", "a", Access::ReadWrite).await;
        enable(&cluster.library()).await;
        let denied = port.write(user("alice"), put("b", "v")).await;
        let Err(WriteError::Refused(denied)) = denied else { panic!("{denied:?}") };
        assert_eq!(denied.auth(), Some(AuthError::PermissionDenied));
        let unnamed = port.read(anyone(), read("a", Consistency::Linearizable)).await;
        assert_eq!(unnamed, Err(AuthError::UserEmpty.into()));
    });
}

#[test]
fn only_operators_maintain_a_node() {
    on_cluster(14, 3, async |cluster: Cluster| {
        let port = cluster.port(others(cluster.leader(&ALL).await)[0]);
        add(&cluster.library(), "alice", "", Access::ReadWrite).await;
        enable(&cluster.library()).await;
        for (context, reason) in
            [(anyone(), AuthError::UserEmpty), (user("alice"), AuthError::PermissionDenied)]
        {
            assert_eq!(port.defragment(context.clone()).await.unwrap_err().auth(), Some(reason));
            assert_eq!(
                port.auth(context.clone(), AuthQuestion::Users).await.unwrap_err().auth(),
                Some(reason)
            );
            let disabled = port.change_auth(context.clone(), AuthChange::Disable).await;
            assert!(matches!(disabled, Err(WriteError::Refused(error)) if error.auth() == Some(reason)));
            let moved = port.change_members(context, MemberChange::Lead { id: None }).await;
            assert!(matches!(moved, Err(MemberError::Request(error)) if error.auth() == Some(reason)));
        }
    });
}

#[test]
fn a_stream_ends_when_its_node_learns_from_the_next_leader_that_its_user_was_deleted() {
    on_cluster(13, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let behind = others(leader)[0];
        let port = cluster.port(behind);
        let root = cluster.library();
        add(&root, "bob", "a", Access::Read).await;
        enable(&root).await;
        let credentials = Credentials { name: "bob".to_owned(), password: "bob's".to_owned() };
        let token = port.authenticate(anyone(), credentials).await.unwrap().token;
        let login = port.identify(Credential::Token(&token)).await.unwrap();
        let removed = cluster.clock.spawn("stream", port.user_removed(login, None));

        cluster.world.set_link(leader, behind, LinkPolicy { cut: true, ..LinkPolicy::default() });
        change(&root, AuthChange::DeleteUser("bob".to_owned())).await;
        cluster.crash(leader);
        cluster.leader(&others(leader)).await;
        let removed = cluster.clock.timeout(SECOND, removed).await.unwrap().unwrap();
        assert_eq!(removed.auth(), Some(AuthError::PermissionDenied));
    });
}
