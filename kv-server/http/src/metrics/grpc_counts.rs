//! Counts of gRPC calls, with the names and labels of gRPC's own metrics for Go, which etcd exports.
//!
//! The table has a fixed size, so a call takes no lock and no allocation, and each series exists before its first event.
//! Dashboards show open streams as started minus handled calls, so every call that starts is counted as handled once,
//! however it ends.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use hyper::{HeaderMap, Response};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use rpc_core::runtime::{Instant, Runtime};

/// Method of gRPC, as its metrics describe it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GrpcMethod {
    /// Path, as in `/etcdserverpb.KV/Range`.
    pub(crate) path: &'static str,
    /// `unary`, `server_stream` or `bidi_stream`.
    pub(crate) kind: &'static str,
    /// False if the client decides how long a call takes. Such times would only raise alerts.
    pub(crate) is_timed: bool,
}

/// Names of gRPC's status codes, by their numbers.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
const CANCELED: usize = 1;
const UNKNOWN: usize = 2;
const DEADLINE_EXCEEDED: usize = 4;
const RESOURCE_EXHAUSTED: usize = 8;
const INTERNAL: usize = 13;

/// Upper limits of the buckets in microseconds: those of etcd, and three shorter ones.
const LIMITS_US: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000,
];

/// Calls since the start of the port.
#[derive(Debug)]
pub(crate) struct GrpcCounts {
    runtime: Runtime,
    methods: Box<[(GrpcMethod, MethodCounts)]>,
    bytes_received: AtomicU64,
    bytes_sent: AtomicU64,
}

#[derive(Debug, Default)]
struct MethodCounts {
    started: AtomicU64,
    /// Calls that have ended, by code.
    handled: [AtomicU64; CODES.len()],
    /// Calls that took up to each limit, and longer than the one before. The last number has no limit.
    times: [AtomicU64; LIMITS_US.len() + 1],
    time_us: AtomicU64,
}

impl GrpcCounts {
    pub(crate) fn new(runtime: Runtime, methods: impl Iterator<Item = GrpcMethod>) -> Self {
        Self {
            runtime,
            methods: methods.map(|method| (method, MethodCounts::default())).collect(),
            bytes_received: AtomicU64::new(0),
            bytes_sent: AtomicU64::new(0),
        }
    }

    /// Counts the start of a call. `method` is its position among those given to [`GrpcCounts::new`]. A client that
    /// leaves after its `patience` has reached its deadline.
    pub(crate) fn start(
        self: &Arc<Self>,
        method: usize,
        begun: Instant,
        patience: Option<Duration>,
    ) -> OpenCall {
        self.methods[method].1.started.fetch_add(1, Relaxed);
        OpenCall { counts: Arc::clone(self), method, begun, patience, code: None }
    }

    /// Counts bytes in the body of a call.
    pub(crate) fn add_received(&self, size: usize) {
        self.bytes_received.fetch_add(size as u64, Relaxed);
    }
}

/// Call that is counted as handled when this is dropped.
pub(crate) struct OpenCall {
    counts: Arc<GrpcCounts>,
    method: usize,
    begun: Instant,
    patience: Option<Duration>,
    /// Code that was sent; `None` if the client has not waited for it.
    code: Option<usize>,
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let time = self.counts.runtime.now() - self.begun;
        let is_late = self.patience.is_some_and(|patience| time >= patience);
        let code = self.code.unwrap_or(if is_late { DEADLINE_EXCEEDED } else { CANCELED });
        let (method, counts) = &self.counts.methods[self.method];
        counts.handled[code].fetch_add(1, Relaxed);
        if method.is_timed {
            let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
            counts.times[LIMITS_US.partition_point(|limit| *limit < time_us)].fetch_add(1, Relaxed);
            counts.time_us.fetch_add(time_us, Relaxed);
        }
    }
}

/// Body of an answer. If it is that of a gRPC call, it counts its bytes and ends the call.
pub(crate) struct Counted<B> {
    body: B,
    call: Option<OpenCall>,
}

