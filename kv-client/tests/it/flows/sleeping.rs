//! Flows that sleep.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kv_client::flows::{FlowFilter, FlowOutcome, FlowStatus, Flows};
use kv_client::{Client, TTL_DEFAULT};

use crate::support::flows::{SECOND, Simulation, TRIP, simulate};
use crate::support::played::CLIENT;

/// Time of the sleeps. It is much longer than a worker keeps such a flow.
const NAP: Duration = Duration::from_secs(60);

impl Simulation {
    /// Returns the lease of a key below `flows/`.
    fn lease(&self, key: &str) -> Option<u64> {
        self.table.lock().keyspace.present.get(format!("flows/{key}").as_bytes())?.lease
    }

    /// Returns whether the flow `t1` sleeps without a worker.
    fn has_left(&self) -> bool {
        let timer = self.lease("timers/t1/nap");
        timer.is_some() && self.lease("claims/t1") == timer
    }

    /// Serves a function that pays, and then sleeps. It holds a part of `memory` meanwhile.
    fn serve_nap(&self, client: &Client, memory: &Arc<()>) -> Flows {
        let memory = Arc::clone(memory);
        self.serve(Flows::new(client), move |sim, flow, count| {
            let memory = Arc::clone(&memory);
            async move {
                flow.step("pay", |once| sim.call("pay", once, Ok(1)))
                    .undo(|once, _| sim.call("refund", once, Ok(0)))
                    .await?;
                flow.sleep("nap", NAP).await;
                drop(memory);
                Ok(count)
            }
        })
    }
}

/// The first worker crashes shortly before the end of the sleep. Its own flows would have to wait for the end of
/// its lease.
#[test]
fn a_flow_that_sleeps_has_no_worker_and_continues_with_any() {
    simulate(420, async |sim, [one, other, caller]| {
        let memory = Arc::new(());
        let _first = sim.serve_nap(&one, &memory);
        let flows = sim.start(&caller, 7).await;
        let begun = sim.clock.now();
        sim.until(|| sim.has_left()).await;
        // The function is gone, and only the two that serve have their part.
        sim.until(|| Arc::strong_count(&memory) == 2).await;
        let mut search = flows.find(FlowFilter::default()).await.unwrap();
        let found = search.next().await.unwrap().unwrap();
        assert_eq!((found.status(), found.sleeps_in.as_deref()), (FlowStatus::Sleeping, Some("nap")));

        sim.clock.sleep(NAP - TTL_DEFAULT / 2).await;
        sim.world.crash(CLIENT);
        let _second = sim.serve_nap(&other, &memory);
        assert_eq!(flows.run(TRIP, "t1", 7).await, Ok(FlowOutcome::Done(7)));
        let passed = sim.clock.now() - begun;
        assert!(NAP <= passed && passed < NAP + 3 * SECOND, "{passed:?}");
        assert_eq!(sim.names(), ["pay"]);
        assert_eq!(sim.keys(), ["flows/ended/t1"]);
    });
}

#[test]
fn flows_that_sleep_until_the_same_second_share_a_lease() {
    simulate(421, async |sim, [client]| {
        let flows = sim.serve_nap(&client, &Arc::new(()));
        sim.clock.sleep(SECOND).await;
        for number in 0..8 {
            flows.start(TRIP, format!("t{number}"), number).await.unwrap();
        }
        let timers = || (0..8).filter_map(|number| sim.lease(&format!("timers/t{number}/nap")));
        sim.until(|| timers().count() == 8).await;
        let leases: BTreeSet<_> = timers().collect();
        assert!(leases.len() <= 3, "{leases:?}");
        let begun = sim.clock.now();
        for number in 0..8 {
            let outcome = flows.run(TRIP, format!("t{number}"), number).await;
            assert_eq!(outcome, Ok(FlowOutcome::Done(number)));
        }
        assert!(sim.clock.now() - begun < NAP + 3 * SECOND);
    });
}

#[test]
fn of_several_sleeps_the_first_one_wakes_the_flow() {
    simulate(422, async |sim, [client]| {
        let flows = sim.serve(Flows::new(&client), async |sim, flow, _| {
            let begun = flow.value("begun", async { sim.clock.wall_ms() }).await;
            tokio::select! {
                biased;
                () = flow.sleep("longest", 90 * SECOND) => return Err("too late".to_owned()),
                () = flow.sleep("first", 12 * SECOND) => {}
            }
            tokio::join!(flow.sleep("long", 36 * SECOND), flow.sleep("short", 24 * SECOND));
            let ended = flow.value("ended", async { sim.clock.wall_ms() }).await;
            Ok((ended - begun) as u32 / 12_000)
        });
        assert_eq!(flows.run(TRIP, "t1", 0).await, Ok(FlowOutcome::Done(4)));
    });
}

#[test]
fn a_flow_that_sleeps_is_cancelled_at_once() {
    simulate(423, async |sim, [client, other]| {
        let _worker = sim.serve_nap(&client, &Arc::new(()));
        let flows = sim.start(&other, 7).await;
        sim.until(|| sim.has_left()).await;
        let begun = sim.clock.now();
        flows.cancel("t1", "the customer called").await.unwrap();
        let outcome = flows.run(TRIP, "t1", 7).await.unwrap();
        assert!(matches!(&outcome, FlowOutcome::Stuck(stuck) if stuck.reason == "the customer called"));
        assert!(sim.clock.now() - begun < SECOND);
        assert_eq!(sim.names(), ["pay", "refund"]);
        assert_eq!(sim.keys(), ["flows/ended/t1"]);
    });
}
