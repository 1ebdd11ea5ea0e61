//! Flows on several workers, in virtual time.

mod operators;
mod schedules;
mod sleeping;
mod trouble;
mod waiting;

use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kv_client::api::{
    Condition, Consistency, Item, KeyRange, KvError, Operation, ReadRequest, Test, Transaction, Wanted,
};
use kv_client::flows::{
    Aborted, DATA_SIZE_MAX, Decision, Flow, FlowError, FlowOutcome, Flows, Kind, Receipts, Settings,
    StepError,
};
use kv_client::{Client, Refusal, TTL_DEFAULT};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::gather;

use crate::support::flows::{BOOK, Room, SECOND, StepResult, TRIP, parties, simulate, undone};
use crate::support::played::{CLIENT, Manner};

const INNER: Kind<u32, u32, String> = Kind::new("inner/1");

/// Returns the error of a step that has failed.
fn full() -> StepResult {
    Err(StepError::Failed("full".to_owned()))
}

#[test]
fn a_flow_runs_once_and_costs_two_writes_for_each_step_and_one_for_a_value() {
    simulate(1, async |sim, [client, other]| {
        let keep = Duration::from_secs(60);
        // Too short a time to live means the shortest one.
        let settings = Settings { keep, ttl: Duration::ZERO, ..Settings::default() };
        let flows = sim.serve(Flows::with(&client, settings), async |sim, flow, count| {
            let more = flow.value("more", async { 1 }).await;
            let seats = flow.step("seats", |once| sim.call("seats", once, Ok(count + more))).await?;
            flow.step("beds", |once| sim.call("beds", once, Ok(seats * 2))).await
        });
        sim.until(|| !sim.table.keys().is_empty()).await;
        sim.clock.sleep(SECOND).await;
        let before = sim.table.calls(1, "commit");
        assert_eq!(flows.run(TRIP, "t1", 4).await, Ok(FlowOutcome::Done(10)));
        assert_eq!(sim.table.calls(1, "commit") - before, 2 + 2 * 2 + 1);
        assert_eq!(sim.keys(), ["flows/ended/t1"]);
        // The same answer for ever, also for a client that serves nothing.
        assert_eq!(flows.run(TRIP, "t1", 4).await, Ok(FlowOutcome::Done(10)));
        assert_eq!(Flows::new(&other).run(TRIP, "t1", 4).await, Ok(FlowOutcome::Done(10)));
        assert_eq!(
            Flows::new(&other).run(TRIP, "t2", 1).await,
            Ok(FlowOutcome::Done(4)),
            "it runs elsewhere"
        );
        assert_eq!(sim.names(), ["seats", "beds", "seats", "beds"]);

        sim.clock.sleep(2 * keep).await;
        assert_eq!(sim.keys(), [""; 0], "outcomes are removed by themselves");
    });
}

#[test]
fn attempts_cost_a_flow_no_writes() {
    simulate(22, async |sim, [client]| {
        let flows = sim.serve(Flows::new(&client), async |sim, flow, count| {
            flow.step("pay", |_| async { sim.answer(count) }).await
        });
        sim.clock.sleep(SECOND).await;
        let before = sim.table.calls(1, "commit");
        let running = gather::all((0..10).map(|number| flows.run(TRIP, format!("t{number}"), number)));
        let repair = async {
            sim.clock.sleep(Duration::from_secs(120)).await;
            sim.is_up.store(true, Relaxed);
        };
        let (outcomes, ()) = tokio::join!(running, repair);
        assert_eq!(outcomes.values().count(), 10);
        let reports = sim.table.calls(1, "commit") - before - 10 * (2 + 2);
        assert!((1..10).contains(&reports), "{reports} writes show the trouble of all flows");
    });
}

#[test]
fn whatever_never_ends_makes_a_flow_stuck() {
    simulate(24, async |sim, [client]| {
        let patience = Duration::from_secs(60);
        let settings = Settings { patience, ..Settings::default() };
        let flows = sim.serve(Flows::with(&client, settings), move |_, flow, count| async move {
            match count {
                0 => pending::<()>().await,
                1 => return flow.step("hangs", |_| pending::<StepResult>()).patience(2 * patience).await,
                _ => {}
            }
            flow.step("paid", |_| async { Ok::<_, StepError<String>>(count) })
                .undo(|_, _| async { Err::<(), _>(StepError::<String>::Retry("busy".to_owned())) })
                .await?;
            Err("full".to_owned())
        });
        let expected = [
            "the function waits for something that is not a step",
            "step `hangs`: no definite outcome in time: the last attempt did not end",
            "step `paid`: no definite outcome in time: busy",
        ];
        for (count, expected) in (0..).zip(expected) {
            let outcome = flows.run(TRIP, format!("t{count}"), count).await;
            assert!(
                matches!(&outcome, Ok(FlowOutcome::Stuck(stuck)) if stuck.to_string() == expected),
                "{outcome:?}"
            );
        }
    });
}

