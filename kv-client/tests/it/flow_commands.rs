//! `flow`, over real UDP on loopback.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use kv_client::Client;
use kv_client::flows::{Flow, FlowOutcome, Flows, Kind, Schedule, StepError};
use rpc_core::driver::system;
use serde_json::json;

use crate::support::command::Real;

const TRIP: Kind<u32, u32, String> = Kind::new("trip/1");

#[tokio::test]
async fn an_operator_sees_a_stuck_flow_and_continues_it() {
    let real = Real::start();
    let client = Client::connect([&real.endpoint]).await.unwrap();
    let is_repaired = Arc::new(AtomicBool::new(false));
    let repaired = Arc::clone(&is_repaired);
    let flows = Flows::new(&client).serve(TRIP, move |flow: Flow, count: u32| {
        let is_repaired = Arc::clone(&repaired);
        async move {
            flow.step("seats", |_| async { Ok::<_, StepError<String>>(count) }).await?;
            let beds = |_| async {
                match is_repaired.load(Ordering::Relaxed) {
                    true => Ok(count * 2),
                    false => Err(StepError::<String>::Stuck("the hotel has lost its books".to_owned())),
                }
            };
            flow.step("beds", beds).await
        }
    });
    let reason = "step `beds`: the hotel has lost its books";
    for id in ["t1", "t2"] {
        let stuck = flows.run(TRIP, id, 4).await.unwrap();
        assert!(matches!(&stuck, FlowOutcome::Stuck(stuck) if stuck.to_string() == reason), "{stuck:?}");
    }

    let list = real.run(&["flow", "list"]).await;
    let lines: Vec<Vec<&str>> = list.text().lines().map(|line| line.split('\t').collect()).collect();
    assert_eq!([&lines[0][..3], &lines[1][..3]], [["t1", "trip/1", "stuck"], ["t2", "trip/1", "stuck"]]);
    assert_eq!(lines[0][4], reason);
    let show = real.run(&["flow", "show", "t1"]).await;
    assert!(show.text().starts_with(&format!("flow t1 of trip/1 is stuck: {reason}\nstarted 2")), "{show:?}");
    assert!(show.text().contains("  seats  done after "), "{show:?}");
    let trace = show.text().lines().last().unwrap().rsplit(' ').next().unwrap();
    assert_eq!(real.run(&["trace", trace]).await.code, Some(0), "{show:?}");
    let show = real.run(&["flow", "show", "t1", "--output", "json"]).await.json();
    assert_eq!([&show["state"], &show["step"]], ["stuck", "beds"]);
    assert_eq!([&show["steps"][0]["state"], &show["steps"][1]["state"]], ["done", "running"]);

    is_repaired.store(true, Ordering::Relaxed);
    assert_eq!(real.run(&["flow", "retry", "t1"]).await.text(), "flow t1 continues\n");
    // The answer was *stuck* until now.
    let ended = loop {
        let outcome = flows.run(TRIP, "t1", 4).await.unwrap();
        if !matches!(outcome, FlowOutcome::Stuck(_)) {
            break outcome;
        }
    };
    assert_eq!(ended, FlowOutcome::Done(8));
    let done = real.run(&["flow", "show", "t1", "--output", "json"]).await.json();
    assert_eq!([&done["state"], &done["result"], &done["steps"]], [&json!("done"), &json!(8), &json!([])]);

    let again = real.run(&["flow", "retry", "t1"]).await;
    assert_eq!(
        (again.code, &*again.stderr),
        (Some(4), "kv-client: flow t1 is not changed: the flow has ended\n")
    );
    assert_eq!(real.run(&["flow", "abandon", "t2"]).await.text(), "flow t2 is abandoned\n");
    assert_eq!(real.run(&["flow", "list"]).await.text(), "");
    let outcome = flows.run(TRIP, "t2", 4).await.unwrap();
    assert!(matches!(&outcome, FlowOutcome::Stuck(stuck) if stuck.to_string() == reason), "{outcome:?}");
    let missing = real.run(&["flow", "show", "t3"]).await;
    assert_eq!((missing.code, &*missing.stderr), (Some(3), "kv-client: there is no flow t3\n"));
}

