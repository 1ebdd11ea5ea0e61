//! Counts of the requests at this port, and the text of `/metrics`: those counts after the metrics of the
//! node.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper::StatusCode;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::grpc_counts::GrpcCounts;
use super::key_counts::KeyCounts;

/// Requests at this port since its start.
pub(crate) struct Traffic {
    pub(crate) grpc: Arc<GrpcCounts>,
    pub(crate) keys: KeyCounts,
    registry: Registry,
    requests: Family<Answered, Counter>,
    times: Family<Api, Histogram>,
    /// Their series for a successful call of gRPC, which would take long to look up each time.
    usual: OnceLock<(Counter, Histogram)>,
    watches: Gauge,
    memory: Gauge,
}

/// Labels of an answered request. Both have few values.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Answered {
    api: &'static str,
    status: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Api {
    api: &'static str,
}

impl Traffic {
    /// Creates the counts. The metrics of `others` follow them in the text.
    pub(crate) fn new(grpc: GrpcCounts, others: Box<dyn Collector>) -> Self {
        let (requests, watches) = (Family::default(), Gauge::default());
        // From 256 µs to 8.4 s.
        let times = || Histogram::new(exponential_buckets(0.000_256, 2.0, 16));
        let times = Family::new_with_constructor(times as fn() -> Histogram);
        let mut registry = Registry::default();
        registry.register(
            "kv_http_requests",
            "Requests at the HTTP port, by `api` (`v3`, `grpc`, `plain`, `page`, `health`) and `status`. \
             A gRPC call has the status that it would have in JSON",
            requests.clone(),
        );
        registry.register(
            "kv_http_request_seconds",
            "Time to answer a request at the HTTP port, by `api`, without those that wait",
            times.clone(),
        );
        registry.register("kv_http_watches", "Watches at the HTTP port", watches.clone());
        let memory = Gauge::default();
        registry.register(
            "kv_http_memory_bytes",
            "Memory that is charged to the budget of the HTTP port",
            memory.clone(),
        );
        let keys = KeyCounts::default();
        keys.register(&mut registry);
        let grpc = Arc::new(grpc);
        registry.register_collector(Box::new(Arc::clone(&grpc)));
        registry.register_collector(others);
        Self { grpc, keys, registry, requests, times, usual: OnceLock::new(), watches, memory }
    }

    /// Counts an answer. `time` is `None` for a request that may wait for long.
    pub(crate) fn count(&self, api: &'static str, status: StatusCode, time: Option<Duration>) {
        let answered = Answered { api, status: status.as_u16() };
        if let ("grpc", StatusCode::OK, Some(time)) = (api, status, time) {
            let (requests, times) = self.usual.get_or_init(|| {
                (
                    self.requests.get_or_create(&answered).clone(),
                    self.times.get_or_create(&Api { api }).clone(),
                )
            });
            requests.inc();
            return times.observe(time.as_secs_f64());
        }
        self.requests.get_or_create(&answered).inc();
        if let Some(time) = time {
            self.times.get_or_create(&Api { api }).observe(time.as_secs_f64());
        }
    }

    /// Returns the metrics of this port after those of the `node`.
    pub(crate) fn text(&self, mut node: String, watches: usize, memory: usize) -> String {
        self.memory.set(i64::try_from(memory).unwrap_or(i64::MAX));
        self.watches.set(i64::try_from(watches).unwrap_or(i64::MAX));
        match encode(&mut node, &self.registry) {
            Ok(()) => node,
            // Writing to a string does not fail.
            Err(error) => format!("# {error}\n"),
        }
    }
}