#[test]
fn a_flow_can_start_the_next_one() {
    simulate(25, async |sim, [client]| {
        let starting = Flows::new(&client);
        let flows = sim.serve(Flows::new(&client), move |_, flow, round| {
            let starting = starting.clone();
            async move {
                let next = round + 1;
                flow.step("next", |_| starting.start(TRIP, format!("round {next}"), next)).await?;
                Ok(round)
            }
        });
        assert_eq!(flows.run(TRIP, "round 0", 0).await, Ok(FlowOutcome::Done(0)));
        let other_input = FlowError::OtherInput { id: "round 1".to_owned() };
        assert_eq!(flows.run(TRIP, "round 1", 9).await, Err(other_input), "round 0 has started it");
        assert_eq!(flows.run(TRIP, "round 1", 1).await, Ok(FlowOutcome::Done(1)));
    });
}

#[test]
fn of_many_workers_only_one_claims_a_flow() {
    simulate(13, async |sim, clients: [Client; 9]| {
        let serve = |client: &Client| Flows::new(client).serve(TRIP, async |_, count| Ok(count));
        let _workers: Vec<_> = clients[1..].iter().map(serve).collect();
        sim.clock.sleep(SECOND).await;
        for number in 0..20 {
            let before = sim.table.calls(1, "commit");
            let outcome = Flows::new(&clients[0]).run(TRIP, format!("t{number}"), number).await;
            assert_eq!(outcome, Ok(FlowOutcome::Done(number)));
            sim.clock.sleep(SECOND).await;
            assert_eq!(sim.table.calls(1, "commit") - before, 3, "it is started, claimed and ended");
        }
    });
}

#[test]
fn another_worker_continues_after_the_finished_steps() {
    simulate(2, async |sim, [one, other, caller]| {
        let serve = |client: &Client, hangs: bool| {
            sim.serve(Flows::new(client), move |sim, flow, count| async move {
                let sim = &sim;
                let seats = flow.step("seats", |once| sim.call("seats", once, Ok(count + 1))).await?;
                let beds = flow.step("beds", |once| async move {
                    let answer = sim.call("beds", once, Ok(seats * 2)).await;
                    if hangs {
                        sim.clock.sleep(Duration::from_secs(1_000_000)).await;
                    }
                    answer
                });
                beds.await
            })
        };
        let _first = serve(&one, true);
        let flows = sim.start(&caller, 4).await;
        sim.until(|| sim.names().len() == 2).await;
        let _second = serve(&other, false);
        sim.world.crash(CLIENT);
        assert_eq!(flows.run(TRIP, "t1", 4).await, Ok(FlowOutcome::Done(10)));
        assert_eq!(sim.names(), ["seats", "beds", "beds"]);
        assert_eq!(sim.tokens(), BTreeMap::from([("seats", 1), ("beds", 1)]), "the tokens are the same");
        assert_eq!(sim.keys(), ["flows/ended/t1"]);
    });
}

#[test]
fn an_error_undoes_the_steps_that_took_effect_last_first() {
    simulate(3, async |sim, [client]| {
        let flows = sim.serve(Flows::new(&client), async |sim, flow, count| {
            // The closures may borrow what the function owns.
            let owned = [count];
            for (name, undo) in [("a", "undo a"), ("b", "undo b")] {
                flow.step(name, |once| sim.call(name, once, Ok(owned[0])))
                    .undo(|once, seats| sim.call(undo, once, Ok(seats)))
                    .await?;
            }
            flow.step("kept", |once| sim.call("kept", once, Ok(1))).await?;
            flow.step("c", |once| sim.call("c", once, full()))
                .undo(|once, _| sim.call("undo c", once, Ok(0)))
                .await
        });
        assert_eq!(flows.run(TRIP, "t1", 7).await, undone());
        assert_eq!(sim.names(), ["a", "b", "kept", "c", "undo b", "undo a"]);
        assert_eq!(flows.run(TRIP, "t1", 7).await, undone());
        assert_eq!(sim.keys(), ["flows/ended/t1"]);
    });
}

