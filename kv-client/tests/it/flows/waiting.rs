//! Flows that wait for keys, and for other flows.

use std::sync::Arc;

use kv_client::flows::{Flow, FlowOutcome, FlowState, FlowStatus, Flows, Stuck};

use super::{INNER, far};
use crate::support::flows::waiting::{HOUR, MINUTE, permit};
use crate::support::flows::{SECOND, TRIP, simulate};
use crate::support::played::CLIENT;

/// Waits for the key `permits/COUNT`.
async fn inner(flow: Flow, count: u32) -> Result<u32, String> {
    Ok(flow.wait_for("permit", format!("permits/{count}")).await.len() as u32)
}

/// The first worker crashes. Its own flows would have to wait for the end of its lease.
#[test]
fn a_flow_that_waits_has_no_worker_and_continues_with_any() {
    simulate(440, async |sim, [one, other, caller]| {
        let memory = Arc::new(());
        let first = sim.serve_permit(&one, &memory);
        let _second = sim.serve_permit(&other, &memory);
        sim.clock.sleep(SECOND).await;
        first.start(TRIP, "t1", 7).await.unwrap();
        sim.until_parked("t1").await;
        sim.until(|| Arc::strong_count(&memory) == 3).await;
        let flows = Flows::new(&caller);
        let (found, _) = flows.inspect("t1").await.unwrap().unwrap();
        let shown = (found.status(), found.sleeps_in.as_deref(), found.wakes_ms);
        assert_eq!(shown, (FlowStatus::Sleeping, Some("permit"), None));

        sim.world.crash(CLIENT);
        permit(&caller, 7).await;
        assert_eq!(sim.ends_at_once(&flows, "t1", 7).await, FlowOutcome::Done(3));
        assert_eq!(sim.names(), ["pay"]);
        assert_eq!(sim.keys(), ["flows/ended/t1", "permits/7"]);
    });
}

#[test]
fn a_key_that_appears_while_its_flow_leaves_the_worker_is_not_missed() {
    simulate(441, async |sim, [client, other]| {
        sim.world.set_default_link(far());
        let flows = sim.serve_permit(&client, &Arc::new(()));
        for number in 0..40 {
            let id = format!("t{number}");
            flows.start(TRIP, &id, number).await.unwrap();
            sim.until(|| sim.has(&format!("steps/{id}/permit"))).await;
            sim.clock.sleep(SECOND * (95 + number) / 100).await;
            permit(&other, number).await;
            let outcome = sim.clock.timeout(3 * SECOND, flows.run(TRIP, &id, number)).await;
            assert_eq!(outcome, Ok(Ok(FlowOutcome::Done(3))), "{id}");
        }
    });
}

#[test]
fn a_key_that_the_worker_may_not_read_is_asked_for_rarely_and_holds_up_no_other() {
    simulate(459, async |sim, [client]| {
        let flows = sim.serve_permit(&client, &Arc::new(()));
        for (id, number) in [("t1", 1), ("t2", 2)] {
            flows.start(TRIP, id, number).await.unwrap();
            sim.until_parked(id).await;
        }
        sim.table.lock().hidden = Some("permits/1".into());
        sim.clock.sleep(50 * SECOND).await;
        let denied = sim.table.lock().denied;
        assert!((1..=2).contains(&denied), "{denied} denied requests");
        permit(&client, 2).await;
        let outcome = sim.clock.timeout(3 * SECOND, flows.run(TRIP, "t2", 2)).await;
        assert_eq!(outcome, Ok(Ok(FlowOutcome::Done(3))));

        sim.table.lock().hidden = None;
        permit(&client, 1).await;
        let outcome = sim.clock.timeout(MINUTE, flows.run(TRIP, "t1", 1)).await;
        assert_eq!(outcome, Ok(Ok(FlowOutcome::Done(3))));
    });
}

#[test]
fn a_key_that_appears_while_no_worker_runs_is_not_missed() {
    simulate(442, async |sim, [one, other, caller]| {
        let first = sim.serve_permit(&one, &Arc::new(()));
        let flows = sim.start(&caller, 7).await;
        sim.until_parked("t1").await;
        drop(first);
        permit(&caller, 7).await;
        sim.clock.sleep(MINUTE).await;
        let _second = sim.serve_permit(&other, &Arc::new(()));
        assert_eq!(sim.ends_at_once(&flows, "t1", 7).await, FlowOutcome::Done(3));
    });
}

