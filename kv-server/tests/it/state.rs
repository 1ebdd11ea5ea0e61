//! History, transactions with two branches, and leases on three nodes in a simulated world.

use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    At, Attach, Branch, ChangesRequest, CommitRequest, Condition, Consistency, Item, KeyRange, KvClient,
    KvError, LeasesRequest, Opened, Operation, OperationResult, Performed, Relation, Resolved, Test,
    Transaction, TxnOptions, VersionsRequest, WriteReply,
};
use kv_client::{CommitOutcome, Outcome, Reason, Refusal};
use kv_server_node::types::RequestContext;
use kv_server_node::types::history::Compaction;
use raft_node::machine::HistoryLimits;
use rpc_core::rpc::CallError;
use rpc_core::sim::sweep;

use crate::support::cluster::{ALL, CALL, Cluster, address, key, on_cluster};
use crate::support::state::{at, commit, put, read, ready};

/// Returns the keys and values that one node has at a revision.
async fn listed(cluster: &Cluster, node: u64, revision: u64) -> Result<Vec<(Bytes, Bytes)>, KvError> {
    let node = KvClient::new(cluster.client.remote(address(node)));
    match node.read(read(KeyRange::default(), at(revision))).timeout(Duration::from_secs(5)).await {
        Ok(reply) => Ok(reply.items.into_iter().map(|it| (it.key, it.value.unwrap_or_default())).collect()),
        Err(CallError::Method(error)) => Err(error),
        Err(error) => panic!("{error}"),
    }
}

/// Watches learn the changes in this order, also from a node that has restarted.
#[test]
fn changes_of_a_transaction_have_the_order_of_its_operations() {
    on_cluster(37, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let before = put(&client, "e", "1").await;
        let names = ["d", "b", "e", "a", "c"];
        let transaction = names.into_iter().fold(Transaction::default(), |transaction, name| {
            let is_removed = name == "e";
            transaction.then(if is_removed { Operation::delete(name) } else { Operation::put(name, "2") })
        });
        let revision = commit(&client, transaction).await.revision;
        for is_restarted in [false, true] {
            for node in ALL {
                if is_restarted {
                    cluster.crash(node);
                    cluster.start(node).await;
                }
                let (keys, after) = (KeyRange::default(), At { cluster: None, revision: before });
                let request = ChangesRequest { keys, after, wait_ms: 5_000, previous: false };
                let node = KvClient::new(cluster.client.remote(address(node)));
                let told = node.changes(request).timeout(CALL).await.unwrap().changes;
                let told: Vec<_> = told.into_iter().map(|change| (change.revision, change.key)).collect();
                assert_eq!(told, names.map(|name| (revision, key(name))));
            }
        }
    });
}

#[test]
fn a_leader_sets_the_limits_of_the_history_for_all_nodes() {
    on_cluster(38, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let limits = HistoryLimits { size_max: 5_000, age_ms_max: 60_000 };
        ALL.into_iter().for_each(|node| cluster.server(node).node().limit_history(limits));
        let are_set =
            async || ALL.iter().all(|it| cluster.server(*it).node().history_limits() == limits).then_some(());
        cluster.eventually("the limits are set", are_set).await;
        // Before it had the limits, the leader may have logged a budget that keeps the last minutes.
        let has_no_budget = async || cluster.server(1).node().history_use().budget.is_none().then_some(());
        cluster.eventually("the budget is withdrawn", has_no_budget).await;
        let revisions =
            [put(&client, "k", &"1".repeat(3_000)).await, put(&client, "k", &"2".repeat(3_000)).await];
        put(&client, "k", "3").await;
        assert_eq!(listed(&cluster, 1, revisions[0]).await, Err(KvError::Compacted { after: revisions[1] }));
        assert_eq!(listed(&cluster, 1, revisions[1]).await.unwrap()[0].1, "2".repeat(3_000));
    });
}

#[test]
fn a_compaction_is_known_to_all_nodes_and_never_goes_back() {
    on_cluster(39, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let revision = put(&client, "k", "1").await;
        for (node, compacted) in [(1, revision), (2, revision - 1), (3, revision)] {
            let done = cluster.port(node).compact(RequestContext::internal(), compacted).await.unwrap();
            assert_eq!(done == Compaction::Passed, node > 1);
        }
        cluster.crash(2);
        cluster.start(2).await;
        let is_known = async || ALL.iter().all(|it| cluster.port(*it).compacted() == revision).then_some(());
        cluster.eventually("the compaction is known", is_known).await;
        put(&client, "k", "2").await;
        assert_eq!(listed(&cluster, 1, revision).await.unwrap(), [(key("k"), key("1"))]);
    });
}