/// A step fails while the begin of the one beside it is being saved. The worker that continues learns of that
/// step too, and must not call it after the first compensation.
#[test]
fn a_step_that_was_about_to_begin_is_settled_before_anything_is_undone() {
    simulate(300, async |sim, [one, other, caller]| {
        let serve = |client: &Client, hangs: bool| {
            sim.serve(Flows::new(client), move |sim, flow, _| async move {
                let sim = &sim;
                flow.step("first", |once| sim.call("first", once, Ok(0)))
                    .undo(|once, _| async move {
                        let answer = sim.call("undo first", once, Ok(0)).await;
                        if hangs {
                            pending::<()>().await;
                        }
                        answer
                    })
                    .await?;
                let failing = flow.step("failing", |once| async move {
                    // The begin of the other step is saved, and its worker gets no answer.
                    sim.table.set(1, Manner::DoAndSwallow);
                    let answer = sim.call("failing", once, full()).await;
                    sim.until(|| sim.has("steps/t1/beside")).await;
                    sim.table.heal();
                    answer
                });
                let beside = async {
                    sim.until(|| sim.names().contains(&"failing")).await;
                    flow.step("beside", |once| sim.call("beside", once, Ok(0))).await
                };
                let failed = tokio::try_join!(failing, beside).map(|_| 0);
                assert!(!sim.names().contains(&"beside"), "it was about to begin");
                failed
            })
        };
        let _first = serve(&one, true);
        let flows = sim.start(&caller, 0).await;
        sim.until(|| sim.names().contains(&"undo first")).await;
        sim.world.crash(CLIENT);
        let _second = serve(&other, false);
        assert_eq!(flows.run(TRIP, "t1", 0).await, undone());
        assert_eq!(sim.names(), ["first", "failing", "beside", "undo first", "undo first"]);
    });
}

/// The function returns without waiting for two steps. The worker dies when one of them has got its outcome,
/// an error, which the function must not meet in another worker.
#[test]
fn a_result_is_final_before_the_steps_that_were_left_behind_get_their_outcomes() {
    simulate(21, async |sim, [one, other, caller]| {
        let serve = |client: &Client, hangs: bool| {
            sim.serve(Flows::new(client), move |sim, flow, _| async move {
                let sim = &sim;
                let slow = flow.step("slow", |once| async move {
                    let answer = sim.call("slow", once, Ok(2)).await;
                    if hangs {
                        pending::<()>().await;
                    }
                    answer
                });
                let refused = flow.step("refused", |once| async move {
                    let is_first = !sim.names().contains(&"refused");
                    let answer = sim.call("refused", once, full()).await;
                    if is_first {
                        pending::<()>().await;
                    }
                    answer
                });
                tokio::select! {
                    biased;
                    slow = slow => slow,
                    () = flow.value("limit", sim.clock.sleep(SECOND)) => Ok(1),
                    refused = refused => refused,
                }
            })
        };
        let _first = serve(&one, true);
        let flows = sim.start(&caller, 0).await;
        sim.until(|| sim.names().len() == 4).await;
        assert_eq!(sim.names()[2..], ["refused", "slow"]);
        sim.world.crash(CLIENT);
        let _second = serve(&other, false);
        assert_eq!(flows.run(TRIP, "t1", 0).await, Ok(FlowOutcome::Done(1)));
    });
}

#[test]
fn a_failed_step_ends_those_beside_it_and_their_effects_are_undone() {
    simulate(4, async |sim, [client]| {
        let flows = sim.serve(Flows::new(&client), async |sim, flow, _| {
            let sim = &sim;
            let a = flow.step("a", |once| sim.call("a", once, full()));
            let b = flow
                .step("b", |once| async move {
                    let answer = sim.call("b", once, Ok(2)).await;
                    sim.clock.sleep(Duration::from_secs(3)).await;
                    answer
                })
                .undo(|once, _| sim.call("undo b", once, Ok(0)));
            tokio::try_join!(a, b).map(|(a, b)| a + b)
        });
        assert_eq!(flows.run(TRIP, "t1", 7).await, undone());
        assert_eq!(sim.names(), ["a", "b", "b", "undo b"], "the dropped step is settled first");
        assert_eq!(sim.tokens()["b"], 1);
    });
}

