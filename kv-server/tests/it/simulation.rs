//! Tests of the service on three nodes in a simulated world.

use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    Age, CloseRequest, Consistency, Entry, Expect, FaultsRequest, KeyChange, KeyRange, KvError, KvNodeClient,
    LinkFault, MemberChange, OpenRequest, PAGE_SIZE_FULL, RangeRequest, Resolved, TraceRequest, TraceStep,
    Txn, Unknowable, WatchReply, WatchRequest, WriteOp, WriteReply,
};
use raft_node::disk::RESERVE_MAX;
use raft_node::spans::SPANS_MAX;
use rpc_core::driver::fault::{Direction, LinkPolicy};
use rpc_core::rpc::{CallError, CallOutcome};

use crate::support::cluster::{
    ALL, CALL, Cluster, address, get, key, on_cluster, on_idle_cluster, others, put, simulate,
};
use crate::support::simulation::cas;

#[test]
fn every_node_serves_every_operation() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let session = cluster.session(1).await;
        let mut revisions = Vec::new();
        for (sequence, node) in (1..).zip(ALL) {
            let value = format!("from {node}");
            let reply = session.write(node, sequence, put("k", &value)).await;
            assert!(matches!(reply, WriteReply::Committed { existed, .. } if existed == (node > 1)));
            revisions.push(reply.revision());
            for reader in ALL {
                assert_eq!(
                    cluster.get(reader, "k").await,
                    Some(key(&value)),
                    "written by {node}, read by {reader}"
                );
            }
        }
        assert!(revisions.is_sorted_by(|earlier, later| earlier < later), "{revisions:?}");

        let current = revisions[2];
        let stale = session.write(2, 4, cas(Expect::Revision(revisions[0]), "no")).await;
        assert!(
            matches!(stale, WriteReply::ConditionFailed { mod_revision, .. } if mod_revision == Some(current))
        );
        let swapped = session.write(3, 5, cas(Expect::Revision(current), "swapped")).await;
        assert!(matches!(swapped, WriteReply::Committed { existed: true, .. }));
        let swapped = session.write(1, 6, cas(Expect::Value(key("swapped")), "again")).await;
        assert!(matches!(swapped, WriteReply::Committed { existed: true, .. }));

        let delete = WriteOp::Delete { key: key("k") };
        assert!(matches!(
            session.write(2, 7, delete.clone()).await,
            WriteReply::Committed { existed: true, .. }
        ));
        assert!(matches!(session.write(2, 8, delete).await, WriteReply::Committed { existed: false, .. }));
        assert_eq!(cluster.get(1, "k").await, None);
        let created = session.write(3, 9, cas(Expect::Absent, "new")).await;
        assert!(matches!(created, WriteReply::Committed { existed: false, .. }));

        let txn = Txn::default().when("k", Expect::Revision(created.revision())).put("l", "both").delete("k");
        let both = session.write(2, 10, WriteOp::Txn(txn.clone())).await;
        assert!(matches!(both, WriteReply::Committed { existed: true, .. }));
        assert_eq!([cluster.get(3, "k").await, cluster.get(1, "l").await], [None, Some(key("both"))]);
        let failed = session.write(1, 11, WriteOp::Txn(txn)).await;
        assert!(matches!(failed, WriteReply::ConditionFailed { mod_revision: None, number: Some(1), .. }));
    });
}

#[test]
fn a_follower_forwards_and_names_the_leader() {
    on_cluster(2, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let answer = session.attempt(leader, 1, put("k", "v")).await.unwrap();
        assert_eq!(answer.leader, None, "the leader names nobody else");
        for (sequence, follower) in (2..).zip(others(leader)) {
            let answer = session.attempt(follower, sequence, put("k", "v")).await.unwrap();
            let hint = answer.leader.unwrap();
            assert_eq!((hint.id, hint.address), (leader, address(leader).to_string()));
        }
    });
}

#[test]
fn a_repeated_write_is_applied_once_also_after_the_leader_crashed() {
    for seed in 3..8 {
        on_cluster(seed, 3, async |cluster: Cluster| {
            let (leader, session) = cluster.session_of_leader().await;
            let first = session.write(leader, 1, cas(Expect::Absent, "once")).await;
            assert!(matches!(first, WriteReply::Committed { existed: false, .. }));
            cluster.crash(leader);
            let others = others(leader);
            cluster.leader(&others).await;
            // If it were applied twice, its condition would fail.
            for node in others {
                assert_eq!(session.write(node, 1, cas(Expect::Absent, "once")).await, first);
            }
            cluster.start(leader).await;
            cluster.leader(&ALL).await;
            assert_eq!(session.write(leader, 1, cas(Expect::Absent, "once")).await, first);
        });
    }
}