#[test]
fn a_transaction_performs_one_branch_at_one_revision() {
    on_cluster(31, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let first = put(&client, "a", "1").await;
        assert_eq!(put(&client, "b", "1").await, first + 1, "revisions have no gaps");
        let transaction = Transaction::default()
            .when(Condition { key: key("a"), relation: Relation::Less, test: Test::Version(2) })
            .when(Condition::absent("c"))
            .then(Operation::get("a"))
            .then(Operation::put("a", "2"))
            .then(Operation::Delete { keys: KeyRange::of_prefix("b") })
            .or_else(Operation::Get { keys: KeyRange::default(), limit: 1 })
            .or_else(Operation::Nested(
                Transaction::default().when(Condition::absent("d")).then(Operation::put("d", "1")),
            ));
        let a = |modified, version, value| Item {
            key: key("a"),
            value: Some(key(value)),
            created: first,
            modified,
            version,
            lease: None,
        };
        let held = commit(&client, transaction.clone()).await;
        let got = OperationResult::Got { items: vec![a(first, 1, "1")], more: false };
        let results =
            vec![got, OperationResult::Put { existed: true }, OperationResult::Deleted { count: 1 }];
        let branch = Branch { held: true, results };
        assert_eq!(held, Performed { revision: first + 2, seen: first + 1, branch, lease: None });

        let other = commit(&client, transaction.clone()).await;
        let got = OperationResult::Got { items: vec![a(first + 2, 2, "2")], more: false };
        let nested = Branch { held: true, results: vec![OperationResult::Put { existed: false }] };
        let branch = Branch { held: false, results: vec![got, OperationResult::Nested(nested)] };
        assert_eq!(other, Performed { revision: first + 3, seen: first + 2, branch, lease: None });
        // This time, the nested condition fails, and nothing is changed.
        let idle = commit(&client, transaction).await;
        assert_eq!((idle.revision, idle.seen), (first + 3, first + 3));

        let twice = Transaction::default().then(Operation::put("a", "3")).then(Operation::delete("a"));
        let refused = client.commit(twice).await;
        let reason = "the transaction changes a key twice".to_owned();
        let denied = Reason::Refused(Refusal::Node(KvError::Denied { reason }));
        assert_eq!(refused, CommitOutcome::NotCommitted(denied));
        assert_eq!(put(&client, "a", "4").await, first + 4);
    });
}

#[test]
fn earlier_states_are_read_on_every_node_also_after_restarts() {
    on_cluster(32, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let mut states = Vec::new();
        for number in 0..40 {
            let revision = put(&client, &format!("k{}", number % 7), &number.to_string()).await;
            let all = client.read(read(KeyRange::default(), None)).await.unwrap();
            assert_eq!(all.revision, revision);
            let state = all.items.into_iter().map(|it| (it.key, it.value.unwrap_or_default()));
            states.push((revision, state.collect::<Vec<_>>()));
        }
        for node in ALL {
            for (revision, state) in &states {
                assert_eq!(listed(&cluster, node, *revision).await.as_ref(), Ok(state), "node {node}");
            }
            cluster.crash(node);
            cluster.start(node).await;
            cluster.leader(&ALL).await;
        }
        let newest = states.last().unwrap().0;
        for node in ALL {
            for (revision, state) in &states {
                assert_eq!(listed(&cluster, node, *revision).await.as_ref(), Ok(state), "node {node}");
            }
            let future = listed(&cluster, node, newest + 1).await;
            assert!(
                matches!(&future, Err(KvError::Denied { reason }) if reason.contains("does not exist yet"))
            );
            assert_eq!(listed(&cluster, node, 1).await, Ok(Vec::new()), "the cluster began empty");
        }
        let request = VersionsRequest { key: key("k3"), before: None, limit: 3 };
        let versions = client.versions(request).await.unwrap();
        let values: Vec<_> =
            versions.versions.iter().map(|it| it.item.as_ref().and_then(|it| it.value.clone())).collect();
        assert_eq!(values, ["38", "31", "24"].map(|value| Some(key(value))));
        assert!(versions.more);

        let mut changes = client.follow(KeyRange::of_key("k3"), at(states[20].0).unwrap(), true);
        let told = changes.next().await.unwrap();
        let told: Vec<_> = told
            .iter()
            .map(|it| [&it.item, &it.previous].map(|it| it.as_ref().and_then(|it| it.value.clone())))
            .collect();
        let pair = |new, old| [Some(key(new)), Some(key(old))];
        assert_eq!(told, [pair("24", "17"), pair("31", "24"), pair("38", "31")]);
    });
}