#[test]
fn a_worker_that_was_cut_off_cannot_write_after_another_took_over() {
    simulate(5, async |sim, [one, other, caller]| {
        let serve = |client: &Client, result: u32, pause: u64| {
            sim.serve(Flows::new(client), move |sim, flow, _| async move {
                let drawn = flow.step("draw", |_| async {
                    sim.clock.sleep(Duration::from_secs(pause)).await;
                    Ok::<_, StepError<String>>(result)
                });
                let drawn = drawn.await?;
                flow.step("use", |_| async { Ok::<_, StepError<String>>(drawn) }).await
            })
        };
        let _first = serve(&one, 1, 25);
        let flows = sim.start(&caller, 0).await;
        sim.until(|| sim.has("steps/t1/draw")).await;
        sim.world.suspend(CLIENT);
        let _second = serve(&other, 2, 10);
        sim.clock.sleep(Duration::from_secs(35)).await;
        sim.world.wake(CLIENT);
        assert_eq!(flows.run(TRIP, "t1", 0).await, Ok(FlowOutcome::Done(2)));
        sim.clock.sleep(Duration::from_secs(60)).await;
        assert_eq!(sim.keys(), ["flows/ended/t1"]);
    });
}

/// The second worker has a function with the new step `check`, which applies to the flows that had not begun
/// `pay` without it. The third worker must find the same ones, whether `check` was saved or not.
#[test]
fn a_step_can_be_inserted_before_one_that_has_begun() {
    simulate(15, async |sim, [one, two, three, caller]| {
        let serve = |client: &Client, is_changed: bool| {
            sim.serve(Flows::new(client), move |sim, flow, _| async move {
                let check = async {
                    let checks = is_changed && flow.has_change("check");
                    if checks {
                        flow.value("check", sim.clock.sleep(SECOND)).await;
                    }
                    Ok(u32::from(checks))
                };
                let pay = flow.step("pay", |_| async { sim.answer(10) });
                tokio::try_join!(check, pay).map(|(checked, paid)| checked + paid)
            })
        };
        let _first = serve(&one, false);
        sim.clock.sleep(SECOND).await;
        let flows = Flows::new(&caller);
        flows.start(TRIP, "older", 0).await.unwrap();
        sim.until(|| sim.has("steps/older/pay")).await;
        sim.world.crash(CLIENT);

        let _second = serve(&two, true);
        sim.clock.sleep(2 * TTL_DEFAULT).await;
        flows.start(TRIP, "checked", 0).await.unwrap();
        sim.until(|| sim.has("steps/checked/check")).await;
        flows.start(TRIP, "checking", 0).await.unwrap();
        sim.until(|| sim.has("steps/checking/pay")).await;
        assert!(!sim.has("steps/checking/check") && !sim.has("steps/older/check"));
        sim.world.crash(CLIENT + 1);

        sim.is_up.store(true, Relaxed);
        let _third = serve(&three, true);
        for (id, expected) in [("older", 10), ("checked", 11), ("checking", 11)] {
            assert_eq!(flows.run(TRIP, id, 0).await, Ok(FlowOutcome::Done(expected)), "{id}");
        }
    });
}

#[test]
fn a_flow_waits_for_time_for_keys_and_for_other_flows() {
    simulate(7, async |sim, [client, other]| {
        let inner = async |_, count| if count == 0 { Err("none".to_owned()) } else { Ok(count + 1) };
        let reader = client.clone();
        let flows = sim.serve(Flows::new(&client).serve(INNER, inner), move |_, flow, count| {
            let reader = reader.clone();
            async move {
                flow.sleep("night", Duration::from_secs(60)).await;
                let permit = flow.wait_for("permit", "permits/1").await;
                let Ok(read) = flow.step("read", |_| reader.get("permits/1")).await;
                assert_eq!(read.value.unwrap().value, permit);
                let inner = flow.call("inner", INNER, &count).await?;
                Ok(inner + permit.len() as u32)
            }
        });
        let begun = sim.clock.now();
        let caller = flows.clone();
        let running = sim.clock.spawn("caller", async move { caller.run(TRIP, "t1", 5).await });
        sim.clock.sleep(Duration::from_secs(90)).await;
        assert!(sim.has("steps/t1/permit"), "{:?}", sim.keys());
        other.put("permits/1", "yes").await.committed().unwrap();
        assert_eq!(running.await.unwrap(), Ok(FlowOutcome::Done(9)));
        assert!(sim.clock.now() - begun < Duration::from_secs(95));
        assert_eq!(flows.run(TRIP, "t2", 0).await, Ok(FlowOutcome::Undone("none".to_owned())));
    });
}

