//! Users and their rights, on three nodes in a simulated world.

use std::time::Duration;

use kv_client::api::{
    Access, At, AuthAnswer, AuthChange, AuthError, AuthQuestion, Caller, ChangeError, Condition, Consistency,
    Credentials, KeyRange, KvError, LeasesRequest, MemberChange, Operation, ROOT, ReadRequest, Relation,
    RenewRequest, Test, Transaction, VersionsRequest, Wanted,
};
use kv_client::{Client, CommitOutcome, Outcome, Reason, Refusal, Token};
use kv_server_node::types::{Credential, RequestContext};
use rpc_core::rpc::CallError;

use crate::support::cluster::{ALL, Cluster, key, on_cluster, others};
use crate::support::users::{add, change, enable, reason, user, written};

/// Every kind of request that the HTTP port makes for its clients, against every kind of client.
#[test]
fn each_request_is_allowed_to_those_who_have_the_rights() {
    on_cluster(41, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        assert!(matches!(root.put("a/1", "x").await, Outcome::Committed { .. }));
        let granted = Transaction { grant_ms: Some(60_000), ..Transaction::default() };
        let attached = granted.then(Operation::put_with("a/l", "x", kv_client::api::Attach::New));
        let CommitOutcome::Committed(performed) = root.commit(attached).await else { panic!("no lease") };
        let lease = performed.lease.unwrap();
        for (name, access) in
            [("reader", Access::Read), ("writer", Access::Write), ("both", Access::ReadWrite)]
        {
            add(&root, name, "a/", access).await;
        }
        change(&root, AuthChange::AddUser { name: "nobody".to_owned(), password: None }).await;
        let AuthAnswer::Status { enabled: false, .. } = root.auth(AuthQuestion::Status).await.unwrap() else {
            panic!("on")
        };
        for anyone in [Caller::Anyone, user("nobody"), user("unknown")] {
            assert_eq!(written(&root.acting_for(anyone).put("b", "x").await), Ok(()), "while it is off");
        }
        enable(&root).await;
        cluster.clock.sleep(Duration::from_millis(100)).await;

        // Columns: a request without a user, `nobody`, `reader`, `writer`, `both`, `root`, the cluster's key.
        let callers = [
            Caller::Anyone,
            user("nobody"),
            user("reader"),
            user("writer"),
            user("both"),
            user(ROOT),
            Caller::Root,
        ];
        let status = cluster.status(1).await.unwrap();
        let (id, leader) = (status.cluster.unwrap(), cluster.leader(&ALL).await);
        let mut table = Vec::new();
        for caller in &callers {
            let client = root.acting_for(caller.clone());
            let denied = |refusal: &Refusal| {
                assert!(reason(refusal).is_some(), "{refusal}");
                '-'
            };
            let mark = |allowed: Result<(), Refusal>| allowed.err().as_ref().map_or('x', denied);
            let settled = |outcome: CommitOutcome| match outcome {
                CommitOutcome::Committed(_) => 'x',
                CommitOutcome::NotCommitted(Reason::Refused(refusal)) => denied(&refusal),
                outcome => panic!("{outcome:?}"),
            };
            let (keys, consistency) = (KeyRange::of_prefix("a/"), Consistency::Linearizable);
            let read = |keys| ReadRequest { keys, at: None, limit: 9, what: Wanted::Values, consistency };
            let after = At { cluster: Some(id), revision: performed.revision };
            let versions = VersionsRequest { key: key("a/1"), before: None, limit: 1 };
            let leases = |keys| LeasesRequest { from: 0, limit: 9, keys, consistency };
            let exists = Condition { key: key("a/1"), relation: Relation::Greater, test: Test::Created(0) };
            let guarded = Transaction::default().when(exists).then(Operation::put("a/1", "y"));
            let own = AuthQuestion::User("reader".to_owned());
            let lead = client.member_change(MemberChange::Lead { id: Some(leader) }).await;
            table.push([
                ("get", mark(client.get("a/1").await.map(drop))),
                ("list", mark(client.read(read(keys)).await.map(drop))),
                ("list more", mark(client.read(read(KeyRange::of_prefix("a"))).await.map(drop))),
                (
                    "watch",
                    mark(client.follow(KeyRange::of_prefix("a/"), after, false).poll().await.map(drop)),
                ),
                ("history", mark(client.versions(versions).await.map(drop))),
                ("audit", mark(client.audit(KeyRange::of_prefix("a/"), after).poll().await.map(drop))),
                ("put", if written(&client.put("a/1", "y").await).is_ok() { 'x' } else { '-' }),
                ("put elsewhere", if written(&client.put("b", "y").await).is_ok() { 'x' } else { '-' }),
                ("guarded put", settled(client.commit(guarded).await)),
                (
                    "grant",
                    settled(client.commit(Transaction { grant_ms: Some(1_000), ..<_>::default() }).await),
                ),
                ("renew", mark(client.renew(RenewRequest { cluster: id, lease }).await.map(drop))),
                ("leases", mark(client.leases(leases(false)).await.map(drop))),
                ("keys of leases", mark(client.leases(leases(true)).await.map(drop))),
                ("users", mark(client.auth(AuthQuestion::Users).await.map(drop))),
                ("own roles", mark(client.auth(own).await.map(drop))),
                (
                    "resolve",
                    mark(
                        client
                            .resolve(&Token { cluster: id, session: 1, sequence: 1, expires_ms: 0 })
                            .await
                            .map(drop),
                    ),
                ),
                (
                    "lead",
                    match lead {
                        Err(CallError::Method(ChangeError::Refused(error))) => denied(&error.into()),
                        _ => 'x',
                    },
                ),
            ]);
        }
        let rows: Vec<String> = (0..table[0].len())
            .map(|row| {
                format!("{:<15}{}", table[0][row].0, table.iter().map(|it| it[row].1).collect::<String>())
            })
            .collect();
        assert_eq!(
            rows,
            [
                "get            --x-xxx",
                "list           --x-xxx",
                "list more      -----xx",
                "watch          --x-xxx",
                "history        --x-xxx",
                "audit          --x-xxx",
                "put            ---xxxx",
                "put elsewhere  -----xx",
                "guarded put    ----xxx",
                "grant          -xxxxxx",
                "renew          ---xxxx",
                "leases         -xxxxxx",
                "keys of leases --x-xxx",
                "users          -----xx",
                "own roles      --x--xx",
                "resolve        -----xx",
                "lead           -----xx",
            ]
        );
    });
}

