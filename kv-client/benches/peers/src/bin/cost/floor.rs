//! The floor: hyper answers each call of gRPC with the same key, without any work.

use std::convert::Infallible;
use std::future::ready;

use anyhow::Result;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kv_bench::connection::frame;
use kv_bench::message::{KeyValue, RangeResponse};
use tokio::net::TcpListener;

use crate::doors::VALUE;

/// The allocator of `kv-server`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub async fn serve(address: &str) -> Result<()> {
    let key = KeyValue { key: "cost/0".into(), mod_revision: 1, value: Bytes::from_static(VALUE) };
    let message = frame(&RangeResponse { kvs: vec![key], count: 1, ..RangeResponse::default() })?;
    let listener = TcpListener::bind(address).await?;
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.auto_date_header(false);
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let message = message.clone();
        let service = service_fn(move |request| answer(request, message.clone()));
        tokio::spawn(builder.serve_connection(TokioIo::new(stream), service));
    }
}

async fn answer(
    request: Request<Incoming>,
    message: Bytes,
) -> Result<Response<impl Body<Data = Bytes, Error = Infallible>>> {
    request.into_body().collect().await?;
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let mut response = Response::new(Full::new(message).with_trailers(ready(Some(Ok(trailers)))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}