#[test]
fn a_flow_that_cannot_be_started_is_refused() {
    const OTHER: Kind<String, u32, String> = Kind::new("other/1");
    simulate(8, async |sim, [client]| {
        let flows = Flows::new(&client);
        let refused = flows.start(TRIP, "a/b", 0).await.unwrap_err();
        assert!(matches!(refused, FlowError::Id(_)), "{refused}");
        let refused = flows.start(OTHER, "t1", "x".repeat(DATA_SIZE_MAX)).await.unwrap_err();
        assert!(matches!(refused, FlowError::Input(_)), "{refused}");
        assert_eq!(sim.keys(), [""; 0]);
        flows.start(TRIP, "t1", 0).await.unwrap();
        let refused = flows.run(OTHER, "t1", String::new()).await.unwrap_err();
        assert_eq!(refused.to_string(), "flow `t1` exists already, with the kind `trip/1`");
    });
}

/// Manner of a node without memory for new keys.
fn without_memory() -> Manner {
    Manner::Refuse(KvError::Denied { reason: "no memory".to_owned() })
}

#[test]
fn a_start_without_an_answer_is_not_called_refused() {
    simulate(16, async |sim, [client]| {
        // Opens a session.
        client.put("x", "").await.committed().unwrap();
        sim.table.set(1, Manner::DoAndSwallow);
        let flows = Flows::new(&client);
        let starting = sim.clock.spawn("caller", async move { flows.start(TRIP, "t1", 0).await });
        sim.until(|| sim.has("active/t1")).await;
        sim.table.set(1, without_memory());
        sim.clock.sleep(Duration::from_secs(30)).await;
        sim.table.heal();
        assert_eq!(starting.await.unwrap(), Ok(()));
    });
}

/// Link on which each message takes 50 ms.
fn far() -> LinkPolicy {
    LinkPolicy { delay_min_us: 50_000, delay_max_us: 50_000, ..LinkPolicy::default() }
}

#[test]
fn a_flow_whose_caller_gives_up_at_its_start_continues_at_once() {
    simulate(20, async |sim, [client]| {
        sim.world.set_default_link(far());
        let flows = Flows::new(&client).serve(TRIP, async |_, count| Ok(count));
        sim.clock.sleep(Duration::from_secs(5)).await;
        // The flow is saved, but the answer is on its way.
        let given_up = sim.clock.timeout(Duration::from_millis(75), flows.run(TRIP, "t1", 0)).await;
        assert!(given_up.is_err());
        assert!(sim.has("claims/t1"));
        sim.clock.sleep(Duration::from_secs(5)).await;
        assert_eq!(sim.keys(), ["flows/ended/t1"]);
    });
}

#[test]
fn a_flow_attempts_to_call_another_one_until_the_store_has_memory() {
    simulate(17, async |sim, [client]| {
        sim.world.set_default_link(far());
        let flows = Flows::new(&client)
            .serve(INNER, async |_, count| Ok(count + 1))
            .serve(TRIP, async |flow, count| flow.call("inner", INNER, &count).await);
        let running = sim.clock.spawn("caller", async move { flows.run(TRIP, "t1", 5).await });
        sim.until(|| sim.has("steps/t1/inner")).await;
        sim.table.set(1, without_memory());
        let before = sim.table.calls(1, "commit");
        sim.until(|| sim.table.calls(1, "commit") > before).await;
        sim.table.heal();
        assert_eq!(running.await.unwrap(), Ok(FlowOutcome::Done(6)));
    });
}

#[test]
fn a_flow_that_waits_is_dropped_after_an_operator_has_ended_it() {
    simulate(18, async |sim, [client]| {
        let runs = Arc::new(());
        let serving = Arc::clone(&runs);
        let flows = sim.serve(Flows::new(&client), move |_, flow, _| {
            let run = Arc::clone(&serving);
            async move {
                flow.wait_for("permit", "permits/1").await;
                drop(run);
                Ok(0)
            }
        });
        flows.start(TRIP, "t1", 0).await.unwrap();
        sim.until(|| Arc::strong_count(&runs) == 3).await;
        flows.abandon("t1").await.unwrap();
        sim.until(|| Arc::strong_count(&runs) == 2).await;
    });
}