#[test]
fn a_write_on_a_cut_leader_is_unknown_until_it_is_resolved() {
    for seed in 10..14 {
        on_cluster(seed, 3, async |cluster: Cluster| {
            let (leader, session) = cluster.session_of_leader().await;
            cluster.isolate(leader);
            let failed = session.attempt(leader, 1, put("k", "cut off")).await.unwrap_err();
            let unknown = matches!(failed, CallError::Method(KvError::Unknown))
                || failed.outcome() == CallOutcome::Unknown;
            assert!(unknown, "proposed while it still led: {failed:?}");

            // By now the lease has expired: a write that the old leader receives now is definitely not
            // committed.
            let refused = session.attempt(leader, 2, put("k", "too late")).await.unwrap_err();
            assert!(
                matches!(refused, CallError::Method(KvError::NoQuorum | KvError::NotLeader { .. })),
                "{refused:?}"
            );
            let request = get("k", Consistency::Linearizable);
            let refused = cluster.at(leader).get(request).timeout(CALL).once().await.unwrap_err();
            assert!(matches!(refused, CallError::Method(KvError::NoQuorum)), "{refused:?}");
            let request = get("k", Consistency::Stale);
            let stale = cluster.at(leader).get(request).timeout(CALL).await.unwrap();
            assert!(!matches!(stale.age, Age::Linearizable), "{stale:?}");

            let asked = others(leader)[0];
            cluster.leader(&others(leader)).await;
            let resolved = session.resolve(asked, 1).await;
            let Resolved::Settled(reply) = resolved else { panic!("{resolved:?}") };
            assert!(matches!(reply, WriteReply::RolledBack { .. }), "it reached nobody: {reply:?}");
            cluster.world.heal_links();
            cluster.leader(&ALL).await;
            // The rollback is permanent: the original write, sent again, has no effect.
            for node in ALL {
                assert_eq!(session.write(node, 1, put("k", "cut off")).await, reply);
                assert_eq!(cluster.get(node, "k").await, None);
            }
        });
    }
}

#[test]
fn of_many_sessions_that_are_asked_for_at_once_only_some_are_in_the_log() {
    const COUNT: u128 = 600;
    on_cluster(33, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        cluster.isolate(leader);
        let opens = (0..COUNT).map(|nonce| {
            let open = cluster.at(leader).open_session(OpenRequest { nonce }).timeout(CALL).once();
            cluster.clock.spawn("open", async move { open.await.unwrap_err() })
        });
        let mut proposed = 0;
        for open in opens.collect::<Vec<_>>() {
            let error = open.await.unwrap();
            let is_refused = matches!(&error, CallError::Method(error) if error.is_definite());
            proposed += u32::from(!is_refused);
        }
        assert!((1..=256).contains(&proposed), "{proposed} of {COUNT}");
    });
}

#[test]
fn a_node_tells_whether_it_reaches_a_quorum() {
    on_cluster(31, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let others = others(leader);
        let reaches = async |node| {
            let node = KvNodeClient::new(cluster.client.remote(address(node)));
            node.reaches_quorum().timeout(Duration::from_millis(500)).once().await.unwrap()
        };
        for node in ALL {
            assert!(reaches(node).await, "{node} of a healthy cluster");
        }
        cluster.isolate(leader);
        cluster.leader(&others).await;
        assert!(!reaches(leader).await && reaches(others[0]).await && reaches(others[1]).await);
        cluster.world.heal_links();
        cluster.leader(&ALL).await;
        cluster.isolate(others[0]);
        cluster.clock.sleep(Duration::from_secs(1)).await;
        assert!(!reaches(others[0]).await);
    });
}