#[test]
fn a_watch_ends_within_a_second_after_its_rights() {
    on_cluster(43, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        add(&root, "alice", "a", Access::Read).await;
        let (revision, id) =
            (root.get("a").await.unwrap().revision, cluster.status(1).await.unwrap().cluster);
        let watch = |caller: Caller| {
            let (client, clock) = (root.acting_for(caller), cluster.clock.clone());
            let after = At { cluster: id, revision };
            let mut changes = client.follow(KeyRange::of_prefix("a"), after, false);
            cluster.clock.spawn("watch", async move { (changes.poll().await, clock.now()) })
        };
        let anyone = watch(Caller::Anyone);
        cluster.clock.sleep(Duration::from_millis(500)).await;
        enable(&root).await;
        let changed = cluster.clock.now();
        let (ended, at) = anyone.await.unwrap();
        assert_eq!(reason(&ended.unwrap_err()), Some(AuthError::UserEmpty));
        assert!(at - changed < Duration::from_secs(1), "{:?}", at - changed);

        let alice = watch(user("alice"));
        cluster.clock.sleep(Duration::from_millis(500)).await;
        change(&root, AuthChange::DeleteRole("alice".to_owned())).await;
        let changed = cluster.clock.now();
        // It must not see this any more.
        assert_eq!(written(&root.put("a", "secret").await), Ok(()));
        let (ended, at) = alice.await.unwrap();
        assert_eq!(reason(&ended.unwrap_err()), Some(AuthError::PermissionDenied));
        assert!(at - changed < Duration::from_secs(1), "{:?}", at - changed);
    });
}

#[test]
fn a_node_without_a_leader_serves_only_the_key_of_the_cluster() {
    on_cluster(44, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let root = cluster.library();
        add(&root, "alice", "a", Access::Read).await;
        enable(&root).await;
        let alone = others(leader)[0];
        let own = Client::builder(cluster.clock.clone(), cluster.client.clone())
            .endpoints([crate::support::cluster::address(alone).into()])
            .follow_leader(false)
            .build();
        let alice = own.acting_for(user("alice"));
        assert!(alice.get_stale("a").await.is_ok());
        let is_known = || async { cluster.port(alone).requires_users().then_some(()) };
        cluster.eventually("the node knows that authentication is on", is_known).await;
        cluster.isolate(alone);
        cluster.clock.sleep(Duration::from_secs(2)).await;
        assert!(own.get_stale("a").await.is_ok());
        let refused = alice.with_timeout(Duration::from_secs(1)).get_stale("a").await;
        assert_eq!(refused, Err(Refusal::Node(KvError::NoQuorum)));
    });
}

