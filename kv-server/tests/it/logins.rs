//! Logins and tokens, on three nodes in a simulated world.

use std::time::Duration;

use kv_client::Client;
use kv_client::api::{
    Access, At, AuthChange, AuthError, Caller, Consistency, Credentials, KeyRange, Login, ReadRequest,
    RenewRequest, Transaction, Wanted,
};
use kv_server::server::LocalServer;
use kv_server_node::types::{Credential, Error, RequestContext};
use rpc_core::driver::fault::LinkPolicy;

use crate::support::cluster::{ALL, Cluster, address, on_cluster, others, put};
use crate::support::users::{add, change, enable, reason, written};

const SECOND: Duration = Duration::from_secs(1);

async fn token(client: &Client, name: &str) -> String {
    let credentials = Credentials { name: name.to_owned(), password: format!("{name}'s") };
    client.authenticate(credentials).await.unwrap().token
}

/// Returns a client that knows only this node.
fn client_of(cluster: &Cluster, node: u64) -> Client {
    let builder = Client::builder(cluster.clock.clone(), cluster.client.clone());
    builder.endpoints([address(node).into()]).follow_leader(false).build()
}

/// Makes a change of which a follower learns only a moment after it is answered.
async fn behind<T>(cluster: &Cluster, leader: u64, follower: u64, change: impl Future<Output = T>) -> T {
    cluster.clock.sleep(SECOND).await;
    cluster.world.set_link(leader, follower, LinkPolicy { cut: true, ..LinkPolicy::default() });
    let changed = change.await;
    let healing = cluster.clone();
    cluster.clock.spawn("heal", async move {
        healing.clock.sleep(Duration::from_millis(50)).await;
        healing.world.heal_links();
    });
    changed
}

/// Returns the user to whom a token was given.
async fn user_of(node: &LocalServer, token: &str) -> Result<String, Error> {
    let login = node.identify(Credential::Token(token)).await?;
    Ok(login.caller.name().unwrap_or_default().to_owned())
}

#[test]
fn a_login_does_not_pass_to_the_next_user_of_its_name() {
    on_cluster(51, 3, async |cluster: Cluster| {
        let server = cluster.port(cluster.leader(&ALL).await);
        let root = cluster.library();
        add(&root, "bob", "a", Access::ReadWrite).await;
        enable(&root).await;
        let login = server.identify(Credential::Token(&token(&root, "bob").await)).await.unwrap();
        let first = root.acting_as(login.clone());
        let name = || "bob".to_owned();

        change(&root, AuthChange::ChangePassword { name: name(), password: "new".to_owned() }).await;
        assert_eq!(written(&first.put("a", "1").await), Ok(()));
        assert!(cluster.clock.timeout(SECOND, server.user_removed(login.clone(), None)).await.is_err());

        let removed = cluster.clock.spawn("stream", server.user_removed(login, None));
        change(&root, AuthChange::DeleteUser(name())).await;
        change(&root, AuthChange::DeleteRole(name())).await;
        add(&root, "bob", "a", Access::ReadWrite).await;
        let removed = cluster.clock.timeout(SECOND, removed).await.unwrap().unwrap();
        assert_eq!(removed.auth(), Some(AuthError::PermissionDenied));
        assert_eq!(written(&first.put("a", "2").await), Err(Some(AuthError::PermissionDenied)));
        assert_eq!(reason(&first.get("a").await.unwrap_err()), Some(AuthError::PermissionDenied));
        let second =
            root.acting_as(server.identify(Credential::Token(&token(&root, "bob").await)).await.unwrap());
        assert_eq!(written(&second.put("a", "3").await), Ok(()));
    });
}

/// The first attempt goes to the dead leader, which might have proposed it.
#[test]
fn a_write_without_rights_is_denied_soon_after_a_failover() {
    on_cluster(54, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let root = cluster.library();
        add(&root, "bob", "a", Access::ReadWrite).await;
        enable(&root).await;
        let bob = root.acting_for(Caller::User("bob".to_owned())).with_timeout(30 * SECOND);
        assert_eq!(written(&bob.put("a", "1").await), Ok(()));
        cluster.crash(leader);
        let begun = cluster.clock.now();
        assert_eq!(written(&bob.put("b", "1").await), Err(Some(AuthError::PermissionDenied)));
        assert!(cluster.clock.now() - begun < 3 * SECOND);
    });
}

