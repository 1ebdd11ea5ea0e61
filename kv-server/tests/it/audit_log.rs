//! Completeness of the audit log, on three nodes in a simulated world.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv_client::api::{Attach, KeyRange, MemberChange, Operation, Transaction};
use kv_server::audit::{AdminAction, AuditLog, Effect, Event, Fault, Record};
use rpc_core::runtime::{BoxFuture, Runtime};

use crate::support::cluster::{ALL, CALL, Cluster, key, on_cluster, others, put};

#[derive(Default)]
struct Log {
    events: Mutex<Vec<Event>>,
    records: Mutex<Vec<Record>>,
    /// No further event is written.
    blocks: AtomicBool,
}

impl Log {
    /// Restarts all nodes, each with a log.
    async fn of_each(cluster: &Cluster) -> BTreeMap<u64, Arc<Self>> {
        let logs = ALL.map(|node| (node, Arc::new(Self::default())));
        for (node, log) in &logs {
            cluster.restart_with(*node, |config| config.service.audit = Some(log.clone())).await;
        }
        logs.into()
    }

    fn blocks(&self) -> bool {
        self.blocks.load(Ordering::Relaxed)
    }
}

impl AuditLog for Log {
    fn write(&self, event: Event) -> BoxFuture<()> {
        self.events.lock().unwrap().push(event);
        if self.blocks() { Box::pin(pending()) } else { Box::pin(async {}) }
    }

    fn write_record(&self, record: Record) -> BoxFuture<()> {
        self.records.lock().unwrap().push(record);
        Box::pin(async {})
    }

    fn fault(&self) -> Option<Fault> {
        (self.blocks() && !self.events.lock().unwrap().is_empty())
            .then_some(Fault::Blocked(Duration::from_secs(3)))
    }
}

#[test]
fn a_write_whose_caller_has_gone_is_logged_with_its_revision() {
    on_cluster(1, 3, async |cluster: Cluster| {
        let logs = Log::of_each(&cluster).await;
        let (_, session) = cluster.session_of_leader().await;
        for node in ALL {
            cluster.set_sync_time(node, Duration::from_millis(100));
        }
        for node in ALL {
            let log = &logs[&node];
            let attempt = session.attempt(node, node, put("a", "1"));
            assert!(cluster.clock.timeout(Duration::from_millis(20), attempt).await.is_err());
            let event = cluster.eventually("the event", || ready(log.events.lock().unwrap().pop())).await;
            assert!(matches!(event.effect, Effect::Changed { revision: Some(_), .. }), "{event:?}");
        }
    });
}

#[test]
fn every_removed_key_is_named_once_with_its_cause() {
    on_cluster(2, 3, async |cluster: Cluster| {
        let log = Log::of_each(&cluster).await.remove(&1).unwrap();
        cluster.leader(&ALL).await;
        let client = cluster.library();
        let commit = async |then, grant_ms| {
            client.commit(Transaction { then, grant_ms, ..Transaction::default() }).await.committed().unwrap()
        };
        for first in (0..600).step_by(50) {
            commit((first..first + 50).map(|n| Operation::put(format!("range/{n}"), "")).collect(), None)
                .await;
        }
        commit(vec![Operation::Delete { keys: KeyRange::of_prefix("range/") }], None).await;
        let revoked = commit(vec![Operation::put_with("revoked", "", Attach::New)], Some(60_000)).await.lease;
        commit(vec![Operation::Revoke { lease: revoked.unwrap() }], None).await;
        let expired = commit(vec![Operation::put_with("expired", "", Attach::New)], Some(2_000)).await.lease;

        let removed = || {
            let mut causes = BTreeMap::new();
            for record in log.records.lock().unwrap().iter() {
                let Record::Removed(removal) = record else { panic!("{record:?}") };
                assert_eq!(removal.user, None);
                for removed in &removal.keys {
                    assert_eq!(
                        causes.insert(removed.key.clone(), (removed.lease, removal.has_expired)),
                        None
                    );
                }
            }
            ready((causes.len() == 602).then_some(causes))
        };
        let causes = cluster.eventually("all removed keys", removed).await;
        assert_eq!(causes[&key("range/599")], (None, false));
        assert_eq!(causes[&key("revoked")], (revoked, false));
        assert_eq!(causes[&key("expired")], (expired, true));
    });
}