#[test]
fn a_token_is_valid_on_every_node_until_the_password_changes() {
    on_cluster(45, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let root = cluster.library();
        add(&root, "alice", "a", Access::Read).await;
        let credentials =
            |password: &str| Credentials { name: "alice".to_owned(), password: password.to_owned() };
        let refused = root.authenticate(credentials("alice's")).await.unwrap_err();
        assert_eq!(reason(&refused), Some(AuthError::NotEnabled));
        enable(&root).await;
        let refused = root.authenticate(credentials("bob's")).await.unwrap_err();
        assert_eq!(reason(&refused), Some(AuthError::Failed));
        let token = root.acting_for(Caller::Anyone).authenticate(credentials("alice's")).await.unwrap().token;
        let other = others(leader)[0];
        cluster.crash(other);
        cluster.start(other).await;
        let identify = async |node, token: &str| {
            let login = cluster.port(node).identify(Credential::Token(token)).await;
            login.map(|login| login.caller).map_err(|error| error.auth())
        };
        for node in ALL {
            assert_eq!(identify(node, &token).await, Ok(user("alice")), "{node}");
        }
        let changed = AuthChange::ChangePassword { name: "alice".to_owned(), password: "new".to_owned() };
        change(&root, changed).await;
        // A follower learns of it with the next entry.
        cluster.clock.sleep(Duration::from_millis(500)).await;
        for node in ALL {
            assert_eq!(identify(node, &token).await, Err(Some(AuthError::InvalidToken)), "{node}");
        }
        let token = root.authenticate(credentials("new")).await.unwrap().token;
        assert_eq!(identify(leader, &token).await, Ok(user("alice")));

        // Only the user of a write may settle it.
        let write = Token { cluster: 1, session: 2, sequence: 3, expires_ms: 4 };
        let port = cluster.port(leader);
        let name = port.write_name(&user("alice"), &write);
        for (caller, text, is_own) in [
            (user("alice"), &name, true),
            (user("bob"), &name, false),
            (user("alice"), &write.to_string(), false),
            (Caller::Root, &name, true),
            (Caller::Root, &write.to_string(), true),
        ] {
            let context = RequestContext { login: caller.clone().into(), ..RequestContext::internal() };
            assert_eq!(port.own_write(context, text.clone()).await.is_ok(), is_own, "{caller:?} {text}");
        }
    });
}

#[test]
fn a_put_does_not_tell_a_writer_whether_the_key_existed() {
    on_cluster(46, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        add(&root, "writer", "a", Access::Write).await;
        add(&root, "both", "a", Access::ReadWrite).await;
        enable(&root).await;
        assert_eq!(written(&root.put("a", "x").await), Ok(()));
        for (name, is_told) in [("writer", false), ("both", true)] {
            let client = root.acting_for(user(name));
            let Outcome::Committed { existed, .. } = client.put("a", "y").await else { panic!("{name}") };
            assert_eq!(existed, is_told, "{name}");
            let put = Transaction::default().then(Operation::put("a", "z"));
            let CommitOutcome::Committed(performed) = client.commit(put).await else { panic!("{name}") };
            assert_eq!(performed.branch.existed(), is_told, "{name}");
        }
        let Outcome::Committed { existed, .. } = root.acting_for(user("writer")).delete("a").await else {
            panic!("not deleted")
        };
        assert!(existed, "a delete tells it");
    });
}

#[test]
fn the_history_tells_who_changed_a_key() {
    on_cluster(47, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let root = cluster.library();
        assert_eq!(written(&root.acting_for(user("alice")).put("a", "0").await), Ok(()));
        add(&root, "alice", "a", Access::ReadWrite).await;
        let enabled = enable(&root).await;
        let alice = root.acting_for(user("alice"));
        assert_eq!(written(&alice.put("a", "1").await), Ok(()));
        let both = Transaction::default().then(Operation::delete("a")).then(Operation::put("a2", "x"));
        assert!(matches!(alice.commit(both).await, CommitOutcome::Committed(_)));
        assert_eq!(written(&root.put("b", "1").await), Ok(()));
        let bound = Transaction { grant_ms: Some(1_000), ..Transaction::default() };
        let bound = bound.then(Operation::put_with("c", "1", kv_client::api::Attach::New));
        assert!(matches!(root.commit(bound).await, CommitOutcome::Committed(_)));

        let history = alice.history(VersionsRequest { key: key("a"), before: None, limit: 9 }).await.unwrap();
        let name = |name: &str| Some(name.to_owned());
        assert_eq!(history.writers, [name("alice"), name("alice"), None], "nobody checked the first name");
        assert_eq!(history.versions.versions.len(), 3);

        let mut audit = root.audit(KeyRange::default(), At { cluster: None, revision: enabled });
        let mut found = Vec::new();
        // The end of the lease is the last change.
        while found.len() < 6 {
            found.extend(audit.next().await.unwrap());
        }
        assert!(found.iter().all(|change| change.time_ms > 0 && change.revision > enabled));
        let changes: Vec<_> = found
            .iter()
            .map(|it| (str::from_utf8(&it.key).unwrap(), it.version, it.writer.as_deref().unwrap_or("-")))
            .collect();
        assert_eq!(
            changes,
            [
                ("a", 2, "alice"),
                ("a", 0, "alice"),
                ("a2", 1, "alice"),
                ("b", 1, ROOT),
                ("c", 1, ROOT),
                ("c", 0, "-")
            ]
        );
        let early = root.audit(KeyRange::default(), At { cluster: None, revision: 0 }).next().await;
        assert_eq!(early.unwrap()[0].revision, 2, "a new store has all its changes");
    });
}