#[test]
fn a_token_ends_only_if_it_is_not_used() {
    on_cluster(52, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let root = cluster.library();
        for name in ["busy", "streaming", "idle"] {
            add(&root, name, "a", Access::Read).await;
        }
        enable(&root).await;
        let busy = token(&root, "busy").await;
        let streaming = token(&root, "streaming").await;
        let idle = token(&root, "idle").await;
        let [used, restarted] = others(leader)[..] else { panic!("three nodes") };
        let server = cluster.port(used);
        let login = server.identify(Credential::Token(&streaming)).await.unwrap();
        let _stream =
            cluster.clock.spawn("stream", server.user_removed(login, Some(streaming.as_str().into())));
        for _ in 0..3 {
            for node in ALL {
                cluster.world.jump_wall_clock(node, 20 * 3_600_000);
            }
            assert_eq!(user_of(&server, &busy).await, Ok("busy".to_owned()));
            cluster.clock.sleep(SECOND).await;
        }
        cluster.crash(restarted);
        cluster.start(restarted).await;
        for node in ALL {
            let server = cluster.port(node);
            assert_eq!(user_of(&server, &busy).await, Ok("busy".to_owned()), "{node}");
            assert_eq!(user_of(&server, &streaming).await, Ok("streaming".to_owned()), "{node}");
        }
        assert_eq!(user_of(&server, &idle).await, Err(AuthError::InvalidToken.into()));
    });
}

#[test]
fn a_node_that_is_behind_obeys_the_answered_setting() {
    on_cluster(53, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let follower = others(leader)[0];
        let root = client_of(&cluster, leader);
        let anyone = client_of(&cluster, follower).acting_for(Caller::Anyone);
        let server = cluster.port(follower);
        add(&root, "alice", "a", Access::Read).await;
        let grant = Transaction { grant_ms: Some(600_000), ..Transaction::default() };
        let kv_client::CommitOutcome::Committed(granted) = root.commit(grant).await else {
            panic!("no lease")
        };
        let revision = anyone.get("a").await.unwrap().revision;
        let renewal = RenewRequest {
            cluster: cluster.status(leader).await.unwrap().cluster.unwrap(),
            lease: granted.lease.unwrap(),
        };
        let earlier = ReadRequest {
            keys: KeyRange::of_key("a"),
            at: Some(At { cluster: None, revision }),
            limit: 1,
            what: Wanted::Values,
            consistency: Consistency::Linearizable,
        };

        let enabled = async {
            enable(&root).await;
            token(&root, "alice").await
        };
        let token = behind(&cluster, leader, follower, enabled).await;
        assert!(!server.requires_users());
        let (login, read, renewed) = tokio::join!(biased; server.identify(Credential::Token(&token)), anyone.read(earlier), anyone.renew(renewal));
        assert_eq!(login.unwrap().caller, Caller::User("alice".to_owned()));
        assert_eq!(reason(&read.unwrap_err()), Some(AuthError::UserEmpty));
        assert_eq!(reason(&renewed.unwrap_err()), Some(AuthError::UserEmpty));

        behind(&cluster, leader, follower, change(&root, AuthChange::Disable)).await;
        assert!(server.requires_users());
        let (login, read) = tokio::join!(biased; server.identify(Credential::Nothing), anyone.get("a"));
        assert_eq!(login, Ok(Login::from(Caller::Anyone)));
        assert!(read.is_ok(), "{read:?}");
    });
}

#[test]
fn a_node_that_is_behind_serves_no_request_with_a_token_that_has_ended() {
    on_cluster(55, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let follower = others(leader)[0];
        let (root, port) = (client_of(&cluster, leader), cluster.port(follower));
        for name in ["alice", "bob"] {
            add(&root, name, "a", Access::ReadWrite).await;
        }
        enable(&root).await;
        let changes = [
            ("alice", AuthChange::ChangePassword { name: "alice".to_owned(), password: "new".to_owned() }),
            ("bob", AuthChange::DeleteUser("bob".to_owned())),
        ];
        for (name, ending) in changes {
            let token = token(&root, name).await;
            behind(&cluster, leader, follower, change(&root, ending)).await;
            let login = port.identify(Credential::Token(&token)).await.unwrap();
            let context = RequestContext::new(Login { ends_with_password: true, ..login });
            let consistency = Consistency::Linearizable;
            let read = ReadRequest {
                keys: KeyRange::of_key("a"),
                at: None,
                limit: 1,
                what: Wanted::Values,
                consistency,
            };
            let (read, written) =
                tokio::join!(biased; port.read(context.clone(), read), port.write(context, put("a", "v")));
            assert_eq!(read, Err(AuthError::InvalidToken.into()), "{name}");
            assert_eq!(written, Err(AuthError::InvalidToken.into()), "{name}");
        }
        assert_eq!(cluster.get(leader, "a").await, None);
    });
}

#[test]
fn a_node_without_a_quorum_calls_no_token_wrong_and_serves_operators() {
    on_cluster(54, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let alone = others(leader)[0];
        let root = client_of(&cluster, leader);
        add(&root, "alice", "a", Access::Read).await;
        cluster.isolate(alone);
        assert_eq!(cluster.port(alone).check_operator(RequestContext::new(Caller::Anyone)).await, Ok(()));
        enable(&root).await;
        let refused =
            cluster.port(alone).identify(Credential::Token(&token(&root, "alice").await)).await.unwrap_err();
        assert_eq!(refused.auth(), None, "{refused}");
        assert_eq!(cluster.port(alone).check_operator(RequestContext::new(Caller::Anyone)).await, Ok(()));
    });
}