#[test]
fn a_range_is_read_in_pages_that_end_by_count_and_by_size() {
    on_cluster(24, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let large = "v".repeat(PAGE_SIZE_FULL / 2);
        let values = ["1", "2", &large, &large, "5", "6"];
        let mut revisions = Vec::new();
        for (sequence, value) in (1..).zip(values) {
            revisions
                .push(session.write(leader, sequence, put(&format!("p/{sequence}"), value)).await.revision());
        }
        session.write(leader, 7, put("q", "beyond")).await;

        let ask = |from: &str, limit, values| RangeRequest {
            keys: KeyRange { from: key(from), ..KeyRange::of_prefix("p/") },
            limit,
            values,
            consistency: Consistency::Linearizable,
        };
        let table = [
            (ask("p/", 1, true), 1..2, Some("p/2")),
            (ask("p/2", 9, false), 2..7, None),
            (ask("p/2", 9, true), 2..5, Some("p/5")),
            (ask("p/5", 2, true), 5..7, None),
            (ask("p/5", 0, false), 5..5, Some("p/5")),
            (ask("p/7", 9, true), 7..7, None),
        ];
        let nothing = cluster.at(1).range(ask("p/5", 0, true)).timeout(CALL).await;
        assert!(matches!(nothing, Err(CallError::Method(KvError::Denied { .. }))), "{nothing:?}");
        for (request, expected, next) in table {
            for node in ALL {
                let page = cluster.at(node).range(request.clone()).timeout(CALL).await.unwrap();
                let expected = expected.clone().map(|number: usize| Entry {
                    key: key(&format!("p/{number}")),
                    value: request.values.then(|| key(values[number - 1])),
                    mod_revision: revisions[number - 1],
                });
                assert_eq!(page.entries, expected.collect::<Vec<_>>(), "{request:?}");
                assert_eq!((page.next, page.age), (next.map(key), Age::Linearizable), "{request:?}");
            }
        }
    });
}

#[test]
fn a_watch_tells_every_change_once_and_never_half_of_a_transaction() {
    on_cluster(25, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let watch = async |node, after| {
            let request = WatchRequest { keys: KeyRange::of_prefix("w/"), after, wait_ms: 500 };
            cluster.at(node).watch(request).timeout(CALL).await
        };
        let told = |reply: &WatchReply| {
            let line = |change: &KeyChange| {
                let value = change.value.as_ref().map(Bytes::len);
                (String::from_utf8_lossy(&change.key).into_owned(), value, change.revision)
            };
            reply.changes.iter().map(line).collect::<Vec<_>>()
        };
        let large = "v".repeat(PAGE_SIZE_FULL / 2);
        let first = session.write(leader, 1, put("w/a", "1")).await.revision();
        session.write(leader, 2, put("x", "beyond")).await;
        let txn = Txn::default().put("w/b", large.clone()).put("w/c", large.clone()).delete("w/a");
        let second = session.write(leader, 3, WriteOp::Txn(txn)).await.revision();
        let third = session.write(leader, 4, put("w/a", "22")).await.revision();
        let a_second = cluster.world.now();
        for node in ALL {
            // A node that has not applied the last change yet waits for it.
            assert_eq!(told(&watch(node, third - 1).await.unwrap()), [("w/a".to_owned(), Some(2), third)]);
            let before = watch(node, first - 1).await.unwrap();
            assert_eq!(
                told(&before),
                [("w/a".to_owned(), Some(1), first)],
                "the transaction does not fit behind it"
            );
            let page = watch(node, before.revision).await.unwrap();
            let size = Some(large.len());
            let expected = [("w/b", size, second), ("w/c", size, second), ("w/a", None, second)];
            assert_eq!(told(&page), expected.map(|(key, size, at)| (key.to_owned(), size, at)));
            assert_eq!(page.revision, third - 1, "a full page ends with a whole transaction");
            assert_eq!(told(&watch(node, page.revision).await.unwrap()).len(), 1);
        }
        assert!(cluster.world.now() - a_second < Duration::from_millis(500), "nothing was waited for");

        let quiet = watch(leader, third).await.unwrap();
        assert!(quiet.changes.is_empty() && quiet.revision >= third, "{quiet:?}");
        let (next, written) =
            tokio::join!(watch(others(leader)[0], third), session.write(leader, 5, put("w/d", "4")));
        assert_eq!(told(&next.unwrap()), [("w/d".to_owned(), Some(1), written.revision())]);
    });
}

