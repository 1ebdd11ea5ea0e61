//! Watches and observers of elections in outages, and with waits that are canceled.

use std::time::Duration;

use kv_client::api::{At, KeyRange, KvError, Wanted};
use kv_client::{Changes, Client, Election, Refusal};
use rpc_core::driver::fault::LinkPolicy;

use crate::support::played::{CLIENT, Manner, TIMEOUT, world};

const OUTAGE: Duration = Duration::from_secs(60);

async fn follow(client: &Client) -> Changes {
    let keys = KeyRange::of_prefix("a/");
    let (_, at) = client.read_all(keys.clone(), Wanted::Keys).await.unwrap();
    client.follow(keys, At { cluster: None, ..at }, false)
}

/// Calls `next` of a watch until it returns, and cancels each wait after 10 ms.
macro_rules! impatiently {
    ($runtime:ident, $watch:ident) => {{
        let end = $runtime.now() + TIMEOUT;
        loop {
            assert!($runtime.now() < end, "the waits make no progress");
            if let Ok(next) = $runtime.timeout(Duration::from_millis(10), $watch.next()).await {
                break next.unwrap();
            }
        }
    }};
}

#[test]
fn a_watch_and_an_observer_wait_through_an_outage() {
    for manner in [Manner::Swallow, Manner::Refuse(KvError::NoQuorum)] {
        let (world, table, [client, writer]) = world(1);
        let runtime = world.observer();
        world.run(async move {
            let mut changes = follow(&client).await;
            let mut leaders = Election::new(&client, "scheduler").observe();
            table.set(1, manner);
            let recovery = async {
                runtime.sleep(OUTAGE).await;
                table.heal();
                writer.put("a/1", "").await.committed().unwrap();
                Election::new(&writer, "scheduler").campaign("one").await.unwrap()
            };
            let (changed, leader, _lead) = tokio::join!(changes.next(), leaders.next(), recovery);
            assert_eq!(changed.unwrap()[0].key, "a/1");
            assert_eq!(leader.unwrap().value, Some("one".into()));
        });
    }
}

#[test]
fn an_outage_timeout_ends_a_wait_and_loses_nothing() {
    let (world, table, [client]) = world(2);
    let runtime = world.observer();
    world.run(async move {
        let timeout = 4 * TIMEOUT;
        let mut changes = follow(&client).await.outage_timeout(timeout);
        let mut leaders = Election::new(&client, "scheduler").observe().outage_timeout(timeout);
        client.put("a/1", "").await.committed().unwrap();
        table.set(1, Manner::Refuse(KvError::NoQuorum));

        let begun = runtime.now();
        assert_eq!(changes.next().await, Err(Refusal::Node(KvError::NoQuorum)));
        assert_eq!(leaders.next().await, Err(Refusal::Node(KvError::NoQuorum)));
        assert!((runtime.now() - begun).abs_diff(2 * timeout) < Duration::from_secs(1));

        table.heal();
        assert_eq!(changes.next().await.unwrap()[0].key, "a/1");
    });
}

#[test]
fn waits_that_are_shorter_than_the_round_trip_get_every_change() {
    let (world, _table, [client, writer]) = world(3);
    let runtime = world.observer();
    let far = LinkPolicy { delay_min_us: 50_000, delay_max_us: 50_000, ..LinkPolicy::default() };
    world.set_link(CLIENT, 1, far);
    world.set_link(1, CLIENT, far);
    world.run(async move {
        let mut changes = follow(&client).await;
        let mut leaders = Election::new(&client, "scheduler").observe();
        let lead = Election::new(&writer, "scheduler").campaign("").await.unwrap();
        for name in ["a/1", "a/2"] {
            let before = changes.at().revision;
            let written = writer.put(name, "").await.committed().unwrap();
            assert!(runtime.timeout(Duration::from_millis(10), changes.next()).await.is_err());
            assert_eq!(changes.at().revision, before);
            let changed = impatiently!(runtime, changes);
            assert_eq!(changed.iter().map(|it| it.revision).collect::<Vec<_>>(), [written.revision]);

            lead.proclaim(name).await.unwrap();
            let leader = impatiently!(runtime, leaders);
            assert_eq!(leader.value, Some(name.into()));
        }
    });
}
