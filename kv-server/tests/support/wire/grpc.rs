//! Helpers of the tests in `wire::grpc`.

use kv_http::testing::message::{PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};

use super::grpc_client::{Failure, GrpcClient, Received};

pub(crate) fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

pub(crate) async fn call<A: prost::Message + Default>(
    client: &GrpcClient,
    method: &str,
    request: &impl prost::Message,
) -> Result<A, Failure> {
    client.call(&format!("etcdserverpb.{method}"), request).await
}

pub(crate) fn create(watch: WatchCreateRequest) -> WatchRequest {
    WatchRequest { create_request: Some(watch), ..WatchRequest::default() }
}

pub(crate) fn watch_of(key: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() }
}

pub(crate) const WATCH: &str = "etcdserverpb.Watch/Watch";

pub(crate) async fn next(answers: &mut Received) -> WatchResponse {
    answers.next().await.unwrap()
}

pub(crate) fn keys(response: &WatchResponse) -> Vec<&[u8]> {
    response.events.iter().map(|event| event.kv.as_ref().unwrap().key.as_ref()).collect()
}
