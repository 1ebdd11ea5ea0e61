//! Users with keys of their own, on three nodes in a simulated world.

use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    Access, At, AuthChange, AuthError, Caller, KeyRange, KvClient, KvError, ROOT, Resolved, VersionsRequest,
    WriteOp, WriteReply, WriteRequest,
};
use kv_client::{Client, Outcome, Reason, Refusal, UserKey};
use kv_server::server::ServerConfig;
use rpc_core::rpc::{CallError, Code, Never};
use rpc_core::security::{Security, SharedKey};

use crate::support::cluster::{ALL, CALL, Cluster, address, key, simulate};
use crate::support::users::{add, change, enable, reason, user, written};

const CLUSTER_KEY: SharedKey = SharedKey::new([5; 32]);

fn with_key(config: &mut ServerConfig) {
    config.security = Security::shared_key(CLUSTER_KEY);
}

/// Adds a user with a key, and returns the key.
async fn add_with_key(root: &Client, name: &str, prefix: &str, random: u8) -> UserKey {
    add(root, name, prefix, Access::ReadWrite).await;
    let own = UserKey::new(&CLUSTER_KEY, [random; 32]);
    let public = Bytes::copy_from_slice(&own.public().0);
    change(root, AuthChange::SetKey { name: name.to_owned(), key: public }).await;
    own
}

fn security(key: UserKey) -> Security {
    kv_client::Key::User(key).security()
}

#[test]
fn a_user_has_its_rights_and_sessions_and_no_others() {
    simulate(61, 3, with_key, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        let alice = add_with_key(&root, "alice", "a", 1).await;
        let bob = add_with_key(&root, "bob", "b", 2).await;
        enable(&root).await;
        let (alice, peer) = cluster.connect(9_001, security(alice));
        let (bob, _) = cluster.connect(9_002, security(bob));
        assert_eq!(written(&alice.put("a", "1").await), Ok(()));
        assert_eq!(written(&bob.put("b", "1").await), Ok(()));
        let denied = Err(Some(AuthError::PermissionDenied));
        assert_eq!(written(&alice.put("b", "2").await), denied);
        // A user cannot speak for others.
        for caller in [Caller::Root, Caller::User("bob".to_owned()), Caller::User(ROOT.to_owned())] {
            assert_eq!(written(&alice.acting_for(caller.clone()).put("b", "2").await), denied, "{caller:?}");
        }
        let history = alice.history(VersionsRequest { key: key("a"), before: None, limit: 9 }).await.unwrap();
        assert_eq!(history.writers, [Some("alice".to_owned())]);

        // The methods of Raft are closed for users, whatever their arguments.
        for method in
            ["raft.append", "raft.vote", "raft.ask", "raft.level", "raft.copy", "rpc.describe", "@notify"]
        {
            for node in ALL {
                let answer = peer.remote(address(node)).call::<_, (), Never>(method, &()).once().await;
                let Err(CallError::Rpc(error)) = answer else { panic!("{method}: {answer:?}") };
                assert_eq!(error.code, Code::Forbidden, "{method}: {error}");
            }
        }

        for owner in [&bob, &root] {
            let token = owner.begin().await.unwrap().token();
            let refused = alice.resolve(&token).await.unwrap_err();
            assert_eq!(reason(&refused), Some(AuthError::PermissionDenied));
            let (cluster_id, session) = (token.cluster, token.session);
            let op = WriteOp::Put { key: key("a"), value: key("3") };
            let request = WriteRequest { cluster: cluster_id, session, sequence: 900, floor: 1, op };
            let answer = alice.service::<KvClient>(address(1)).write(request).timeout(CALL).once().await;
            let Err(CallError::Method(error)) = answer else { panic!("{answer:?}") };
            assert_eq!(error.auth_error(), Some(AuthError::PermissionDenied));
            // It is open all the same.
            alice.close_session(token, CALL).await;
            let resolved = owner.resolve(&token).await.unwrap();
            assert!(matches!(resolved, Resolved::Settled(WriteReply::RolledBack { .. })), "{resolved:?}");
        }
        let own = alice.begin().await.unwrap().token();
        let resolved = alice.resolve(&own).await.unwrap();
        assert!(matches!(resolved, Resolved::Settled(_)), "{resolved:?}");
    });
}

