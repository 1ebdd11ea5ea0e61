//! Operators who search for flows and cancel them, and programs that start flows of other programs.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use kv_client::Client;
use kv_client::flows::{
    DATA_SIZE_MAX, Flow, FlowError, FlowFilter, FlowOutcome, FlowState, FlowStatus, Flows, FoundFlow,
    OperateError, Settings, Stuck,
};
use rpc_core::rpc::codec;

use super::INNER;
use crate::support::flows::{SECOND, Simulation, TRIP, simulate};

/// Returns the ids of the flows that a filter selects.
async fn found(flows: &Flows, filter: FlowFilter) -> Vec<String> {
    let (mut ids, mut search) = (Vec::new(), flows.find(filter).await.unwrap());
    while let Some(flow) = search.next().await.unwrap() {
        ids.push(flow.info.id);
    }
    ids
}

impl Simulation {
    /// Serves a function that takes a seat. With 0, it then waits for a service; with 1 it fails.
    fn serve_seats(&self, client: &Client) -> Flows {
        self.serve(Flows::new(client), async |sim, flow, count| {
            flow.step("seat", |once| sim.call("seat", once, Ok(1)))
                .undo(|once, _| sim.call("free", once, Ok(0)))
                .await?;
            match count {
                0 => flow.step("wait", |_| async { sim.answer(count) }).await,
                1 => Err("full".to_owned()),
                _ => Ok(count),
            }
        })
    }
}

#[test]
fn a_cancelled_flow_is_undone_and_ends_with_the_reason() {
    simulate(430, async |sim, [client]| {
        let flows = sim.serve_seats(&client);
        flows.start(TRIP, "t0", 0).await.unwrap();
        sim.until(|| sim.has("steps/t0/wait")).await;
        flows.cancel("t0", "no money").await.unwrap();
        assert_eq!(flows.cancel("t0", "again").await, Err(OperateError::IsUndone));
        // The outcome of the second step is not known yet, and it comes first.
        sim.clock.sleep(60 * SECOND).await;
        assert_eq!(sim.names(), ["seat"]);
        sim.is_up.store(true, Relaxed);
        let stuck = Stuck { step: None, reason: "no money".to_owned() };
        assert_eq!(flows.run(TRIP, "t0", 0).await, Ok(FlowOutcome::Stuck(stuck.clone())));
        assert_eq!(sim.names(), ["seat", "free"]);
        assert_eq!(flows.show("t0").await.unwrap().unwrap().0.state, FlowState::Abandoned(stuck));
        assert_eq!(flows.cancel("t0", "again").await, Err(OperateError::HasEnded));
        assert_eq!(flows.cancel("t9", "again").await, Err(OperateError::NotFound));
    });
}

#[test]
fn a_stuck_flow_can_be_cancelled() {
    simulate(431, async |sim, [client]| {
        let settings = Settings { patience: 10 * SECOND, ..Settings::default() };
        let flows = sim.serve(Flows::with(&client, settings), async |sim, flow, _| {
            flow.step("seat", |once| sim.call("seat", once, Ok(1)))
                .undo(|once, _| sim.call("free", once, Ok(0)))
                .await?;
            flow.step("wait", |_| async { sim.answer(1) }).await
        });
        let stuck = flows.run(TRIP, "t1", 0).await;
        assert!(matches!(stuck, Ok(FlowOutcome::Stuck(Stuck { step: Some(_), .. }))), "{stuck:?}");
        sim.is_up.store(true, Relaxed);
        flows.cancel("t1", "no money").await.unwrap();
        let cancelled = FlowOutcome::Stuck(Stuck { step: None, reason: "no money".to_owned() });
        assert_eq!(flows.ended("t1").await.unwrap().status(), FlowStatus::Abandoned);
        assert_eq!(flows.run(TRIP, "t1", 0).await, Ok(cancelled));
        assert_eq!(sim.names(), ["seat", "free"]);
    });
}

#[test]
fn a_flow_without_a_worker_ends_at_once_unless_it_has_steps_to_undo() {
    simulate(439, async |sim, [client, operator]| {
        let worker = sim.serve_seats(&client);
        let flows = Flows::new(&operator);
        flows.start(TRIP, "begun", 0).await.unwrap();
        sim.until(|| sim.has("steps/begun/wait")).await;
        drop(worker);
        sim.clock.sleep(60 * SECOND).await;
        flows.start(TRIP, "new", 0).await.unwrap();
        for id in ["begun", "new"] {
            flows.cancel(id, "retired").await.unwrap();
        }
        let abandoned = FlowState::Abandoned(Stuck { step: None, reason: "retired".to_owned() });
        assert_eq!(flows.show("new").await.unwrap().unwrap().0.state, abandoned);
        assert!(!sim.has("waiting/new") && !sim.has("steps/new/"));
        assert_eq!(flows.cancel("begun", "again").await, Err(OperateError::IsUndone));
        assert_eq!(flows.show("begun").await.unwrap().unwrap().0.state, FlowState::Waiting);

        sim.is_up.store(true, Relaxed);
        let _worker = sim.serve_seats(&client);
        assert_eq!(flows.ended("begun").await.unwrap().info.state, abandoned);
        assert_eq!(sim.names(), ["seat", "free"]);
    });
}

