//! Flows whose services, workers or code fail.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kv_client::flows::{
    CommitError, Flow, FlowError, FlowOutcome, FlowState, Flows, Kind, OperateError, PartyError,
    RESULT_SIZE_MAX, Settlement, StepError,
};
use kv_client::{Client, TTL_DEFAULT};
use rpc_core::rpc::codec;

use crate::support::flows::{Room, SECOND, TRIP, parties, simulate, undone};
use crate::support::played::{CLIENT, Manner};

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
