//! Flows on several workers, in virtual time.

mod schedules;
mod trouble;
mod waiting;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kv_client::Client;
use kv_client::flows::{Flow, FlowOutcome, Flows, RESULT_SIZE_MAX, STEPS_MAX, Settings, StepError, Stuck};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::gather;
use rpc_core::sim::sweep;

use crate::support::flows::{SECOND, TRIP, simulate, undone};
use crate::support::played::CLIENT;

/// The first worker dies after half of the time, which continues for the second one.
#[test]
fn a_step_without_an_outcome_is_shown_then_stuck_and_continues_with_its_token() {
    const MINUTE: Duration = Duration::from_secs(60);
    simulate(23, async |sim, [one, other, caller]| {
        let patience = sweep::pick(20, 60) * MINUTE;
        let serve = |client: &Client| {
            let settings = Settings { patience, ..Settings::default() };
            sim.serve(Flows::with(client, settings), async |sim, flow, count| {
                flow.step("pay", |once| sim.call("pay", once, sim.answer(count))).await
            })
        };
        let _first = serve(&one);
        let flows = sim.start(&caller, 7).await;
        let begun = sim.clock.now();
        sim.clock.sleep(patience / 2).await;
        let trouble = flows.list().await.unwrap().remove(0).trouble.unwrap();
        assert_eq!((&*trouble.name, trouble.trouble.as_deref()), ("pay", Some("no route")));
        let (flow, steps) = flows.show("t1").await.unwrap().unwrap();
        assert_eq!((flow.trouble, steps[0].failures), (Some(trouble.clone()), trouble.failures));

        sim.world.crash(CLIENT);
        let _second = serve(&other);
        let reason = "no definite outcome in time: no route".to_owned();
        let stuck = FlowOutcome::Stuck(Stuck { step: Some("pay".to_owned()), reason });
        assert_eq!(flows.run(TRIP, "t1", 7).await, Ok(stuck));
        let passed = sim.clock.now() - begun;
        assert!(patience - MINUTE < passed && passed < patience + MINUTE, "{passed:?}");

        // The time begins anew.
        flows.retry("t1").await.unwrap();
        sim.clock.sleep(patience / 2).await;
        sim.is_up.store(true, Relaxed);
        assert_eq!(flows.run(TRIP, "t1", 7).await, Ok(FlowOutcome::Done(7)));
        assert_eq!(sim.tokens(), BTreeMap::from([("pay", 1)]));
    });
}

/// Two values take almost the same time, so that both may be saved. Another worker runs the function again,
/// and must meet the same winner.
#[test]
fn of_two_steps_that_race_the_same_one_wins_in_each_run() {
    let ties = Arc::new(AtomicU32::new(0));
    for moment in 0..16 {
        let ties = Arc::clone(&ties);
        simulate(200 + moment, async move |sim, [one, other, caller]| {
            let uneven = LinkPolicy { delay_min_us: 200, delay_max_us: 600, ..LinkPolicy::default() };
            sim.world.set_default_link(uneven);
            let serve = |client: &Client, hangs: bool| {
                let ties = Arc::clone(&ties);
                sim.serve(Flows::new(client), move |sim, flow, _| {
                    let ties = Arc::clone(&ties);
                    async move {
                        let after = |micros| sim.clock.sleep(Duration::from_micros(micros));
                        let winner = tokio::select! {
                            biased;
                            () = flow.value("one", after(20_000)) => "one",
                            () = flow.value("other", after(19_200 + 100 * moment)) => "other",
                        };
                        let drawn = flow.value("drawn", async { sim.clock.random_u64() }).await;
                        flow.step(format!("{winner} {drawn}"), |_| async { Ok::<_, StepError<String>>(()) })
                            .await?;
                        if hangs {
                            pending::<()>().await;
                        }
                        let is_tie = sim.has("steps/t1/one") && sim.has("steps/t1/other");
                        ties.fetch_add(u32::from(is_tie), Relaxed);
                        Err("full".to_owned())
                    }
                })
            };
            let _first = serve(&one, true);
            let flows = sim.start(&caller, 0).await;
            sim.clock.sleep(SECOND).await;
            sim.world.crash(CLIENT);
            let _second = serve(&other, false);
            assert_eq!(flows.run(TRIP, "t1", 0).await, undone(), "{moment}");
        });
    }
    assert!(ties.load(Relaxed) > 0, "both were saved at least once");
}