#[test]
fn snapshots_and_changes_of_the_members_are_logged_unless_they_are_refused() {
    on_cluster(3, 3, async |cluster: Cluster| {
        let logs = Log::of_each(&cluster).await;
        let leader = cluster.leader(&ALL).await;
        let log = &logs[&leader];
        let node = cluster.admin_at(leader);
        node.snapshot().timeout(CALL).await.unwrap();
        node.member_change(MemberChange::Remove { id: 9 }).timeout(CALL).await.unwrap_err();
        node.member_change(MemberChange::Remove { id: others(leader)[0] }).timeout(CALL).await.unwrap();

        let records = log.records.lock().unwrap();
        let [Record::Admin { action: first, .. }, Record::Admin { action: second, is_certain: true, .. }] =
            &records[..]
        else {
            panic!("{records:?}")
        };
        assert!(matches!((first, second), (AdminAction::Snapshot, AdminAction::Members(_))), "{records:?}");
    });
}

#[test]
fn a_leader_with_a_blocked_log_is_unhealthy_and_clients_write_through_another_node() {
    on_cluster(4, 3, async |cluster: Cluster| {
        let logs = Log::of_each(&cluster).await;
        let leader = cluster.leader(&ALL).await;
        let client = cluster.library();
        client.put("a", "0").await.committed().unwrap();
        for log in logs.values() {
            log.events.lock().unwrap().clear();
        }
        let log = &logs[&leader];
        log.blocks.store(true, Ordering::Relaxed);
        let others: Vec<_> = others(leader).into_iter().map(|node| &logs[&node]).collect();

        for value in ["1", "2", "3"] {
            client.put("a", value).await.committed().unwrap();
        }
        assert_eq!(log.events.lock().unwrap().len(), 1);
        assert_eq!(others.iter().map(|log| log.events.lock().unwrap().len()).sum::<usize>(), 3);
        assert_eq!(cluster.get(leader, "a").await, Some(key("3")));
        assert!(!cluster.node_at(leader).health_local().timeout(CALL).await.unwrap().healthy);
        assert!(cluster.port(leader).disk_stall().unwrap().contains("audit file"));
    });
}

#[test]
fn a_stopping_node_names_its_last_removed_keys_or_a_gap() {
    struct Slow(Arc<Log>, Runtime, Duration);
    impl AuditLog for Slow {
        fn write(&self, event: Event) -> BoxFuture<()> {
            self.0.write(event)
        }

        fn write_record(&self, record: Record) -> BoxFuture<()> {
            let log = self.0.clone();
            let delay =
                self.1.sleep(if matches!(record, Record::Removed(_)) { self.2 } else { Duration::ZERO });
            Box::pin(async move {
                delay.await;
                log.write_record(record).await;
            })
        }
    }

    for (seconds, has_gap) in [(1, false), (60, true)] {
        on_cluster(5, 1, async move |cluster: Cluster| {
            let log = Arc::new(Log::default());
            let slow = Slow(log.clone(), cluster.clock.clone(), Duration::from_secs(seconds));
            cluster.restart_with(1, |config| config.service.audit = Some(Arc::new(slow))).await;
            cluster.leader(&[1]).await;
            let client = cluster.library();
            client.put("a", "").await.committed().unwrap();
            client.delete("a").await.committed().unwrap();
            cluster.runtime(1).spawn("stop", cluster.server(1).shutdown(CALL)).await.unwrap().unwrap();

            let records = log.records.lock().unwrap();
            let gaps: Vec<_> = records.iter().map(|record| matches!(record, Record::Gap { .. })).collect();
            assert_eq!(gaps, [has_gap]);
        });
    }
}