#[test]
fn a_watch_is_refused_by_a_node_that_is_cut_off_and_for_a_future_revision() {
    on_cluster(26, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let first = session.write(leader, 1, put("a", "1")).await.revision();
        let watch = async |node, after| {
            let request = WatchRequest { keys: KeyRange::default(), after, wait_ms: 500 };
            match cluster.at(node).watch(request).timeout(CALL).await {
                Ok(reply) => Ok(reply.revision),
                Err(CallError::Method(error)) => Err(error),
                Err(error) => panic!("{error}"),
            }
        };
        let away = others(leader)[0];
        let revision = watch(away, first - 1).await.unwrap();
        cluster.isolate(away);
        let silent = cluster.world.now();
        while let Ok(told) = watch(away, revision).await {
            let waited = cluster.world.now() - silent;
            assert!(waited < Duration::from_secs(2), "it says for {waited:?} that nothing happens");
            assert_eq!(told, revision);
        }
        assert!(matches!(watch(away, revision).await, Err(KvError::NoQuorum)));

        let future = watch(leader, first + 9).await;
        let reason = format!("revision {} does not exist yet; the newest is {first}", first + 9);
        assert_eq!(future, Err(KvError::Denied { reason }));
    });
}

#[test]
fn a_request_for_another_cluster_is_refused() {
    on_cluster(21, 3, async |cluster: Cluster| {
        let mut session = cluster.session(1).await;
        let ours = session.opened.cluster;
        session.opened.cluster ^= 1;
        let refused = session.attempt(2, 1, put("k", "v")).await;
        assert!(
            matches!(refused, Err(CallError::Method(KvError::ForeignCluster { cluster })) if cluster == ours)
        );
        assert_eq!(session.resolve(3, 1).await, Resolved::Unknowable(Unknowable::ForeignCluster));
        assert_eq!(cluster.get(1, "k").await, None);
    });
}

#[test]
fn a_closed_session_takes_no_writes_and_its_outcomes_cannot_be_known() {
    on_cluster(22, 3, async |cluster: Cluster| {
        let session = cluster.session(1).await;
        session.write(1, 1, put("k", "v")).await;
        let close = CloseRequest { cluster: session.opened.cluster, session: session.opened.session };
        cluster.at(2).close_session(close).timeout(CALL).await.unwrap();
        let refused = session.attempt(3, 2, put("k", "late")).await;
        assert!(matches!(refused, Err(CallError::Method(KvError::SessionExpired))), "{refused:?}");
        assert_eq!(session.resolve(3, 1).await, Resolved::Unknowable(Unknowable::SessionExpired));
        assert_eq!(cluster.get(1, "k").await, Some(key("v")));
    });
}

#[test]
fn a_busy_node_says_so_before_any_work() {
    simulate(
        23,
        1,
        |config| config.service.requests_max = 0,
        async |cluster: Cluster| {
            let refused = cluster.at(1).get(get("k", Consistency::Stale)).timeout(CALL).await;
            assert!(matches!(refused, Err(CallError::Method(KvError::Busy { .. }))), "{refused:?}");
            assert!(cluster.status(1).await.is_some(), "status is answered whatever the load");
        },
    );
}

#[test]
fn link_faults_are_denied_unless_enabled() {
    on_cluster(24, 1, async |cluster: Cluster| {
        let refused = cluster.node_at(1).faults(FaultsRequest::default()).timeout(CALL).await;
        assert!(matches!(refused, Err(CallError::Method(KvError::Denied { .. }))), "{refused:?}");
        assert!(!cluster.status(1).await.unwrap().faults_enabled);
    });
}

#[test]
fn link_faults_cut_a_node_off_and_heal() {
    simulate(
        25,
        3,
        |config| config.enable_faults = true,
        async |cluster: Cluster| {
            let leader = cluster.leader(&ALL).await;
            let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
            let set = others(leader).into_iter().flat_map(|other| {
                [Direction::Outgoing, Direction::Incoming].map(|direction| LinkFault {
                    direction,
                    remote: address(other),
                    policy: cut,
                })
            });
            let request = FaultsRequest { seed: Some(1), heal: false, set: set.collect() };
            let reply = cluster.node_at(leader).faults(request).timeout(CALL).await.unwrap();
            assert_eq!(reply.links.len(), 4);
            assert!(cluster.status(leader).await.unwrap().faults_enabled);
            cluster.leader(&others(leader)).await;
            let heal = FaultsRequest { heal: true, ..FaultsRequest::default() };
            let reply = cluster.node_at(leader).faults(heal).timeout(CALL).await.unwrap();
            assert!(reply.links.is_empty() && reply.hits.cut > 0, "{reply:?}");
            cluster.leader(&ALL).await;
        },
    );
}