async fn item(client: &Client, key: &'static str) -> Result<Option<Item>, Refusal> {
    let (keys, what, consistency) = (KeyRange::of_key(key), Wanted::Values, Consistency::Linearizable);
    let page = client.read(ReadRequest { keys, at: None, limit: 1, what, consistency }).await?;
    Ok(page.items.into_iter().next())
}

#[test]
fn an_effect_in_the_store_happens_once_with_its_answer() {
    simulate(9, async |sim, [client]| {
        let store = client.clone();
        let flows = sim.serve(Flows::new(&client), move |_, flow, count| {
            let (client, receipts) = (store.clone(), Receipts::new(&store, "stock-receipts"));
            async move {
                let effect = || async {
                    let stock = item(&client, "stock").await?;
                    let modified = stock.as_ref().map_or(0, |stock| stock.modified);
                    let text = stock.and_then(|stock| stock.value).unwrap_or_else(|| "9".into());
                    let stock: u32 = std::str::from_utf8(&text).unwrap().parse().unwrap();
                    let left = stock.checked_sub(count);
                    let left = left.ok_or_else(|| StepError::Failed("sold out".to_owned()))?;
                    let take = Transaction::default()
                        .when(Condition::equal("stock", Test::Modified(modified)))
                        .then(Operation::put("stock", left.to_string()));
                    Ok::<_, StepError<String>>((take, left))
                };
                flow.step("take", |once| receipts.attempt(once, effect)).await
            }
        });
        // Answers are lost, and requests are performed late.
        for (id, expected) in
            [("t1", Ok(6)), ("t2", Ok(3)), ("t3", Ok(0)), ("t4", Err("sold out".to_owned()))]
        {
            sim.table.set(1, Manner::Chaos);
            let healing = sim.clone();
            drop(sim.clock.spawn("healing", async move {
                healing.clock.sleep(Duration::from_secs(8)).await;
                healing.table.heal();
            }));
            let outcome = flows.run(TRIP, id, 3).await.unwrap();
            let expected = expected.map_or_else(FlowOutcome::Undone, FlowOutcome::Done);
            assert_eq!(outcome, expected, "{id}");
        }
    });
}

#[test]
fn a_worker_that_stops_hands_over_at_once() {
    simulate(10, async |sim, [one, other, caller]| {
        sim.world.set_default_link(LinkPolicy {
            delay_min_us: 100,
            delay_max_us: 300,
            ..LinkPolicy::default()
        });
        let serve = |client: &Client, succeeds: bool| {
            sim.serve(Flows::new(client), move |sim, flow, count| async move {
                flow.step("a", |_| async { if succeeds { Ok(count) } else { sim.answer(count) } }).await
            })
        };
        let first = serve(&one, false);
        let flows = sim.start(&caller, 5).await;
        sim.clock.sleep(SECOND).await;
        let _second = serve(&other, true);
        sim.clock.sleep(SECOND).await;
        let begun = sim.clock.now();
        drop(first);
        assert_eq!(flows.run(TRIP, "t1", 5).await, Ok(FlowOutcome::Done(5)));
        assert!(sim.clock.now() - begun < SECOND);
    });
}

#[test]
fn all_parties_make_a_change_or_none() {
    for is_full in [false, true] {
        simulate(11, async move |sim, [client]| {
            let rooms = [Room::default(), Room { is_full, ..Room::default() }];
            sim.start_parties(&rooms).await;
            let flows = sim.serve_booking(&client, CLIENT);
            sim.clock.sleep(SECOND).await;
            let before = sim.table.calls(1, "commit");
            let outcome = flows.run(BOOK, "b1", ()).await.unwrap();
            let writes = sim.table.calls(1, "commit") - before;
            assert_eq!(
                writes,
                2 + 3 + 2 * 2 + u64::from(is_full),
                "those of the flow, the step and the parties"
            );
            let (expected, decision) = if is_full {
                let reasons = vec![("room21".to_owned(), "full".to_owned())];
                (FlowOutcome::Undone(Aborted { reasons }), Decision::Abort)
            } else {
                (FlowOutcome::Done(()), Decision::Commit)
            };
            assert_eq!(outcome, expected);
            assert_eq!(rooms.map(|room| room.decisions()), [[decision], [decision]]);
            let left: Vec<_> = sim.keys().into_iter().filter(|key| key.starts_with("flows/")).collect();
            assert_eq!(left, ["flows/ended/b1"], "the decision is removed");
            sim.clock.sleep(2 * TTL_DEFAULT).await;
        });
    }
}