#[test]
fn flows_are_found_by_state_kind_time_and_text() {
    simulate(433, async |sim, [client]| {
        let flows = sim.serve_seats(&client).serve(INNER, async |_, count| Ok(count));
        flows.start(TRIP, "waits", 0).await.unwrap();
        for (id, count) in [("fails", 1), ("ends", 2)] {
            flows.run(TRIP, id, count).await.unwrap();
        }
        sim.clock.sleep(60 * SECOND).await;
        let later_ms = sim.clock.wall_ms();
        flows.run(INNER, "other", 5).await.unwrap();
        assert_eq!(found(&flows, FlowFilter::default()).await, ["waits"]);
        let all = FlowFilter { states: FlowStatus::ALL.into(), ..FlowFilter::default() };
        assert_eq!(found(&flows, all.clone()).await, ["waits", "ends", "fails", "other"]);
        for (filter, expected) in [
            (FlowFilter { kind: Some("inner/1".to_owned()), ..all.clone() }, vec!["other"]),
            (FlowFilter { since_ms: Some(later_ms), ..all.clone() }, vec!["other"]),
            (FlowFilter { until_ms: Some(later_ms - 1), ..all.clone() }, vec!["waits", "ends", "fails"]),
            (FlowFilter { text: Some("full".to_owned()), ..all.clone() }, vec!["fails"]),
            (FlowFilter { text: Some("no route".to_owned()), ..all.clone() }, vec!["waits"]),
            (FlowFilter { states: BTreeSet::from([FlowStatus::Undone]), ..all.clone() }, vec!["fails"]),
            (FlowFilter { states: BTreeSet::from([FlowStatus::Running]), ..all }, vec!["waits"]),
        ] {
            assert_eq!(found(&flows, filter.clone()).await, expected, "{filter:?}");
        }
    });
}

#[test]
fn a_page_of_flows_tells_their_last_step_and_the_end_of_their_sleep() {
    simulate(435, async |sim, [client]| {
        let flows = sim.serve_seats(&client).serve(INNER, async |flow: Flow, count| {
            flow.sleep("nap", 100 * SECOND).await;
            Ok(count)
        });
        for id in ["a", "b", "c"] {
            flows.start(TRIP, id, 0).await.unwrap();
        }
        flows.run(TRIP, "a-ended", 2).await.unwrap();
        flows.start(INNER, "d", 5).await.unwrap();
        sim.until(|| sim.has("steps/c/wait") && sim.has("timers/d/nap")).await;
        sim.clock.sleep(10 * SECOND).await;
        let all = FlowFilter { states: FlowStatus::ALL.into(), ..FlowFilter::default() };
        let (mut pages, mut from) = (Vec::new(), None);
        loop {
            let page = flows.page(all.clone(), from.as_ref(), 2).await.unwrap();
            pages.push(page.flows);
            let Some(next) = page.next else { break };
            from = Some(next.to_string().parse().unwrap());
        }
        let ids = |page: &Vec<FoundFlow>| page.iter().map(|flow| flow.info.id.clone()).collect::<Vec<_>>();
        assert_eq!(
            pages.iter().map(ids).collect::<Vec<_>>(),
            [vec!["a", "b"], vec!["c", "d"], vec!["a-ended"]]
        );
        assert_eq!(pages[0][0].last_step.as_deref(), Some("wait"));
        let left = pages[1][1].wakes_ms.unwrap().saturating_sub(sim.clock.wall_ms());
        assert!((85_000..=91_000).contains(&left), "{left}");
        let searched = FlowFilter { text: Some("b".to_owned()), ..FlowFilter::default() };
        let page = flows.page(searched, None, 1).await.unwrap();
        assert_eq!((ids(&page.flows), page.next), (vec!["b".to_owned()], None));
    });
}

#[test]
fn a_program_without_the_types_starts_a_flow_and_another_input_is_refused() {
    simulate(434, async |sim, [client, other]| {
        let _worker = sim.serve_seats(&client);
        let flows = Flows::new(&other);
        let input = |count: u32| codec::encode(&count).unwrap();
        assert_eq!(flows.submit("trip/1", "t1", &input(5)).await, Ok(true));
        assert_eq!(flows.submit("trip/1", "t1", &input(5)).await, Ok(false));
        let other_input = FlowError::OtherInput { id: "t1".to_owned() };
        assert_eq!(flows.submit("trip/1", "t1", &input(6)).await, Err(other_input.clone()));
        assert_eq!(flows.run(TRIP, "t1", 5).await, Ok(FlowOutcome::Done(5)));
        assert_eq!(flows.submit("trip/1", "t1", &input(6)).await, Err(other_input));
        let large = Bytes::from(vec![0; DATA_SIZE_MAX + 1]);
        assert!(matches!(flows.submit("trip/1", "t2", &large).await, Err(FlowError::Input(_))));
        assert!(matches!(flows.submit("", "t2", &input(5)).await, Err(FlowError::Kind(_))));
    });
}

#[test]
fn an_id_with_another_input_is_neither_run_nor_started() {
    simulate(435, async |sim, [client, other]| {
        let (worker, outsider) = (sim.serve_seats(&client), Flows::new(&other));
        let other_input = |id: &str| FlowError::OtherInput { id: id.to_owned() };
        worker.start(TRIP, "running", 0).await.unwrap();
        assert_eq!(worker.run(TRIP, "ended", 5).await, Ok(FlowOutcome::Done(5)));
        for flows in [&worker, &outsider] {
            for id in ["running", "ended"] {
                assert_eq!(flows.run(TRIP, id, 6).await, Err(other_input(id)));
                assert_eq!(flows.start(TRIP, id, 6).await, Err(other_input(id)));
            }
            assert_eq!(flows.start(TRIP, "running", 0).await, Ok(()));
            assert_eq!(flows.run(TRIP, "ended", 5).await, Ok(FlowOutcome::Done(5)));
        }
    });
}
