//! `du`, quotas by prefix and a full index, on three nodes in a simulated world.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::{Access, Attach, Caller, KeyRange, Operation, SpaceRequest, SpaceUse, Transaction};
use kv_client::survey::Survey;
use kv_client::{Client, Lock};
use kv_server::server::ServerConfig;
use kv_server_node::types::RequestContext;

use crate::support::cluster::{ALL, Cluster, key, on_cluster, others, put, simulate};
use crate::support::space::{assert_refused, count, expect_use, set_quota};
use crate::support::users;

/// More keys than a node counts in one step.
const MANY: u64 = 4_200;

/// Creates [`MANY`] keys below `big/`, each of 10 bytes with its value.
async fn fill(client: &Client) {
    for first in (0..MANY).step_by(50) {
        let then = (first..first + 50).map(|n| Operation::put(format!("big/{n:05}"), "v")).collect();
        client.commit(Transaction { then, ..Transaction::default() }).await.committed().unwrap();
    }
}

#[test]
fn du_names_the_large_prefix_and_respects_rights() {
    on_cluster(1, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        fill(&client).await;
        for name in ["a", "gone/1", "z/1"] {
            client.put(name, "1234").await.committed().unwrap();
        }
        client.delete("gone/1").await.committed().unwrap();

        let request = |prefix| SpaceRequest { prefix: key(prefix), limit: 2, separator: None };
        let all = client.space(request("")).await.unwrap();
        let children: Vec<_> = all.children.into_iter().map(|child| (child.key, child.used)).collect();
        let big = SpaceUse { keys: MANY, bytes: 10 * MANY, ..SpaceUse::default() };
        let gone = SpaceUse { history_versions: 2, history_bytes: 16, ..SpaceUse::default() };
        assert_eq!(children, [(key("big/"), big), (key("gone/"), gone)]);
        assert_eq!((all.total.keys, all.omitted), (MANY + 2, 2));

        let other = client.space(SpaceRequest { separator: Some(b'i'), ..request("") }).await.unwrap();
        assert_eq!((&other.children[0].key, other.children[0].used), (&key("bi"), big));
        assert_eq!(other.separator, Some(b'i'));

        users::add(&client, "ann", "big/", Access::Read).await;
        users::enable(&client).await;
        let ann = client.acting_for(Caller::User("ann".to_owned()));
        let own = ann.space(request("big/")).await.unwrap();
        assert_eq!((own.total, own.omitted), (big, MANY - 2));
        assert!(ann.space(request("")).await.unwrap_err().to_string().contains("permission denied"));

        for (quota, shown) in [("big/", Some(MANY)), ("big/0000", Some(10)), ("big/1", None), ("", None)] {
            set_quota(&cluster, quota, Some(MANY), None);
            let quotas = ann.space(request("big/0")).await.unwrap().quotas;
            assert_eq!(quotas.first().map(|quota| quota.keys), shown, "{quota}");
        }
    });
}

#[test]
fn the_use_follows_restarts_expiry_and_range_deletes() {
    on_cluster(4, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        set_quota(&cluster, "big/", Some(2 * MANY), None);
        fill(&client).await;
        cluster.crash(3);
        cluster.start(3).await;
        cluster.leader(&ALL).await;
        set_quota(&cluster, "big/", Some(2 * MANY), None);

        let leased = Transaction::default().then(Operation::put_with("big/x", "", Attach::New));
        client.commit(Transaction { grant_ms: Some(5_000), ..leased }).await.committed().unwrap();
        expect_use(&cluster, MANY + 1, 10 * MANY + 5).await;
        expect_use(&cluster, MANY, 10 * MANY).await;

        let delete = Operation::Delete { keys: KeyRange::of_prefix("big/") };
        client.commit(Transaction::default().then(delete)).await.committed().unwrap();
        expect_use(&cluster, 0, 0).await;
    });
}

#[test]
fn a_few_deletes_reopen_a_full_index_although_the_history_has_no_room() {
    on_cluster(6, 3, async |cluster: Cluster| {
        for node in ALL {
            cluster.server(node).node().limit_history_memory(1);
        }
        let leader = cluster.leader(&ALL).await;
        let has_no_room = || {
            let budget = cluster.server(leader).node().history_use().budget;
            std::future::ready(budget.filter(|budget| budget.memory_max == 1))
        };
        cluster.eventually("the budget of the history", has_no_room).await;
        let client = cluster.library();
        fill(&client).await;
        let few = (0..100).map(|n| Operation::put(format!("few/{n}"), ""));
        client.commit(few.fold(Transaction::default(), Transaction::then)).await.committed().unwrap();
        let size = cluster.server(leader).node().index_size();
        for node in ALL {
            cluster.server(node).limit_index(size - 1_000);
        }
        assert_refused(client.put("new", "").await, "of memory");

        let delete = Operation::Delete { keys: KeyRange::of_prefix("few/") };
        client.commit(Transaction::default().then(delete)).await.committed().unwrap();
        client.put("new", "").await.committed().unwrap();
    });
}

#[test]
fn a_full_index_takes_overwrites_and_locks_but_no_other_keys() {
    on_cluster(5, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let client = cluster.library();
        client.put("state", "1").await.committed().unwrap();
        fill(&client).await;
        for node in ALL {
            cluster.server(node).limit_index(1 << 10);
        }

        assert_refused(client.put("new", "").await, "of memory");
        let status = cluster.status(cluster.leader(&ALL).await).await.unwrap();
        let verdict = Survey::new([&status]).judge(&status, &status.roster(), &[], &|id| id.to_string());
        assert!(verdict.reason.contains("a full index"), "{verdict:?}");
        let lease = client.grant(Duration::from_secs(60)).await.unwrap();
        let leased = Operation::put_with("job/x", "", Attach::To(lease.id()));
        assert!(client.commit(Transaction::default().then(leased)).await.committed().is_err());

        client.put("state", "22").await.committed().unwrap();
        Lock::new(&client, "job").acquire().await.unwrap().release().await.unwrap();
    });
}

#[test]
fn a_burst_fills_each_kind_of_limit_and_no_more() {
    type Configure = fn(&mut ServerConfig);
    type SetLimit = fn(&Cluster, u64);
    // Each key has 100 bytes with its value.
    let limits: [(Configure, SetLimit, _); 4] = [
        (|_| {}, |cluster, _| set_quota(cluster, "a/", Some(40), None), 40..=40),
        (|_| {}, |cluster, _| set_quota(cluster, "a/", None, Some(4_000)), 40..=40),
        (|config| config.service.quota = Some(4_000), |_, _| {}, 35..=40),
        (|_| {}, |cluster, node| cluster.server(node).limit_index(8_000), 25..=50),
    ];
    for (configure, set_limit, expected) in limits {
        simulate(7, 3, configure, async move |cluster: Cluster| {
            let follower = others(cluster.leader(&ALL).await)[0];
            let client = cluster.library();
            client.increment("z", 1).await.unwrap();
            set_limit(&cluster, follower);

            let port = cluster.port(follower);
            let value = "v".repeat(95);
            let puts =
                (0..120).map(|n| port.write(RequestContext::internal(), put(&format!("a/{n:03}"), &value)));
            let committed = join_all(puts).await.iter().flatten().count() as u64;
            assert!(expected.contains(&committed), "{committed} is not in {expected:?}");
            assert_eq!(count(&client, "a/").await, committed);
        });
    }
}