#[test]
fn a_change_that_the_function_no_longer_waits_for_is_not_made() {
    simulate(19, async |sim, [client]| {
        let rooms = [Room::default(), Room::default()];
        sim.start_parties(&rooms).await;
        // The second party has prepared the change, but its answer is on its way when the other step fails.
        let slow = LinkPolicy { delay_min_us: 300_000, delay_max_us: 300_000, ..LinkPolicy::default() };
        sim.world.set_link(21, CLIENT, slow);
        let shared = (parties(&sim.services(CLIENT), ""), rooms[1].clone(), sim.clone());
        let flows = Flows::new(&client).serve(BOOK, move |flow: Flow, ()| {
            let (parties, room, sim) = shared.clone();
            async move {
                let (room, sim) = (&room, &sim);
                let pay = flow.step("pay", |_| async move {
                    sim.until(|| room.has_prepared()).await;
                    let reasons = vec![("bank".to_owned(), "too little money".to_owned())];
                    Err::<(), _>(StepError::Failed(Aborted { reasons }))
                });
                tokio::try_join!(flow.commit("rooms", &parties), pay).map(drop)
            }
        });
        let outcome = flows.run(BOOK, "b1", ()).await.unwrap();
        assert!(
            matches!(&outcome, FlowOutcome::Undone(aborted) if aborted.reasons.len() == 1),
            "{outcome:?}"
        );
        assert_eq!(rooms.map(|room| room.decisions()), [[Decision::Abort], [Decision::Abort]]);
    });
}

/// One party is never reached, or needs too long for its part. The worker dies after the flow has ended.
#[test]
fn a_decision_is_removed_after_all_parties_have_recorded_it() {
    for is_slow in [false, true] {
        simulate(14, async move |sim, [one, other]| {
            let rooms = [Room::default(), Room { time: Duration::from_secs(20), ..Room::default() }];
            sim.start_parties(if is_slow { &rooms } else { &rooms[..1] }).await;
            let flows = sim.serve_booking(&one, CLIENT);
            let expected = match flows.run(BOOK, "b1", ()).await.unwrap() {
                FlowOutcome::Done(()) if is_slow => [vec![Decision::Commit], vec![Decision::Commit]],
                FlowOutcome::Undone(Aborted { reasons }) if !is_slow && reasons[0].0 == "room21" => {
                    [vec![Decision::Abort], Vec::new()]
                }
                other => panic!("{other:?}"),
            };
            let is_left = || sim.keys().iter().any(|key| key.starts_with("flows/decisions/"));
            assert_eq!(is_left(), is_slow, "the slow party has not recorded it yet");
            sim.world.crash(CLIENT);
            let _other = Flows::new(&other).serve(TRIP, async |_, _| Ok(0));
            sim.clock.sleep(3 * TTL_DEFAULT).await;
            assert!(!is_left());
            assert_eq!(rooms.map(|room| room.decisions()), expected);
        });
    }
}

#[test]
fn a_dead_coordinator_blocks_no_party_for_longer_than_a_lease() {
    simulate(12, async |sim, [one, other]| {
        let rooms = [Room::default(), Room::default()];
        sim.start_parties(&rooms).await;
        // The second party cannot answer, so the decision waits.
        sim.world.set_link(21, CLIENT, LinkPolicy { cut: true, ..LinkPolicy::default() });
        let _first = sim.serve_booking(&one, CLIENT);
        sim.clock.sleep(SECOND).await;
        Flows::new(&other).start(BOOK, "b1", ()).await.unwrap();
        sim.until(|| rooms[0].has_prepared()).await;
        let prepared = sim.clock.now();
        sim.world.crash(CLIENT);
        sim.until(|| !rooms[0].decisions().is_empty()).await;
        assert!(sim.clock.now() - prepared < TTL_DEFAULT + Duration::from_secs(2));
        // Whoever runs the flow later obeys the decision.
        let flows = sim.serve_booking(&other, CLIENT + 1);
        let outcome = flows.run(BOOK, "b1", ()).await.unwrap();
        assert_eq!(outcome, FlowOutcome::Undone(Aborted { reasons: Vec::new() }));
        let decisions = rooms.map(|room| room.decisions()).concat();
        assert!(decisions.iter().all(|decision| *decision == Decision::Abort), "{decisions:?}");
        let left: Vec<_> = sim.keys().into_iter().filter(|key| key.starts_with("flows/")).collect();
        assert_eq!(left, ["flows/ended/b1"]);
    });
}

