//! Answers that nobody reads: those of every route and method stay within the budget.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::future::{join_all, select_all};
use hyper::Request;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::json;

use super::budget::charged;
use super::http_client::{Body, Lines};
use super::{Port, Tasks};
use crate::etcd::Method;
use crate::memory::limits::Limits;
use crate::plain;

/// Budget of which answers get 1 MiB.
const MEMORY: usize = 6 << 20;
/// Name of the key, the prefix, the election and the flow.
const NAME: &str = "a";
/// Size in bytes of the large answers, and the number of requests that together need more than the bound.
const ANSWER_SIZE: usize = 240_000;
const REQUEST_COUNT: usize = 12;
const CHARGED_MAX: usize = 2 << 20;

/// Opens a port at which as many routes as possible have large answers.
async fn filled_port() -> Port {
    let port = Port::with(Limits { memory: MEMORY, ..Limits::default() }, |_| ()).await;
    let (_, granted) = port.etcd("/v3/lease/grant", r#"{"ID":1,"TTL":3600}"#).await;
    assert_eq!(granted["ID"], "1");
    let put = |key: String, size: usize| {
        let (key, value) = (BASE64_STANDARD.encode(key), BASE64_STANDARD.encode(vec![b'x'; size]));
        json!({ "request_put": { "key": key, "value": value, "lease": 1 } })
    };
    let long_keys = (0..ANSWER_SIZE / 4_000).map(|number| put(format!("{NAME}/{number:04000}"), 0));
    for puts in
        [vec![put(NAME.into(), ANSWER_SIZE), put(format!("{NAME}/1"), ANSWER_SIZE)], long_keys.collect()]
    {
        for puts in puts.chunks(30) {
            assert_eq!(port.etcd("/v3/kv/txn", &json!({ "success": puts }).to_string()).await.0, 200);
        }
    }
    port
}

/// Connects with HTTP/2, and takes 1,000 bytes of each answer until it is read.
async fn connect(port: &Port) -> SendRequest<Body> {
    let mut builder = Builder::new(Tasks::new(port.runtime.clone()));
    builder.initial_stream_window_size(1_000);
    let (requests, connection) = builder.handshake(TokioIo::new(port.connect().await)).await.unwrap();
    port.runtime.spawn("client", async move { drop(connection.await) });
    requests
}

fn request(method: &str, path: &str, body: &Bytes) -> Request<Body> {
    Request::builder()
        .method(method)
        .uri(format!("http://localhost{path}"))
        .body(body.clone().into())
        .unwrap()
}

/// Returns the bytes that are charged while many such requests are not read.
async fn charged_for(port: &Port, method: &str, path: &str, body: &Bytes) -> usize {
    let mut client = connect(port).await;
    let answers = (0..REQUEST_COUNT).map(|_| Box::pin(client.send_request(request(method, path, body))));
    let _unread = select_all(answers).await;
    // The other requests began with the first one, so they have their answers too after a few more rounds of the node.
    for _ in 0..3 {
        port.put("other", "1").await;
    }
    charged(port).await
}

#[tokio::test]
async fn no_route_has_answers_beyond_the_budget() {
    let port = filled_port().await;
    let others = ["/", "/version", "/metrics", "/health"].map(String::from);
    for route in plain::routes(NAME).into_iter().chain(others) {
        let query = match route.as_str() {
            "/kv/" | "/keys" | "/du" => format!("?prefix={NAME}/"),
            "/history" => format!("?key={NAME}"),
            _ => String::new(),
        };
        let size = charged_for(&port, "GET", &format!("{route}{query}"), &Bytes::new()).await;
        assert!(size <= CHARGED_MAX, "{route}: {size} bytes");
    }
}

#[tokio::test]
async fn no_method_has_answers_beyond_the_budget() {
    let port = filled_port().await;
    let name = BASE64_STANDARD.encode(NAME);
    let range = json!({ "key": name });
    for path in Method::JSON_PATHS {
        let body = match *path {
            "kv/range" | "kv/rangestream" => range.clone(),
            "kv/txn" => json!({ "success": [{ "request_range": range }] }),
            "watch" => json!({ "create_request": { "key": name, "start_revision": 1 } }),
            "lease/timetolive" => json!({ "ID": 1, "keys": true }),
            "election/leader" | "election/observe" => json!({ "name": name }),
            // With one lease, no request waits for another.
            "lock/lock" | "election/campaign" => {
                json!({ "name": BASE64_STANDARD.encode("lock"), "lease": 1 })
            }
            _ => json!({}),
        };
        let size = charged_for(&port, "POST", &format!("/v3/{path}"), &body.to_string().into()).await;
        assert!(size <= CHARGED_MAX, "{path}: {size} bytes");
    }
}

#[tokio::test]
async fn answers_that_have_had_to_wait_are_complete() {
    let port = filled_port().await;
    let body = json!({ "ID": 1, "keys": true }).to_string();
    let du = format!("/du?prefix={NAME}/");
    for (method, path, body) in [("GET", du.as_str(), ""), ("POST", "/v3/lease/timetolive", &body)] {
        let client = connect(&port).await;
        let read = async |_| {
            let answer = client.clone().send_request(request(method, path, &body.to_owned().into())).await;
            Lines::new(answer.unwrap().into_body()).rest().await.len()
        };
        let sizes = join_all((0..4).map(read)).await;
        assert!(sizes.iter().all(|size| *size >= ANSWER_SIZE), "{path}: {sizes:?}");
    }
}