#[test]
fn a_traced_write_is_remembered_at_each_step_of_its_way() {
    on_cluster(29, 3, async |cluster: Cluster| {
        let leader = cluster.leader(&ALL).await;
        let asked = others(leader)[0];
        let session = cluster.session(asked).await;
        let traced = async |node| {
            let traced = cluster.node_at(node).trace(TraceRequest { trace: 7 }).timeout(CALL).await.unwrap();
            assert_eq!(traced.node, node);
            traced.spans
        };
        session.write(asked, 1, put("k", "not traced")).await;
        let write = session.request(2, put("k", "traced"));
        cluster.at(asked).write(write).trace(7).timeout(CALL).await.unwrap();

        // Steps are recorded when they end, the inner ones first.
        let spans = traced(asked).await;
        let [forwarded, served] = spans.as_slice() else { panic!("{spans:?}") };
        assert_eq!((&forwarded.step, forwarded.hops), (&TraceStep::Forwarded { to: leader }, 0));
        let of_client =
            TraceStep::Served { method: "kv.write".to_owned(), caller: cluster.client.local_addr() };
        assert_eq!((&served.step, served.hops, served.outcome.as_str()), (&of_client, 0, "answered"));
        assert_eq!(forwarded.call, served.call);
        assert!(forwarded.time_us <= served.time_us && forwarded.age_us <= served.age_us, "{spans:?}");

        let inner = traced(leader).await;
        let [proposed, asked_for] = inner.as_slice() else { panic!("{inner:?}") };
        let of_member = TraceStep::Served { method: "raft.ask".to_owned(), caller: address(asked) };
        assert_eq!((&proposed.step, &asked_for.step), (&TraceStep::Proposed, &of_member));
        assert_eq!((proposed.hops, asked_for.hops), (1, 1));
        assert!(0 < proposed.time_us && asked_for.time_us <= forwarded.time_us, "{inner:?}");
        assert_eq!(traced(others(leader)[1]).await, [], "it was not asked");

        cluster.at(leader).get(get("k", Consistency::Linearizable)).trace(7).timeout(CALL).await.unwrap();
        let steps: Vec<_> = traced(leader).await.into_iter().map(|span| span.step).collect();
        assert_eq!(steps[2], TraceStep::Confirmed, "{steps:?}");
    });
}

#[test]
fn a_node_remembers_the_latest_steps_only() {
    on_cluster(30, 1, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        for trace in [8, 9] {
            for _ in 0..SPANS_MAX / 2 + 1 {
                let request = get("k", Consistency::Stale);
                cluster.at(1).get(request).trace(trace).timeout(CALL).await.unwrap();
            }
        }
        let count = async |trace| {
            let traced = cluster.node_at(1).trace(TraceRequest { trace }).timeout(CALL).await.unwrap();
            traced.spans.len()
        };
        assert_eq!((count(8).await, count(9).await), (SPANS_MAX / 2 - 1, SPANS_MAX / 2 + 1));
    });
}

#[test]
fn a_stopping_leader_hands_over_and_its_restart_keeps_the_data() {
    on_cluster(26, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        session.write(leader, 1, put("k", "v")).await;
        let server = cluster.server(leader);
        let before = cluster.clock.now();
        server.shutdown(CALL).await.unwrap();
        let next = cluster.leader(&others(leader)).await;
        assert!(cluster.clock.now() - before < CALL, "leadership was handed over, not waited for");
        assert_eq!(cluster.get(next, "k").await, Some(key("v")));
        cluster.crash(leader);
        cluster.start(leader).await;
        cluster.leader(&ALL).await;
        assert_eq!(cluster.get(leader, "k").await, Some(key("v")));
    });
}

#[test]
fn a_wiped_node_is_refused_until_it_is_replaced() {
    on_cluster(27, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        session.write(leader, 1, put("k", "v")).await;
        let lost = others(leader)[0];
        cluster.crash(lost);
        cluster.wipe(lost);
        cluster.start(lost).await;
        let refused = cluster.clock.timeout(CALL, cluster.server(lost).refused()).await;
        assert_eq!(refused.unwrap().id, lost);
        session.write(leader, 2, put("k", "goes on")).await;

        let request = MemberChange::Replace { old: lost, address: None };
        // Right after the crash, the leader still considers the old member alive.
        let replaced = cluster
            .eventually("a replacement", async || {
                cluster.admin_at(leader).member_change(request.clone()).timeout(CALL).await.ok()
            })
            .await;
        assert!(!ALL.contains(&replaced.id), "an id is never used again");
        let status = cluster
            .eventually("the successor serves", async || {
                cluster.status(lost).await.filter(|status| status.ready && status.id == replaced.id)
            })
            .await;
        let voters: Vec<u64> =
            status.members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        assert_eq!(voters.len(), 3, "{voters:?}");
        assert_eq!(cluster.get(lost, "k").await, Some(key("goes on")));
    });
}

