//! Flows whose services, workers or code fail.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kv_client::Client;
use kv_client::flows::{FlowOutcome, FlowState, Flows, Settings, Settlement, Stuck};
use rpc_core::rpc::codec;
use rpc_core::sim::sweep;

use crate::support::flows::{SECOND, StepResult, TRIP, simulate, undone};
use crate::support::played::CLIENT;

#[test]
fn a_refund_does_not_wait_for_a_silent_carrier_but_the_car_does() {
    simulate(400, async |sim, [client]| {
        let flows = sim.serve_parcels(&client);
        flows.start(TRIP, "t1", 0).await.unwrap();
        sim.clock.sleep(Duration::from_secs(sweep::pick(900, 3_600))).await;
        assert_eq!(sim.names(), ["pay", "rent", "refund"]);
        assert_eq!(sim.state(&flows, "t1").await.state, FlowState::Undoing);
        sim.is_up.store(true, Relaxed);
        assert_eq!(flows.run(TRIP, "t1", 0).await, undone());
        assert_eq!(sim.names(), ["pay", "rent", "refund", "return"]);
    });
}

#[test]
fn a_settled_result_that_does_not_fit_its_type_can_be_corrected() {
    simulate(402, async |sim, [client]| {
        let settings = Settings { patience: 10 * SECOND, ..Settings::default() };
        let flows = sim.serve(Flows::with(&client, settings), async |sim, flow, _| {
            flow.step("pay", |_| async { sim.answer(1) }).await
        });
        let stuck = flows.run(TRIP, "t1", 0).await;
        assert!(matches!(stuck, Ok(FlowOutcome::Stuck(_))), "{stuck:?}");
        for (result, expected) in [(codec::encode("seven"), None), (codec::encode(&7), Some(7))] {
            let settled = flows.settle("t1", "pay", Settlement::TookEffect(result.unwrap())).await;
            assert_eq!(settled, Ok(()));
            match (flows.run(TRIP, "t1", 0).await.unwrap(), expected) {
                (FlowOutcome::Stuck(stuck), None) => {
                    assert!(stuck.reason.starts_with("its saved result does not fit"), "{stuck}");
                }
                (outcome, Some(expected)) => assert_eq!(outcome, FlowOutcome::Done(expected)),
                other => panic!("{other:?}"),
            }
        }
    });
}

#[test]
fn a_flow_that_is_cancelled_while_it_waits_for_other_code_stays_cancelled() {
    simulate(405, async |sim, [new, old, newer]| {
        let serve = |client: &Client, is_new: bool| {
            sim.serve(Flows::new(client), move |sim, flow, count| async move {
                let paid = flow.step("pay", |once| sim.call("pay", once, Ok(count))).await?;
                if is_new { flow.step("thank", |_| async { sim.answer(paid + 1) }).await } else { Ok(paid) }
            })
        };
        let first = serve(&new, true);
        sim.clock.sleep(SECOND).await;
        let flows = serve(&old, false);
        first.start(TRIP, "t1", 5).await.unwrap();
        sim.until(|| sim.has("steps/t1/thank")).await;
        sim.world.crash(CLIENT);
        sim.clock.sleep(120 * SECOND).await;
        flows.cancel("t1", "no money").await.unwrap();
        sim.clock.sleep(900 * SECOND).await;
        assert!(matches!(sim.state(&flows, "t1").await.state, FlowState::Stuck(_)));

        sim.is_up.store(true, Relaxed);
        let _newer = serve(&newer, true);
        flows.retry("t1").await.unwrap();
        let cancelled = Stuck { step: None, reason: "no money".to_owned() };
        assert_eq!(flows.run(TRIP, "t1", 5).await, Ok(FlowOutcome::Stuck(cancelled)));
    });
}

/// Each worker runs on a machine of its own, and one flow crashes it. The flows beside it wait for a service.
#[test]
fn only_the_flow_that_ends_its_workers_is_stuck() {
    simulate(404, async |sim, clients: [Client; 8]| {
        let crashes = Arc::new(AtomicU32::new(0));
        let serve = |number: u64, client: &Client| {
            let crashes = Arc::clone(&crashes);
            sim.serve(Flows::new(client), move |sim, flow, count| {
                let crashes = Arc::clone(&crashes);
                async move {
                    if count > 0 {
                        return flow.step("wait", |_| async { sim.answer(count) }).await;
                    }
                    let sim = &sim;
                    let crash = |_| async {
                        let world = sim.world.clone();
                        crashes.fetch_add(1, Relaxed);
                        drop(sim.clock.spawn("crash", async move { world.crash(CLIENT + number) }));
                        pending::<StepResult>().await
                    };
                    flow.step("crash", crash).await
                }
            })
        };
        let caller = Flows::new(&clients[0]);
        let _workers: Vec<_> =
            (1..).zip(&clients[1..]).map(|(number, client)| serve(number, client)).collect();
        sim.clock.sleep(SECOND).await;
        for number in 0..20 {
            caller.start(TRIP, format!("t{number}"), number).await.unwrap();
        }
        let FlowOutcome::Stuck(stuck) = caller.run(TRIP, "t0", 0).await.unwrap() else { panic!("it ends") };
        let reason = "3 workers ended while they ran only this flow, at this step or after it";
        assert_eq!(stuck, Stuck { step: Some("crash".to_owned()), reason: reason.to_owned() });
        assert_eq!(crashes.load(Relaxed), 5);
        sim.is_up.store(true, Relaxed);
        for number in 1..20 {
            let outcome = caller.run(TRIP, format!("t{number}"), number).await;
            assert_eq!(outcome, Ok(FlowOutcome::Done(number)));
        }
    });
}
