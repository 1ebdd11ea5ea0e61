//! Metrics of the port: each moves by the right amount.

use std::time::Duration;

use prost::Message as _;
use rpc_core::driver::system;

use super::Port;
use super::clients::{KEY, UNKNOWN};
use super::grpc_client::GrpcClient;
use crate::etcd::message::{PutRequest, PutResponse, WatchCreateRequest, WatchRequest, WatchResponse};
use crate::{Access, Address, Tls};

async fn value(port: &Port, series: &str) -> f64 {
    let answer = port.plain("GET", "/metrics", "").await;
    let value = answer.text().lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("{series} is missing")).parse().unwrap()
}

const PUT: &str = r#"grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
const WATCH: &str = r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#;

fn handled(method: &str, code: &str) -> String {
    format!(r#"grpc_server_handled_total{{grpc_code="{code}",{method}}}"#)
}

#[tokio::test]
async fn calls_are_counted_with_their_codes_and_bytes() {
    let port = Port::open().await;
    assert_eq!(
        value(&port, &handled(PUT, "Unavailable")).await,
        0.0,
        "a rate needs the value before a failure"
    );
    let client = GrpcClient::new(&port).await;
    let put = PutRequest { key: "a".into(), value: vec![7; 1_000].into(), ..PutRequest::default() };
    let mut sent = 0;
    for _ in 0..2 {
        sent += 5 + client.call::<PutResponse>("etcdserverpb.KV/Put", &put).await.unwrap().encoded_len();
    }
    client.call::<PutResponse>("etcdserverpb.KV/Put", &PutRequest::default()).await.unwrap_err();
    // JSON is not gRPC.
    assert_eq!(port.etcd("/v3/kv/put", r#"{"key":"YQ=="}"#).await.0, 200);
    for (series, expected) in [
        (format!("grpc_server_started_total{{{PUT}}}"), 3),
        (handled(PUT, "OK"), 2),
        (handled(PUT, "InvalidArgument"), 1),
        (handled(PUT, "Canceled"), 0),
        (format!("grpc_server_handling_seconds_count{{{PUT}}}"), 3),
        (format!(r#"grpc_server_handling_seconds_bucket{{le="+Inf",{PUT}}}"#), 3),
        ("etcd_network_client_grpc_received_bytes_total".to_owned(), 3 * 5 + 2 * put.encoded_len()),
        ("etcd_network_client_grpc_sent_bytes_total".to_owned(), sent),
    ] {
        assert_eq!(value(&port, &series).await, expected as f64, "{series}");
    }
}

#[tokio::test]
async fn a_stream_is_handled_when_its_client_leaves() {
    let (port, runtime) = (Port::open().await, system::runtime(tokio::runtime::Handle::current()));
    let client = GrpcClient::new(&port).await;
    let create = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
    let watch = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
    for (client, code) in
        [(client.clone(), "Canceled"), (client.with("grpc-timeout", "1n"), "DeadlineExceeded")]
    {
        let (requests, mut answers) = client.open("etcdserverpb.Watch/Watch", &watch).await;
        assert!(answers.next::<WatchResponse>().await.unwrap().created);
        assert_eq!(value(&port, &handled(WATCH, code)).await, 0.0, "it is still open");
        drop((requests, answers));
        let ended = async {
            while value(&port, &handled(WATCH, code)).await != 1.0 {
                runtime.sleep(Duration::from_millis(5)).await;
            }
        };
        runtime.timeout(Duration::from_secs(30), ended).await.expect(code);
    }
    assert_eq!(value(&port, &format!("grpc_server_started_total{{{WATCH}}}")).await, 2.0);
}

#[tokio::test]
async fn the_expiry_is_that_of_the_certificate_in_use() {
    let port = Port::with(Default::default(), |config| {
        config.addresses = vec![Address { socket: config.listen, access: Access::Monitoring }];
        config.tls = Some(Tls { certificate: UNKNOWN.into(), key: KEY.into() });
    })
    .await;
    let series = r#"kv_certificate_expiry_timestamp_seconds{file="http_tls_cert"}"#;
    // `openssl x509 -enddate` prints these times.
    assert_eq!(value(&port, series).await, 4_733_510_400.0);
    let expired = Tls { certificate: include_str!("client.expired.pem").into(), key: KEY.into() };
    port.serving.certificate().unwrap().replace(&expired).unwrap();
    assert_eq!(value(&port, series).await, 1_609_459_200.0);
}