#[test]
fn a_failed_disk_is_fatal_for_its_node_only() {
    on_cluster(28, 3, async |cluster: Cluster| {
        let (leader, session) = cluster.session_of_leader().await;
        let failing = others(leader)[0];
        assert!(cluster.node_at(failing).health_local().timeout(CALL).await.unwrap().healthy);
        cluster.fail_disk(failing);
        let reply = session.write(leader, 1, put("k", "v")).await;
        assert!(matches!(reply, WriteReply::Committed { .. }));
        let reason = cluster.clock.timeout(CALL, cluster.server(failing).fatal()).await;
        assert!(!reason.unwrap().is_empty());
        let health = cluster.node_at(failing).health_local().timeout(CALL).await.unwrap();
        assert!(!health.healthy && health.reason.is_some(), "{health:?}");
        assert!(cluster.server(failing).shutdown(CALL).await.is_err(), "its exit code must not be 0");
        session.write(leader, 2, put("k", "goes on")).await;
    });
}

/// The client starts when the disks are full, so it needs a new session first.
#[test]
fn keys_can_be_removed_when_all_disks_are_full() {
    on_cluster(51, 3, async |cluster: Cluster| {
        let session = cluster.session(1).await;
        for (sequence, name) in (1..).zip(["a", "b", "c"]) {
            session.write(1, sequence, put(name, "value")).await;
        }
        ALL.into_iter().for_each(|node| cluster.set_free(node, 1 << 20));
        // Each node checks its disk twice a second.
        cluster.clock.sleep(Duration::from_secs(1)).await;
        let is_refused = async |sequence, op: WriteOp| {
            let outcome = session.attempt(1, sequence, op).await;
            matches!(outcome, Err(CallError::Method(KvError::DiskFull { .. }))).then_some(())
        };
        cluster.eventually("a put is refused", || is_refused(4, put("d", "value"))).await;
        let mixed = vec![(key("a"), None), (key("d"), Some(key("value")))];
        let mixed = WriteOp::Txn(Txn { conditions: Vec::new(), changes: mixed });
        cluster.eventually("a change that also sets a key", || is_refused(5, mixed.clone())).await;

        let late = cluster.session(2).await;
        let both = vec![(key("a"), None), (key("b"), None)];
        let both = WriteOp::Txn(Txn { conditions: Vec::new(), changes: both });
        for (sequence, op) in (1..).zip([both, WriteOp::Delete { key: key("c") }]) {
            let reply = cluster.eventually("a removal", async || {
                late.attempt(2, sequence, op.clone()).await.ok().map(|answer| answer.reply)
            });
            assert!(matches!(reply.await, WriteReply::Committed { existed: true, .. }));
        }
        for name in ["a", "b", "c", "d"] {
            assert_eq!(cluster.get(3, name).await, None);
        }
    });
}

/// The disks stay as full as they are: the store uses the space of the deleted key.
#[test]
fn deleting_a_key_lets_writes_come_back_on_full_disks() {
    on_idle_cluster(52, 3, async |cluster: Cluster| {
        let session = cluster.session(1).await;
        let large = "x".repeat(100_000);
        session.write(1, 1, put("a", &large)).await;
        session.write(1, 2, put("b", &large)).await;
        ALL.into_iter().for_each(|node| cluster.set_free(node, RESERVE_MAX - 50_000));
        cluster.clock.sleep(Duration::from_secs(1)).await;
        let small = put("c", "value");
        let attempt = async || session.attempt(1, 4, small.clone()).await;
        cluster
            .eventually("a put is refused", async || {
                let refused = matches!(attempt().await, Err(CallError::Method(KvError::DiskFull { .. })));
                refused.then_some(())
            })
            .await;
        let delete = WriteOp::Delete { key: key("a") };
        cluster.eventually("a delete", async || session.attempt(1, 3, delete.clone()).await.ok()).await;
        let written = cluster.eventually("a put", async || attempt().await.ok()).await;
        assert!(matches!(written.reply, WriteReply::Committed { .. }));
        assert_eq!(cluster.get(2, "c").await, Some(key("value")));
    });
}
