//! Flows whose services, workers or code fail.

use super::*;
use kv_client::flows::{CommitError, FlowInfo, FlowState, OperateError, PartyError, Settlement};
use rpc_core::rpc::codec;

impl Simulation {
    /// Serves a function that pays, rents a car and sends a parcel, whose carrier may not answer. It waits 10 s
    /// for that.
    fn serve_parcels(&self, client: &Client) -> Flows {
        self.serve(Flows::new(client), async |sim, flow, _| {
            let sim = &sim;
            flow.step("pay", |once| sim.call("pay", once, Ok(1)))
                .undo(|once, _| sim.call("refund", once, Ok(0)))
                .independent()
                .await?;
            flow.step("rent", |once| sim.call("rent", once, Ok(1)))
                .undo(|once, _| sim.call("return", once, Ok(0)))
                .await?;
            let send = flow.step("send", |_| async { sim.answer(1) });
            tokio::select! {
                biased;
                sent = send => sent,
                () = flow.sleep("limit", 10 * SECOND) => Err("full".to_owned()),
            }
        })
    }

    async fn state(&self, flows: &Flows, id: &str) -> FlowInfo {
        flows.show(id).await.unwrap().unwrap().0
    }
}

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
fn an_operator_settles_a_doubt_and_the_flow_continues_at_once() {
    simulate(401, async |sim, [client]| {
        let flows = sim.serve_parcels(&client);
        flows.start(TRIP, "t1", 0).await.unwrap();
        sim.clock.sleep(Duration::from_secs(60)).await;
        let null = codec::encode(&()).unwrap();
        let settle = |step| flows.settle("t1", step, Settlement::NoEffect(null.clone()));
        assert_eq!(settle("rent").await, Err(OperateError::NoDoubt));
        assert_eq!(settle("fly").await, Err(OperateError::NoStep));
        assert_eq!(settle("").await, Err(OperateError::NoStep));
        settle("send").await.unwrap();
        let begun = sim.clock.now();
        assert_eq!(flows.run(TRIP, "t1", 0).await, undone());
        assert!(sim.clock.now() - begun < SECOND);
        assert_eq!(sim.names(), ["pay", "rent", "refund", "return"]);
        assert_eq!(settle("send").await, Err(OperateError::HasEnded));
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

/// A worker with new code has begun a step that the others do not know. All of them take the flow over.
#[test]
fn old_code_leaves_a_flow_to_a_worker_that_knows_its_steps() {
    simulate(403, async |sim, [new, old, older, newer]| {
        let serve = |client: &Client, is_new: bool| {
            sim.serve(Flows::new(client), move |sim, flow, count| async move {
                let paid = flow.step("pay", |once| sim.call("pay", once, Ok(count))).await?;
                if is_new { flow.step("thank", |_| async { sim.answer(paid + 1) }).await } else { Ok(paid) }
            })
        };
        let _first = serve(&new, true);
        sim.clock.sleep(SECOND).await;
        let flows = serve(&old, false);
        let _older = serve(&older, false);
        sim.clock.sleep(SECOND).await;
        // The first worker takes those that it starts.
        _first.start(TRIP, "t1", 5).await.unwrap();
        sim.until(|| sim.has("steps/t1/thank")).await;
        sim.world.crash(CLIENT);
        sim.clock.sleep(Duration::from_secs(120)).await;
        let left = sim.state(&flows, "t1").await;
        assert_eq!(left.state, FlowState::Waiting);
        sim.is_up.store(true, Relaxed);
        let _newer = serve(&newer, true);
        assert_eq!(flows.run(TRIP, "t1", 5).await, Ok(FlowOutcome::Done(6)));
        assert_eq!(sim.names(), ["pay"]);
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

/// Each worker stops, or loses its lease, as soon as it has taken the flow.
#[test]
fn workers_that_stop_or_are_cut_off_do_not_make_a_flow_stuck() {
    for is_cut_off in [false, true] {
        simulate(405, async move |sim, clients: [Client; 10]| {
            let serve = |client: &Client| {
                sim.serve(Flows::new(client), async |sim, flow, count| {
                    let sim = &sim;
                    let wait = |once| async move {
                        let _ = sim.call("wait", once, Ok(0)).await;
                        sim.answer(count)
                    };
                    flow.step("wait", wait).await
                })
            };
            let caller = sim.start(&clients[0], 7).await;
            for (number, client) in (1..).zip(&clients[1..]) {
                let calls = sim.names().len();
                let flows = serve(client);
                sim.until(|| sim.names().len() > calls).await;
                if is_cut_off {
                    sim.world.suspend(CLIENT + number);
                    sim.clock.sleep(2 * TTL_DEFAULT).await;
                    sim.world.wake(CLIENT + number);
                    sim.clock.sleep(SECOND).await;
                }
                drop(flows);
            }
            sim.is_up.store(true, Relaxed);
            let _last = serve(&clients[0]);
            assert_eq!(caller.run(TRIP, "t1", 7).await, Ok(FlowOutcome::Done(7)));
        });
    }
}

#[test]
fn a_party_that_restarts_is_asked_again_until_a_stated_time() {
    const SIGN: Kind<u64, (), CommitError> = Kind::new("sign/1");
    simulate(406, async |sim, [client]| {
        let rooms = [Room::default(), Room::default()];
        sim.start_parties(&rooms[..1]).await;
        let services = sim.services(CLIENT);
        let flows = Flows::new(&client).serve(SIGN, move |flow: Flow, seconds| {
            let parties = parties(&services, "");
            async move { flow.commit_within("rooms", &parties, Duration::from_secs(seconds)).await }
        });
        let FlowOutcome::Undone(error) = flows.run(SIGN, "s1", 2).await.unwrap() else {
            panic!("it is made")
        };
        assert!(matches!(&error.parties[..], [(name, PartyError::Silent(_))] if name == "room21"), "{error}");
        let restart = async {
            sim.clock.sleep(10 * SECOND).await;
            sim.start_party(21, &rooms[1]).await;
        };
        let (outcome, ()) = tokio::join!(flows.run(SIGN, "s2", 20), restart);
        assert_eq!(outcome, Ok(FlowOutcome::Done(())));
    });
}

#[test]
fn a_result_of_a_mebibyte_is_saved() {
    simulate(407, async |sim, [client]| {
        let flows = sim.serve(Flows::new(&client), async |_, flow, size| {
            let text = |_| async { Ok::<_, StepError<String>>("x".repeat(size as usize)) };
            flow.step("text", text).await.map(|text| text.len() as u32)
        });
        // The head of the text has 5 bytes.
        let fits = RESULT_SIZE_MAX as u32 - 5;
        assert_eq!(flows.run(TRIP, "t1", fits).await, Ok(FlowOutcome::Done(fits)));
        let FlowOutcome::Stuck(stuck) = flows.run(TRIP, "t2", fits + 1).await.unwrap() else {
            panic!("saved")
        };
        let reason = "its result cannot be saved: 1048577 bytes are more than the limit of 1048576";
        assert_eq!(stuck.reason, reason);
    });
}

#[test]
fn a_denial_ends_a_wait_and_lets_a_worker_rest() {
    simulate(410, async |sim, [client]| {
        sim.table.set(1, Manner::Refuse(kv_client::api::AuthError::PermissionDenied.into()));
        let flows = sim.serve_parcels(&client);
        let ended = sim.clock.timeout(SECOND, flows.ended("t1")).await;
        assert!(matches!(ended, Ok(Err(FlowError::Store(_)))));
        sim.clock.sleep(50 * SECOND).await;
        let calls = sim.table.calls(1, "open_session");
        assert!(calls <= 2, "{calls} attempts to register");
        sim.table.heal();
        sim.is_up.store(true, Relaxed);
        assert_eq!(flows.run(TRIP, "t1", 0).await, Ok(FlowOutcome::Done(1)));
    });
}