#[test]
fn a_key_whose_change_is_no_longer_kept_is_not_missed() {
    simulate(443, async |sim, [client, caller]| {
        let _worker = sim.serve_permit(&client, &Arc::new(()));
        let flows = sim.start(&caller, 7).await;
        sim.until_parked("t1").await;
        sim.clock.sleep(5 * SECOND).await;
        {
            // No request sees the key before it is compacted.
            let mut state = sim.table.lock();
            state.revision += 1;
            let revision = state.revision;
            state.keyspace.set(revision, "permits/7".into(), Some("yes".into()), None);
            state.keyspace.oldest = revision;
        }
        assert_eq!(sim.ends_at_once(&flows, "t1", 7).await, FlowOutcome::Done(3));
    });
}

#[test]
fn a_flow_that_waits_is_cancelled_at_once_and_its_wait_is_removed_later() {
    simulate(445, async |sim, [client, other]| {
        let worker = sim.serve_permit(&client, &Arc::new(()));
        let flows = sim.start(&other, 7).await;
        sim.until_parked("t1").await;
        flows.cancel("t1", "too late").await.unwrap();
        let stuck = Stuck { step: None, reason: "too late".to_owned() };
        assert_eq!(sim.ends_at_once(&flows, "t1", 7).await, FlowOutcome::Stuck(stuck));
        assert_eq!(sim.names(), ["pay", "refund"]);
        drop(worker);
        sim.clock.sleep(2 * HOUR).await;
        assert!(flows.list().await.unwrap().is_empty());
        assert_eq!(sim.keys(), ["flows/ended/t1"]);
    });
}

#[test]
fn a_flow_waits_without_a_worker_for_all_of_other_flows_keys_and_sleeps() {
    simulate(447, async |sim, [client, other]| {
        let flows = sim.serve(Flows::new(&client).serve(INNER, inner), async |_, flow, count| {
            let (inner, permit, ()) = tokio::join!(
                flow.call("inner", INNER, &count).into_future(),
                flow.wait_for("permit", "permits/0"),
                flow.sleep("nap", 20 * SECOND),
            );
            Ok(inner? + permit.len() as u32)
        });
        flows.start(TRIP, "t1", 7).await.unwrap();
        sim.until_parked("t1").await;
        permit(&other, 0).await;
        sim.clock.sleep(30 * SECOND).await;
        let (found, _) = flows.inspect("t1").await.unwrap().unwrap();
        assert_eq!(found.sleeps_in.as_deref(), Some("inner"));
        permit(&other, 7).await;
        assert_eq!(sim.ends_at_once(&flows, "t1", 7).await, FlowOutcome::Done(6));
    });
}

/// The outcome of the other flow must be known before anything is undone.
#[test]
fn a_cancelled_flow_waits_without_a_worker_for_the_flow_that_it_called() {
    simulate(448, async |sim, [client, other]| {
        let flows = sim.serve(Flows::new(&client).serve(INNER, inner), async |sim, flow, count| {
            flow.call("inner", INNER, &count).undo(|once, _| sim.call("undo", once, Ok(0))).await
        });
        flows.start(TRIP, "t1", 7).await.unwrap();
        sim.until_parked("t1").await;
        flows.cancel("t1", "too late").await.unwrap();
        sim.until_parked("t1").await;
        let (found, _) = flows.inspect("t1").await.unwrap().unwrap();
        assert_eq!((found.status(), found.info.state), (FlowStatus::Undoing, FlowState::Undoing));
        permit(&other, 7).await;
        assert!(matches!(sim.ends_at_once(&flows, "t1", 7).await, FlowOutcome::Stuck(_)));
        assert_eq!(sim.names(), ["undo"]);
    });
}

#[test]
fn the_patience_with_another_flow_ends_in_time() {
    simulate(449, async |sim, [client]| {
        let flows = sim.serve(Flows::new(&client).serve(INNER, inner), async |_, flow, count| {
            flow.call("inner", INNER, &count).patience(MINUTE).await
        });
        let outcome = sim.clock.timeout(MINUTE + SECOND, flows.run(TRIP, "t1", 7)).await;
        assert!(matches!(outcome, Ok(Ok(FlowOutcome::Stuck(_)))), "{outcome:?}");
    });
}