#[test]
fn a_user_with_a_key_is_limited_before_and_after_authentication() {
    simulate(64, 1, with_key, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        let root = cluster.library();
        let (alice, _) = cluster.connect(9_001, security(add_with_key(&root, "alice", "a", 1).await));
        add(&root, "bob", "b", Access::Read).await;
        let denied = Some(AuthError::PermissionDenied);
        let check_limits = async || {
            // The second one is a client with a certificate, as the HTTP port presents it.
            for client in [alice.clone(), root.acting_for(user("alice"))] {
                assert_eq!(reason(&client.get("b").await.unwrap_err()), denied);
                assert!(client.get("a").await.is_ok());
            }
            assert_eq!(written(&alice.put("a", "1").await), Ok(()));
            assert_eq!(written(&alice.put("b", "1").await), Err(denied));
            let promotion = AuthChange::GrantRole { user: "alice".to_owned(), role: ROOT.to_owned() };
            assert!(alice.change_auth(promotion).await.is_err());
            // As in etcd, a user without a key is not limited.
            assert!(root.acting_for(user("bob")).get("a").await.is_ok());
        };

        check_limits().await;
        enable(&root).await;
        change(&root, AuthChange::Disable).await;
        check_limits().await;

        change(&root, AuthChange::RevokeRole { user: "alice".to_owned(), role: "alice".to_owned() }).await;
        assert_eq!(written(&alice.put("a", "2").await), Err(denied));
    });
}

#[test]
fn deleting_a_user_does_not_give_its_certificate_all_rights() {
    simulate(65, 1, with_key, async |cluster: Cluster| {
        cluster.restart_with(1, |config| config.service.is_http_guarded = true).await;
        cluster.leader(&[1]).await;
        let root = cluster.library();
        add_with_key(&root, "alice", "a", 1).await;
        let delete = || AuthChange::DeleteUser("alice".to_owned());
        let refusal = root.change_auth(delete()).await.unwrap_err();
        assert!(refusal.to_string().contains("would get all rights"), "{refusal}");

        enable(&root).await;
        change(&root, delete()).await;
        assert!(root.acting_for(user("alice")).get("b").await.is_err());
    });
}

#[test]
fn a_new_key_works_at_once_on_every_node() {
    simulate(63, 3, with_key, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        add(&root, "alice", "a", Access::ReadWrite).await;
        enable(&root).await;
        for node in ALL {
            // A node that has not applied the change yet refuses the key.
            let own = UserKey::new(&CLUSTER_KEY, [node as u8; 32]);
            let key = Bytes::copy_from_slice(&own.public().0);
            change(&root, AuthChange::SetKey { name: "alice".to_owned(), key }).await;
            let changed = cluster.clock.now();
            let (_, peer) = cluster.connect(9_000 + node as u16, security(own));
            let client = Client::builder(cluster.clock.clone(), peer)
                .endpoints([address(node).into()])
                .follow_leader(false)
                .build();
            assert_eq!(written(&client.put("a", "1").await), Ok(()), "node {node}");
            let time = cluster.clock.now() - changed;
            assert!(time < Duration::from_secs(1), "node {node}: {time:?}");
        }
    });
}

#[test]
fn a_removed_user_is_gone_within_a_second() {
    simulate(62, 3, with_key, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        let own = add_with_key(&root, "alice", "a", 1).await;
        enable(&root).await;
        let (alice, peer) = cluster.connect(9_001, security(own.clone()));
        let revision = alice.get("a").await.unwrap().revision;
        let after = At { cluster: cluster.status(1).await.unwrap().cluster, revision };
        let (watching, clock) = (alice.clone(), cluster.clock.clone());
        let watch = cluster.clock.spawn("watch", async move {
            (watching.follow(KeyRange::of_prefix("a"), after, false).poll().await, clock.now())
        });
        cluster.clock.sleep(Duration::from_millis(500)).await;
        change(&root, AuthChange::DeleteUser("alice".to_owned())).await;
        let removed = cluster.clock.now();
        assert_eq!(written(&root.put("a", "secret").await), Ok(()));
        cluster.clock.sleep(Duration::from_secs(1)).await;
        let connected = peer.peers().into_iter().filter(|peer| peer.established).count();
        assert_eq!(connected, 0, "no node keeps a connection");
        let refused = alice.with_timeout(Duration::from_secs(1)).get("a").await;
        assert!(refused.is_err(), "{refused:?}");
        let (ended, at) = watch.await.unwrap();
        assert!(ended.is_err(), "{ended:?}");
        assert!(at - removed < Duration::from_secs(2), "{:?}", at - removed);

        // A key belongs to one user, and a new one ends the one before.
        add(&root, "bob", "b", Access::ReadWrite).await;
        let set = |key: &UserKey| AuthChange::SetKey {
            name: "bob".to_owned(),
            key: Bytes::copy_from_slice(&key.public().0),
        };
        change(&root, set(&own)).await;
        assert_eq!(written(&alice.put("b", "1").await), Ok(()), "it is bob's now");
        change(&root, set(&UserKey::new(&CLUSTER_KEY, [3; 32]))).await;
        cluster.clock.sleep(Duration::from_secs(1)).await;
        match alice.with_timeout(Duration::from_secs(1)).put("b", "2").await {
            Outcome::NotCommitted(Reason::Refused(
                Refusal::Unreachable { .. } | Refusal::Node(KvError::Denied { .. }),
            )) => {}
            outcome => panic!("{outcome:?}"),
        }
    });
}