#[test]
fn a_lease_that_was_made_for_one_key_goes_with_it() {
    on_cluster(60, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let leases = async || {
            let request =
                LeasesRequest { from: 0, limit: 99, keys: true, consistency: Consistency::Linearizable };
            let leases = client.leases(request).await.unwrap().leases;
            leases.into_iter().map(|it| (it.lease, it.keys.concat())).collect::<Vec<_>>()
        };
        let only = async |expected: &[(u64, &str)]| {
            let expected: Vec<_> =
                expected.iter().map(|(id, keys)| (*id, keys.as_bytes().to_vec())).collect();
            assert_eq!(leases().await, expected);
        };
        let own = async |name: &'static str| {
            let put = Operation::put_with(name, "x", Attach::New);
            let put = Transaction { grant_ms: Some(3_600_000), ..Transaction::default() }.then(put);
            match client.commit(put).with_bound_lease().await {
                CommitOutcome::Committed(performed) => performed.lease.unwrap(),
                outcome => panic!("{outcome:?}"),
            }
        };
        // This one waits for its first key.
        let grant = Transaction { grant_ms: Some(3_600_000), ..Transaction::default() };
        let granted = commit(&client, grant).await.lease.unwrap();
        for _ in 0..sweep::pick(3, 300) {
            own("a").await;
        }
        let last = own("a").await;
        only(&[(granted, ""), (last, "a")]).await;

        // Another key that has joined the lease keeps it.
        commit(&client, Transaction::default().then(Operation::put_with("b", "x", Attach::To(last)))).await;
        put(&client, "a", "without a lease").await;
        own("c").await;
        commit(&client, Transaction::default().then(Operation::delete("c"))).await;
        only(&[(granted, ""), (last, "b")]).await;
        assert!(client.get("a").await.unwrap().value.is_some());
        put(&client, "b", "without a lease").await;
        only(&[(granted, "")]).await;
    });
}

#[test]
fn a_transaction_may_guard_a_range_and_choose_the_id_of_its_lease() {
    on_cluster(59, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let grant = Transaction { grant_ms: Some(60_000), ..Transaction::default() };
        let first_job = grant.clone().when(Condition::absent("jobs")).then(Operation::put_with(
            "job/1",
            "x",
            Attach::New,
        ));
        let options = TxnOptions { ranges: vec![(key("jobs"), KeyRange::of_prefix("job/"))], lease: Some(7) };
        let CommitOutcome::Committed(first) =
            client.commit(first_job.clone()).with_options(options.clone()).await
        else {
            panic!("refused")
        };
        assert_eq!(first.lease, Some(7));
        match client.commit(first_job).with_options(options.clone()).await {
            CommitOutcome::NotCommitted(Reason::ConditionFailed { mod_revision, .. }) => {
                assert_eq!(mod_revision, Some(first.revision));
            }
            outcome => panic!("{outcome:?}"),
        }
        let both = client.commit(grant.clone()).with_options(TxnOptions::default()).with_bound_lease().await;
        assert!(matches!(both, CommitOutcome::NotCommitted(_)), "one of the options was ignored: {both:?}");
        let taken = client.commit(grant.clone()).with_options(options).await;
        assert!(matches!(taken, CommitOutcome::NotCommitted(Reason::Refused(_))), "{taken:?}");
        let given = commit(&client, grant).await.lease.unwrap();
        assert!(given > 1 << 62, "{given}");
    });
}