impl<B: Body> Counted<B> {
    /// Wraps the body of the answer to a request, which may be a `call`. An error means that there was no memory even
    /// for a refusal.
    pub(crate) fn reply<E>(
        reply: Result<Response<B>, E>,
        mut call: Option<OpenCall>,
    ) -> Result<Response<Self>, E> {
        if let (Err(_), Some(call)) = (&reply, &mut call) {
            call.code = Some(RESOURCE_EXHAUSTED);
        }
        let (head, body) = reply?.into_parts();
        let mut counted = Self { body, call };
        // A refusal has its status in the headers.
        if counted.body.is_end_stream() {
            counted.end_at_status(&head.headers);
        }
        Ok(Response::from_parts(head, counted))
    }

    fn end_at_status(&mut self, headers: &HeaderMap) {
        // Most answers have one header and one trailer, and a search is faster than hashing the name.
        if self.call.is_some()
            && let Some((_, status)) = headers.iter().find(|(name, _)| name.as_str() == "grpc-status")
        {
            let code = status.to_str().ok().and_then(|code| code.parse().ok());
            self.end(code.filter(|code| *code < CODES.len()).unwrap_or(UNKNOWN));
        }
    }

    fn end(&mut self, code: usize) {
        if let Some(mut call) = self.call.take() {
            call.code = Some(code);
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Counted<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let next = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match &next {
            Some(Ok(frame)) => {
                if let (Some(call), Some(data)) = (&self.call, frame.data_ref()) {
                    call.counts.bytes_sent.fetch_add(data.len() as u64, Relaxed);
                }
                if let Some(trailers) = frame.trailers_ref() {
                    self.end_at_status(trailers);
                }
            }
            // Clients report this code for a stream that is reset, or that ends without a status.
            Some(Err(_)) | None => self.end(INTERNAL),
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl GrpcMethod {
    fn labels(&self) -> [(&'static str, &'static str); 3] {
        let (service, method) = self.path[1..].split_once('/').expect("a path has a service and a method");
        [("grpc_method", method), ("grpc_service", service), ("grpc_type", self.kind)]
    }
}

impl Collector for GrpcCounts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut family = encoder.encode_descriptor(
            "grpc_server_started",
            "gRPC calls that have started, by `grpc_service`, `grpc_method` and `grpc_type`",
            None,
            MetricType::Counter,
        )?;
        for (method, counts) in &self.methods {
            let count = counts.started.load(Relaxed);
            family.encode_family(&method.labels())?.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
        }

        let mut family = encoder.encode_descriptor(
            "grpc_server_handled",
            "gRPC calls that have ended, also by `grpc_code`. A call whose client leaves is `Canceled`, \
             or `DeadlineExceeded` at its deadline",
            None,
            MetricType::Counter,
        )?;
        for (method, counts) in &self.methods {
            let [name, service, kind] = method.labels();
            for (code, count) in CODES.into_iter().zip(&counts.handled) {
                let labels = [("grpc_code", code), name, service, kind];
                family
                    .encode_family(&labels)?
                    .encode_counter::<NoLabelSet, _, u64>(&count.load(Relaxed), None)?;
            }
        }

        let help = "Time of unary gRPC calls, except `Lock` and `Campaign`, which wait for other clients. \
             Methods outside the service `KV` appear with their first call";
        let mut family =
            encoder.encode_descriptor("grpc_server_handling_seconds", help, None, MetricType::Histogram)?;
        for (method, counts) in &self.methods {
            // Most of the others are never called, and each has 17 series.
            let is_in_use = method.path.starts_with("/etcdserverpb.KV/") || counts.started.load(Relaxed) > 0;
            if method.is_timed && is_in_use {
                let limits = LIMITS_US.into_iter().map(seconds).chain([f64::INFINITY]);
                let buckets: Vec<_> =
                    limits.zip(counts.times.iter().map(|count| count.load(Relaxed))).collect();
                let count = buckets.iter().map(|(_, count)| count).sum();
                let sum = seconds(counts.time_us.load(Relaxed));
                family
                    .encode_family(&method.labels())?
                    .encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
            }
        }

        for (name, help, count) in [
            (
                "etcd_network_client_grpc_received_bytes",
                "Bytes in messages from gRPC clients, with the 5 bytes before each",
                &self.bytes_received,
            ),
            (
                "etcd_network_client_grpc_sent_bytes",
                "Bytes in messages to gRPC clients, with the 5 bytes before each",
                &self.bytes_sent,
            ),
        ] {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            metric.encode_counter::<NoLabelSet, _, u64>(&count.load(Relaxed), None)?;
        }
        Ok(())
    }
}

fn seconds(us: u64) -> f64 {
    us as f64 / 1e6
}