#[tokio::test]
async fn an_operator_learns_what_it_means_to_settle_a_step_and_does_it() {
    let real = Real::start();
    let client = Client::connect([&real.endpoint]).await.unwrap();
    let flows = Flows::new(&client).serve(TRIP, async |flow: Flow, _: u32| {
        let silent = |_| async { Err::<u32, _>(StepError::<String>::Retry("no answer".to_owned())) };
        flow.step("pay now", silent).await
    });
    flows.start(TRIP, "t1", 4).await.unwrap();
    let explained = loop {
        let explained = real.run(&["flow", "settle", "t1", "pay now"]).await;
        if explained.code == Some(0) {
            break explained;
        }
    };
    let text = explained.text();
    assert!(text.starts_with("the outcome of step pay now is not known"), "{explained:?}");
    assert!(text.contains("flow settle t1 'pay now' --no-effect\n"), "{explained:?}");
    let bad = real.run(&["flow", "settle", "t1", "pay now", "--took-effect", "eight"]).await;
    assert_eq!(bad.code, Some(2), "{bad:?}");
    let settled = real.run(&["flow", "settle", "t1", "pay now", "--took-effect", "8"]).await;
    assert_eq!(settled.text(), "flow t1 continues after step pay now\n");
    assert_eq!(flows.run(TRIP, "t1", 4).await, Ok(FlowOutcome::Done(8)));
    let missing = real.run(&["flow", "settle", "t1", "fly"]).await;
    assert_eq!(missing.code, Some(3), "{missing:?}");
}

#[tokio::test]
async fn flows_are_started_found_and_cancelled_by_commands() {
    let real = Real::start();
    let client = Client::connect([&real.endpoint]).await.unwrap();
    let _flows = Flows::new(&client)
        .serve(TRIP, async |flow: Flow, count: u32| {
            if count == 0 {
                flow.sleep("nap", Duration::from_secs(3_600)).await;
            }
            if count < 9 { Ok(count * 2) } else { Err("too many".to_owned()) }
        })
        .every("daily/report", Schedule::cron("30 6 * * *").unwrap(), async |_: Flow, _| Ok::<_, String>(()));
    let start = async |id, input| real.run(&["flow", "start", "trip/1", id, input]).await;
    assert_eq!(start("t1", "4").await.text(), "flow t1 is started\n");
    let result = real.run(&["flow", "result", "t1", "--wait", "10s"]).await;
    assert_eq!((result.code, result.text()), (Some(0), "8\n"));
    assert_eq!(start("t1", "4").await.text(), "flow t1 was started before, with the same input\n");
    start("t1", "5").await.says(4, "flow `t1` exists already, with another input");
    start("t2", "five").await.says(2, "the input is not JSON");
    start("a/b", "5").await.says(2, "which names must not have");
    assert_eq!(start("t9", "9").await.code, Some(0));
    let failed = real.run(&["flow", "result", "t9", "--wait", "10s"]).await;
    failed.says(4, "flow t9 has no result, because it is undone: \"too many\"");
    real.run(&["flow", "result", "t3"]).await.says(3, "there is no flow t3");

    assert_eq!(start("t0", "0").await.code, Some(0));
    let words = |text: &str| -> Vec<String> {
        text.lines().map(|line| line.split('\t').take(3).collect::<Vec<_>>().join(" ")).collect()
    };
    let sleeping = ["flow", "list", "--state", "sleeping"];
    while real.run(&sleeping).await.text().is_empty() {}
    real.run(&["flow", "result", "t0"]).await.says(4, "flow t0 has no result, because it is sleeping");
    let list = real.run(&["flow", "list"]).await;
    assert_eq!(words(list.text()), ["t0 trip/1 running", "daily/report daily/report scheduled"]);
    assert!(list.text().contains("Z\tsleeps in step `nap`\n"), "{list:?}");
    let all = real.run(&["flow", "list", "--all", "--kind", "trip/1"]).await;
    assert_eq!(words(all.text()), ["t0 trip/1 running", "t1 trip/1 done", "t9 trip/1 undone"]);
    let json = real.run(&["flow", "list", "--text", "t0", "--output", "json"]).await.json();
    assert_eq!([&json["state"], &json["sleeps_in"]], ["running", "nap"]);
    real.run(&["flow", "list", "--state", "late"]).await.says(2, "`late` is not a state of a flow");

    real.run(&["flow", "cancel"]).await.says(2, "needs either ids, or options");
    let cancelled = real.run(&["flow", "cancel", "--kind", "trip/1", "--reason", "closed"]).await;
    assert_eq!(cancelled.text(), "flow t0 is being undone\n");
    let result = real.run(&["flow", "result", "t0", "--wait", "10s"]).await;
    result.says(4, "flow t0 has no result, because it is abandoned: closed");
    real.run(&["flow", "cancel", "t0"]).await.says(4, "flow t0 is not changed: the flow has ended");

    assert_eq!(real.run(&["flow", "start", "tirp/1", "typo", "4"]).await.code, Some(0));
    let cancelled = real.run(&["flow", "cancel", "typo"]).await;
    assert_eq!(cancelled.text(), "flow typo is cancelled and has ended: it had nothing to undo\n");
    real.run(&["flow", "result", "typo"]).await.says(4, "because it is abandoned: an operator cancelled");
}