/// The worker crashes or is paused after each call of a flow that fails. The next one may call again, but
/// with the same token, and nothing runs forward after the first compensation. A worker that wakes up later
/// may finish its last call, with the same token, too.
#[test]
fn a_crash_at_any_time_undoes_each_step_once() {
    let mut repeated = BTreeMap::new();
    let moments =
        (1..=5).flat_map(|calls| (0..8).step_by(sweep::pick(4, 1)).map(move |moment| (calls, moment)));
    for (is_paused, (calls, moment)) in
        [false, true].into_iter().flat_map(|is| moments.clone().map(move |at| (is, at)))
    {
        let (names, tokens) = simulate(100 + moment, async move |sim, [one, other, caller]| {
            let serve = |client: &Client| {
                let settings = Settings { ttl: Duration::from_secs(3), ..Settings::default() };
                sim.serve(Flows::with(client, settings), async |sim, flow, _| {
                    let a = flow
                        .step("a", |once| sim.slow("a", once, Ok(1)))
                        .undo(|once, _| sim.slow("undo a", once, Ok(0)));
                    let b = flow
                        .step("b", |once| sim.slow("b", once, Ok(2)))
                        .undo(|once, _| sim.slow("undo b", once, Ok(0)));
                    // Side by side.
                    let (a, b) = tokio::join!(a, b);
                    let full = StepError::Failed(format!("full after {} and {}", a?, b?));
                    flow.step("c", |once| sim.slow("c", once, Err(full.clone()))).await
                })
            };
            let _first = serve(&one);
            let flows = sim.start(&caller, 0).await;
            while sim.names().len() < calls {
                sim.clock.sleep(Duration::from_millis(2)).await;
            }
            sim.clock.sleep(Duration::from_millis(4 * moment)).await;
            if is_paused {
                sim.world.suspend(CLIENT);
            } else {
                sim.world.crash(CLIENT);
            }
            let _second = serve(&other);
            let outcome = flows.run(TRIP, "t1", 0).await;
            assert_eq!(outcome, Ok(FlowOutcome::Undone("full after 1 and 2".to_owned())));
            let names = sim.names();
            if is_paused {
                sim.world.wake(CLIENT);
                sim.clock.sleep(Duration::from_secs(sweep::pick(10, 60))).await;
            }
            (names, sim.tokens())
        });
        let expected = ["a", "b", "c", "undo a", "undo b"].map(|name| (name, 1));
        assert_eq!(tokens, BTreeMap::from(expected), "{calls}, {moment}");
        let first_undo = names.iter().position(|name| name.starts_with("undo")).unwrap();
        let (forward, undone) = names.split_at(first_undo);
        assert!(undone.iter().all(|name| name.starts_with("undo")), "{calls}, {moment}: {names:?}");
        for name in forward.iter().chain(undone).copied().collect::<Vec<_>>() {
            *repeated.entry(name).or_insert(0) += 1;
        }
    }
    // Each call was in doubt after some of the crashes and pauses.
    let runs = 2 * moments.count();
    assert!(repeated.values().all(|count| *count > runs), "{repeated:?}");
}

#[test]
fn a_flow_that_cannot_continue_says_at_which_step_and_why() {
    async fn step(flow: &Flow, name: impl Into<String>) -> Result<u32, String> {
        flow.step(name, |_| async { Ok::<_, StepError<String>>(1) }).await
    }
    simulate(6, async |sim, [one, other, caller]| {
        let _first = sim.serve(Flows::new(&one), async |_, flow, _| {
            step(&flow, "old").await?;
            flow.step("later", |_| async { Err::<u32, _>(StepError::<String>::Retry("busy".to_owned())) })
                .await
        });
        sim.clock.sleep(SECOND).await;
        let flows = Flows::new(&caller);
        for id in ["renamed", "retyped"] {
            flows.start(TRIP, id, 0).await.unwrap();
        }
        sim.clock.sleep(Duration::from_secs(2)).await;
        sim.world.crash(CLIENT);
        let _second = sim.serve(Flows::new(&other), async |_, flow, _| {
            let large = "x".repeat(RESULT_SIZE_MAX);
            match flow.id() {
                "renamed" => step(&flow, "new").await,
                "retyped" => {
                    let text = |_| async { Ok::<_, StepError<String>>(String::new()) };
                    flow.step("old", text).await.map(|text| text.len() as u32)
                }
                "twice" => step(&flow, "a").await.and(step(&flow, "a").await),
                "slash" => step(&flow, "a/b").await,
                "panic" => panic!("a bug"),
                "large" => {
                    let text = |_| async { Ok::<_, StepError<String>>(large.clone()) };
                    flow.step("large", text).await.map(|text| text.len() as u32)
                }
                "long" => {
                    let reason = |_| async { Err::<u32, _>(StepError::<String>::Stuck(large.repeat(8))) };
                    flow.step("a", reason).await
                }
                "change" => {
                    flow.has_change(&large.repeat(9));
                    step(&flow, "a").await
                }
                "key" => Ok(flow.wait_for("a", "").await.len() as u32),
                "many" => {
                    let steps = (0..=STEPS_MAX).map(|number| step(&flow, format!("s{number}")));
                    Ok(gather::all(steps).await.values().count() as u32)
                }
                _ => {
                    flow.step("a", |_| async { Ok::<_, StepError<String>>(1_u32) })
                        .undo(|_, _| async { Err::<(), _>(StepError::Failed("it has left")) })
                        .await?;
                    Err("full".to_owned())
                }
            }
        });
        let renamed = "it has begun, but the function no longer reaches it: the new step `new` comes first";
        let table = [
            ("renamed", Some("old"), renamed),
            ("retyped", Some("old"), "its saved result does not fit its type: "),
            ("twice", Some("a"), "the function has two steps with this name"),
            ("slash", Some("a/b"), "the name \"a/b\" has the character '/', which names must not have"),
            ("panic", None, "the function panicked: a bug"),
            (
                "large",
                Some("large"),
                "its result cannot be saved: 1048581 bytes are more than the limit of 1048576",
            ),
            ("long", Some("a"), "xxx"),
            ("change", Some("a"), "the value of "),
            ("key", Some("a"), "the key is empty"),
            ("many", Some("s1000"), "the flow has 1000 steps, which is the limit"),
            ("undo", Some("a"), "it cannot be undone: it has left"),
        ];
        for (id, step, reason) in table {
            let outcome = flows.run(TRIP, id, 0).await.unwrap();
            let FlowOutcome::Stuck(Stuck { step: at, reason: found }) = outcome else {
                panic!("{id}: {outcome:?}")
            };
            assert_eq!(at.as_deref(), step, "{id}");
            assert!(found.starts_with(reason), "{id}: {found}");
        }
    });
}
