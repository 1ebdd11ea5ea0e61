//! Flows at real nodes and over their HTTP port, with a worker in this process.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use kv_client::flows::{Flow, Flows, Kind, StepError};
use serde_json::{Value, json};

use crate::support::cluster::on_cluster;
use crate::support::http::request;
use crate::support::process::{Client, address, free_ports, single};

const ORDER: Kind<u32, u32, String> = Kind::new("order/1");

/// Returns the JSON in the last line of an answer.
fn body(answer: &str) -> Value {
    let body = answer.trim_end().rsplit('\n').next().unwrap();
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {answer}"))
}

#[tokio::test]
async fn flows_are_started_read_and_cancelled_over_http() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let http = address(port).to_string();
    let _node = single(port, folder.path()).args(["--http", &http]).spawn().unwrap();
    client.put(port, "k", "v").await;
    let store = kv_client::Client::connect([address(port).to_string()]).await.unwrap();
    let _flows = Flows::new(&store).serve(ORDER, async |flow: Flow, count: u32| {
        if count == 0 {
            flow.sleep("nap", Duration::from_secs(3_600)).await;
        }
        Ok(count * 2)
    });
    let send = async |method, path: &str, input| request(&client, port, method, path, input).await;
    let (status, started) = send("PUT", "/flows/o1?kind=order/1", "4").await;
    assert_eq!((status, body(&started)), (200, json!({"id": "o1", "state": "waiting"})), "{started}");
    let (status, result) = send("GET", "/flows/o1/result?wait=10s", "").await;
    assert_eq!((status, body(&result)), (200, json!(8)), "{result}");
    assert_eq!(body(&send("PUT", "/flows/o1?kind=order/1", "4").await.1)["state"], "exists");
    for (method, path, input, status, part) in [
        ("PUT", "/flows/o1?kind=order/1", "5", 409, "with another input"),
        ("PUT", "/flows/o1", "5", 400, "`kind` is missing"),
        ("PUT", "/flows/o2?kind=order/1", "five", 400, "the body is not JSON"),
        ("PUT", "/flows/a%2Fb?kind=order/1", "5", 400, "which names must not have"),
        ("GET", "/flows/o3", "", 404, "there is no flow o3"),
        ("GET", "/flows?state=late", "", 400, "`late` is not a state"),
        ("DELETE", "/flows", "", 400, "select the flows"),
        ("POST", "/flows/o1/cancel", "", 409, "the flow has ended"),
        ("POST", "/flows/o1/retry", "", 409, "the flow has ended"),
    ] {
        let (found, answer) = send(method, path, input).await;
        assert!(found == status && answer.contains(part), "{method} {path}: {found}{answer}");
    }

    for id in ["s1", "s2"] {
        assert_eq!(send("PUT", &format!("/flows/{id}?kind=order/1"), "0").await.0, 200);
    }
    let (_, cancelled) = send("POST", "/flows/s1/cancel?reason=closed+early", "").await;
    assert_eq!(body(&cancelled), json!({"id": "s1", "state": "undoing"}));
    let (status, result) = send("GET", "/flows/s1/result?wait=10s", "").await;
    assert_eq!((status, &body(&result)["reason"]), (409, &json!("closed early")), "{result}");
    let (_, cancelled) = send("DELETE", "/flows?kind=order/1", "").await;
    assert!(
        cancelled.contains(r#"{"id":"s2","state":"undoing"}"#) && !cancelled.contains("s1"),
        "{cancelled}"
    );
    assert_eq!(send("GET", "/flows/s2/result?wait=10s", "").await.0, 409);
    let (_, all) = send("GET", "/flows?all&state=done", "").await;
    assert!(all.contains(r#""id":"o1""#) && !all.contains(r#""id":"s1""#), "{all}");
    assert_eq!(body(&send("GET", "/flows/o1", "").await.1)["state"], "done");
}

/// Returns the lines of a page of flows, and where the next one begins.
fn page(answer: &str) -> (Vec<Value>, Option<&str>) {
    let (head, lines) = answer.split_once("\r\n\r\n").unwrap();
    let next = head.lines().find_map(|line| line.strip_prefix("kv-next: "));
    (lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect(), next)
}

#[tokio::test]
async fn flows_come_in_pages_and_those_that_are_stuck_continue() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let http = address(port).to_string();
    let _node = single(port, folder.path()).args(["--http", &http]).spawn().unwrap();
    client.put(port, "k", "v").await;
    let store = kv_client::Client::connect([address(port).to_string()]).await.unwrap();
    let is_up = Arc::new(AtomicBool::new(false));
    let up = Arc::clone(&is_up);
    let flows = Flows::new(&store).serve(ORDER, move |flow: Flow, count| {
        let up = Arc::clone(&up);
        async move {
            if count == 0 {
                flow.sleep("nap", Duration::from_secs(3_600)).await;
            }
            let stuck = || StepError::<String>::Stuck("no route".to_owned());
            flow.step("pay", |_| async { if up.load(Relaxed) { Ok(count) } else { Err(stuck()) } }).await
        }
    });
    for (id, count) in [("a b", 0), ("s1", 1), ("s2", 2)] {
        flows.start(ORDER, id, count).await.unwrap();
    }
    for id in ["s1", "s2"] {
        flows.ended(id).await.unwrap();
    }
    flows.submit("other/1", "z", &Bytes::from_static(b"\xf6")).await.unwrap();
    let get = async |path: &str| request(&client, port, "GET", path, "").await;
    while !get("/flows/a%20b").await.1.contains("wakes_ms") {}

    let (mut from, mut ids) = (String::new(), Vec::new());
    loop {
        let (_, answer) = get(&format!("/flows?limit=1{from}")).await;
        let (flows, next) = page(&answer);
        assert_eq!(flows.len(), 1, "{answer}");
        ids.push(flows[0]["id"].as_str().unwrap().to_owned());
        let Some(next) = next else { break };
        from = format!("&from={next}");
    }
    assert_eq!(ids, ["a b", "z", "s1", "s2"]);
    let (_, answer) = get("/flows?from=ended%2Fs2").await;
    let (last, next) = page(&answer);
    assert_eq!((&last[0]["id"], &last[0]["step"], next), (&json!("s2"), &json!("pay"), None));
    for (path, part) in [("/flows?limit=0", "from 1 to 500"), ("/flows?from=s2", "not the place of a flow")] {
        let (status, answer) = get(path).await;
        assert!(status == 400 && answer.contains(part), "{path}: {status}{answer}");
    }

    is_up.store(true, Relaxed);
    let (_, retried) = request(&client, port, "POST", "/flows/s1/retry", "").await;
    assert_eq!(body(&retried), json!({"id": "s1", "state": "waiting"}));
    assert_eq!(body(&get("/flows/s1/result?wait=10s").await.1), 1);
}

#[test]
fn a_step_stops_when_its_claim_is_deleted_and_the_flow_goes_on() {
    on_cluster(1, 3, async |cluster| {
        let store = cluster.library();
        let (begun, mut attempts) = tokio::sync::mpsc::unbounded_channel();
        let flows = Flows::new(&store).serve(ORDER, move |flow: Flow, _| {
            let begun = begun.clone();
            let attempt = move |_| {
                let (answer, answered) = tokio::sync::oneshot::channel();
                begun.send(answer).unwrap();
                async { Ok::<u32, StepError<String>>(answered.await.unwrap()) }
            };
            async move { flow.step("work", attempt).await }
        });
        flows.start(ORDER, "o", 0).await.unwrap();
        let first = attempts.recv().await.unwrap();

        assert!(store.delete("flows/claims/o").await.committed().unwrap().existed);
        let second = cluster.runtime(1).timeout(Duration::from_millis(200), attempts.recv()).await;
        assert!(first.is_closed());
        second.unwrap().unwrap().send(7).unwrap();
        flows.ended("o").await.unwrap();
    });
}
