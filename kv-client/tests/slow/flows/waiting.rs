//! Flows that wait for keys, and for other flows.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_client::flows::{FlowOutcome, Flows};
use rpc_core::gather;

use crate::support::flows::waiting::{HOUR, MINUTE, permit};
use crate::support::flows::{SECOND, TRIP, simulate};

/// There are more keys than a worker has watches, and more flows for one key than a transaction wakes.
#[test]
fn many_flows_that_wait_share_a_lease_and_each_wakes_for_its_key() {
    simulate(444, async |sim, [client, other]| {
        let flows = sim.serve_permit(&client, &Arc::new(()));
        sim.clock.sleep(SECOND).await;
        let waiting: Vec<_> = (0..100).map(|number| (format!("t{number}"), number.min(30))).collect();
        gather::all(waiting.iter().map(|(id, key)| flows.start(TRIP, id, *key)).collect::<Vec<_>>()).await;
        sim.until(|| waiting.iter().all(|(id, _)| sim.parked(id).is_some())).await;
        let leases: BTreeSet<_> = waiting.iter().map(|(id, _)| sim.parked(id)).collect();
        assert_eq!(leases.len(), 1);
        for (id, key) in &waiting {
            if *key < 30 || id == "t30" {
                assert!(sim.parked(id).is_some(), "{id}");
                permit(&other, *key).await;
            }
            assert_eq!(sim.ends_at_once(&flows, id, *key).await, FlowOutcome::Done(3));
        }
    });
}

/// The count is the time of the sleep in seconds. The long one ends after the lease of the wait.
#[test]
fn of_a_key_and_a_sleep_the_first_one_wakes_the_flow() {
    simulate(446, async |sim, [client, other]| {
        let flows = sim.serve(Flows::new(&client), async |_, flow, count| {
            tokio::select! {
                biased;
                _ = flow.wait_for("permit", format!("permits/{count}")) => Ok(1),
                () = flow.sleep("limit", count * SECOND) => Ok(0),
            }
        });
        for count in [20, 21, 9_000] {
            flows.start(TRIP, format!("t{count}"), count).await.unwrap();
        }
        sim.clock.sleep(10 * SECOND).await;
        assert!(["t20", "t21", "t9000"].iter().all(|id| sim.parked(id).is_some()));
        permit(&other, 21).await;
        assert_eq!(sim.ends_at_once(&flows, "t21", 21).await, FlowOutcome::Done(1));
        sim.clock.sleep(12 * SECOND).await;
        assert_eq!(sim.ends_at_once(&flows, "t20", 20).await, FlowOutcome::Done(0));

        let first = sim.parked("t9000");
        sim.clock.sleep(HOUR + 5 * MINUTE).await;
        assert!(sim.parked("t9000").is_some_and(|lease| Some(lease) != first), "it waits again");
        permit(&other, 9_000).await;
        assert_eq!(sim.ends_at_once(&flows, "t9000", 9_000).await, FlowOutcome::Done(1));
    });
}