#[test]
fn keys_beyond_the_memory_for_them_are_refused_and_removals_are_not() {
    on_cluster(47, 3, |cluster| async move {
        let client = ready(&cluster).await;
        put(&client, "a", "1").await;
        ALL.iter().for_each(|node| cluster.server(*node).limit_index(1 << 20));
        let mut count = 0;
        let refused = loop {
            match client.put(key(&format!("{count:04000}")), key("")).await {
                Outcome::Committed { .. } => count += 1,
                Outcome::NotCommitted(refusal) => break refusal.to_string(),
                outcome => panic!("{outcome:?}"),
            }
        };
        // A long key counts nearly twice, because the buffers of the store have copies of it.
        assert!((110..150).contains(&count), "{count} keys of 4,000 bytes");
        assert!(refused.contains("more than the 1 MiB of memory"), "{refused}");
        assert!(matches!(client.delete(key("a")).await, Outcome::Committed { .. }));
    });
}

#[test]
fn a_node_without_the_state_names_no_members_that_would_be_too_old() {
    on_cluster(37, 3, async |cluster: Cluster| {
        ready(&cluster).await;
        cluster.crash(3);
        cluster.wipe(3);
        cluster.isolate(3);
        cluster.start(3).await;
        let node = KvClient::new(cluster.client.remote(address(3)));
        let request = VersionsRequest { key: key("k"), before: None, limit: 1 };
        let refused = node.versions(request).timeout(CALL).once().await;
        let is_elsewhere = matches!(refused, Err(CallError::Method(KvError::NotMember { .. })));
        assert!(is_elsewhere, "{refused:?}");
    });
}

#[test]
fn a_transaction_returns_all_that_it_has_read() {
    on_cluster(60, 3, async |cluster: Cluster| {
        let client = ready(&cluster).await;
        let names: Vec<_> = (0..5).map(|number| format!("k{number}")).collect();
        for name in &names {
            put(&client, name, &name.repeat(100_000)).await;
        }
        let read =
            names.iter().fold(Transaction::default(), |all, name| all.then(Operation::get(name.clone())));
        let read = Transaction::default()
            .then(Operation::Nested(read))
            .then(Operation::Get { keys: KeyRange::default(), limit: 4 })
            .then(Operation::Delete { keys: KeyRange::default() });
        let page = client
            .commit(Transaction { then: read.then[..2].to_vec(), ..read.clone() })
            .first_page_only()
            .await;
        let Ok(Performed { branch: page, .. }) = page.committed() else { panic!("refused") };
        let nothing = OperationResult::Got { items: Vec::new(), more: true };
        assert_eq!(page.results[1], nothing, "one answer has no room for it");

        let performed = commit(&client, read).await;
        let [OperationResult::Nested(each), all, _] = &performed.branch.results[..] else {
            panic!("{performed:?}")
        };
        let found = |result: &OperationResult| match result {
            OperationResult::Got { items, more } => {
                assert!(
                    items.iter().all(|item| item.value.as_ref().is_some_and(|value| value.len() == 200_000))
                );
                (items.iter().map(|item| item.key.clone()).collect::<Vec<_>>(), *more)
            }
            other => panic!("{other:?}"),
        };
        let names: Vec<_> = names.into_iter().map(Bytes::from).collect();
        for (name, result) in names.iter().zip(&each.results) {
            assert_eq!(found(result), (vec![name.clone()], false));
        }
        assert_eq!(found(all), (names[..4].to_vec(), true));
    });
}

#[test]
fn a_resolved_transaction_tells_whether_a_changed_key_existed() {
    on_cluster(35, 3, async |cluster: Cluster| {
        ready(&cluster).await;
        let session = cluster.session(1).await;
        let store = KvClient::new(cluster.client.remote(address(1)));
        let nested = Operation::Nested(Transaction::default().then(Operation::put("b", "1")));
        let operations = [
            (Operation::put("a", "1"), false),
            (Operation::put("a", "2"), true),
            (Operation::get("a"), false),
            (nested, false),
            (Operation::Delete { keys: KeyRange::default() }, true),
            (Operation::delete("a"), false),
        ];
        for (sequence, (operation, expected)) in (1..).zip(operations) {
            let transaction = Transaction::default().then(operation.clone());
            let Opened { cluster, session: id, .. } = session.opened;
            let request = CommitRequest { cluster, session: id, sequence, floor: 1, transaction };
            store.commit(request).timeout(CALL).await.unwrap();
            match session.resolve(1, sequence).await {
                Resolved::Settled(WriteReply::Committed { existed, .. }) => {
                    assert_eq!(existed, expected, "{operation:?}");
                }
                other => panic!("{other:?}"),
            }
        }
    });
}