/// The first worker stops while the parties vote. By then the slower step has ended as well, so that it would
/// win the race in the next run.
#[test]
fn parties_get_the_same_request_from_the_next_worker_after_a_race() {
    simulate(26, async |sim, [one, other]| {
        let rooms = [Room::default(), Room::default()];
        sim.start_parties(&rooms).await;
        // The first worker does not reach the second party.
        sim.world.set_link(CLIENT, 21, LinkPolicy { cut: true, ..LinkPolicy::default() });
        let serve = |client: &Client, number: u64| {
            let shared = (sim.clock.clone(), sim.services(number));
            Flows::new(client).serve(BOOK, move |flow: Flow, ()| {
                let (clock, services) = shared.clone();
                async move {
                    let mut slow = pin!(flow.value("slow", clock.sleep(SECOND)));
                    let is_quick = tokio::select! {
                        biased;
                        () = &mut slow => false,
                        () = flow.value("quick", async {}) => true,
                    };
                    let parties = parties(&services, if is_quick { "quick" } else { "slow" });
                    let commit = flow.commit("rooms", &parties);
                    if is_quick { tokio::join!(commit, slow).0 } else { commit.await }
                }
            })
        };
        let first = serve(&one, CLIENT);
        sim.clock.sleep(SECOND).await;
        Flows::new(&other).start(BOOK, "b1", ()).await.unwrap();
        sim.until(|| sim.has("steps/b1/slow") && rooms[0].has_prepared()).await;
        let flows = serve(&other, CLIENT + 1);
        drop(first);
        assert_eq!(flows.run(BOOK, "b1", ()).await, Ok(FlowOutcome::Done(())));
        let requests = rooms.map(|room| room.requests.lock().unwrap().clone()).concat();
        assert!(
            requests.len() >= 2 && requests.iter().all(|request| *request == requests[0]),
            "{requests:?}"
        );
    });
}

#[test]
fn steps_of_many_flows_share_a_write_and_each_keeps_its_fence() {
    const COUNT: usize = 100;
    simulate(1, |sim, [worker, caller]| async move {
        let gate = Arc::new(tokio::sync::SetOnce::new());
        let opened = Arc::clone(&gate);
        let _worker = sim.serve(Flows::new(&worker), move |sim, flow, _| {
            let opened = Arc::clone(&opened);
            async move {
                let first = |_| async { StepResult::Ok(*opened.wait().await) };
                flow.step("first", first).await?;
                sim.calls.lock().unwrap().push(("after", flow.id().to_owned()));
                pending().await
            }
        });
        let flows = sim.start(&caller, 0).await;
        for number in 2..=COUNT {
            flows.start(TRIP, format!("t{number}"), 0).await.unwrap();
        }
        sim.clock.sleep(SECOND).await;
        // The worker does not notice this until it writes.
        let fenced = caller.commit(Transaction::default().then(Operation::put("flows/claims/t7", ""))).await;
        let fenced = fenced.committed().unwrap().revision;
        gate.set(1).unwrap();
        sim.clock.sleep(SECOND / 10).await;

        let (steps, _) = caller.read_all(KeyRange::of_prefix("flows/steps/"), Wanted::Keys).await.unwrap();
        let mut saved = BTreeMap::<u64, usize>::new();
        for step in steps.iter().filter(|step| step.modified > fenced) {
            assert_ne!(step.key, "flows/steps/t7/first");
            *saved.entry(step.modified).or_default() += 1;
        }
        assert_eq!((saved.len(), saved.values().sum::<usize>()), (3, COUNT - 1), "{saved:?}");
        let calls = sim.calls.lock().unwrap().clone();
        assert_eq!(calls.len(), COUNT - 1);
        assert!(calls.iter().all(|(_, id)| id != "t7"));
    });
}