/// Log of this process.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_function_that_blocks_its_thread_is_named_in_the_log() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
    // With only one dispatcher, tracing caches the interest of the thread that first reaches an event: another test's.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let _logged = tracing::subscriber::set_default(subscriber);
    let real = Real::start();
    let client = Client::connect([&real.endpoint]).await.unwrap();
    let (_unblock, blocked) = mpsc::channel::<()>();
    let blocked = Arc::new(Mutex::new(blocked));
    let flows = Flows::new(&client).serve(TRIP, move |flow: Flow, count: u32| {
        let blocked = Arc::clone(&blocked);
        async move {
            let think = |_| async {
                let _ = blocked.lock().unwrap().recv_timeout(Duration::from_millis(1_100));
                Ok::<_, StepError<String>>(count)
            };
            flow.step("think", think).await
        }
    });
    assert_eq!(flows.run(TRIP, "t1", 4).await, Ok(FlowOutcome::Done(4)));
    let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let expected = "the function of a flow blocked its thread flow=\"t1\" step=\"think\"";
    assert!(log.contains(expected), "{log}");
}

/// The node and the caller run on the thread of the test. With the count 0 or 1, a step blocks its thread: at once, or after a request.
#[tokio::test]
async fn a_function_that_blocks_one_of_several_threads_holds_up_no_other_flow() {
    let real = Real::start();
    let threads = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let endpoint = real.endpoint.clone();
    let client = threads.spawn(async move { Client::connect([&endpoint]).await }).await.unwrap().unwrap();
    let (blocks, mut blocked) = tokio::sync::mpsc::unbounded_channel();
    let reader = client.clone();
    let worker = Flows::new(&client).serve(TRIP, move |flow: Flow, count: u32| {
        let (blocks, reader) = (blocks.clone(), reader.clone());
        async move {
            let think = |_| async {
                if count == 1 {
                    reader.get("key").await.unwrap();
                }
                if count < 2 {
                    let (unblock, unblocked) = mpsc::channel::<()>();
                    blocks.send(unblock).unwrap();
                    let _ = unblocked.recv();
                }
                Ok::<_, StepError<String>>(count)
            };
            flow.step("think", think).await
        }
    });
    let caller = Client::connect([&real.endpoint]).await.unwrap();
    let (flows, clock) = (Flows::new(&caller), system::runtime(tokio::runtime::Handle::current()));
    let mut outcomes = Vec::new();
    for round in 0..10 {
        flows.start(TRIP, format!("blocked-{round}"), round % 2).await.unwrap();
        let _unblock = blocked.recv().await;
        let other = flows.run(TRIP, format!("other-{round}"), 2);
        outcomes.push(clock.timeout(Duration::from_secs(20), other).await);
    }
    drop(worker);
    threads.shutdown_background();
    assert_eq!(outcomes, vec![Ok(Ok(FlowOutcome::Done(2))); 10]);
}
