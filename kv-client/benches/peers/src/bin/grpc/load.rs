//! Closed loop: each client sends its next request after the answer to the last one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use hdrhistogram::Histogram;
use kv_bench::launcher::Launcher;
use kv_bench::usage::Mark;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Client of a closed loop.
pub trait Client: Send + 'static {
    /// Sends a request, and checks the answer.
    fn ask(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// Result of a load.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    pub per_s: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// Processor time of all nodes for each request, in microseconds.
    pub nodes_cpu_us: f64,
    /// The same for their busiest thread, which bounds the rate on any number of cores.
    pub busiest_cpu_us: f64,
    /// Processor use of all other programs but this one, in percent of a core.
    pub foreign_cpu_percent: f64,
}

/// Runs clients for `time` after a warm-up, and measures them.
///
/// # Errors
/// Fails with the first request that does.
pub async fn run(nodes: &Launcher, clients: Vec<impl Client>, time: Duration) -> Result<Measured> {
    let phase = Arc::new(AtomicU8::new(WARM_UP));
    let mut tasks = JoinSet::new();
    for mut client in clients {
        let phase = Arc::clone(&phase);
        tasks.spawn(async move {
            let mut latencies = latencies();
            loop {
                let (begun, began_in) = (Instant::now(), phase.load(Ordering::Relaxed));
                if began_in == OVER {
                    return Ok::<_, anyhow::Error>(latencies);
                }
                client.ask().await?;
                if began_in == MEASURED {
                    latencies.saturating_record(begun.elapsed().as_micros() as u64);
                }
            }
        });
    }
    sleep(time / 4).await;
    let (mark, begun) = (Mark::now(&nodes.pids())?, Instant::now());
    phase.store(MEASURED, Ordering::Relaxed);
    sleep(time).await;
    phase.store(OVER, Ordering::Relaxed);
    let (used, seconds) = (mark.until_now()?, begun.elapsed().as_secs_f64());
    let mut all = latencies();
    while let Some(client) = tasks.join_next().await {
        all.add(client??)?;
    }
    if all.is_empty() {
        bail!("no request was answered");
    }
    Ok(Measured {
        per_s: all.len() as f64 / seconds,
        p50_ms: all.value_at_quantile(0.5) as f64 / 1e3,
        p99_ms: all.value_at_quantile(0.99) as f64 / 1e3,
        nodes_cpu_us: used.nodes_cpu_s.iter().sum::<f64>() * 1e6 / all.len() as f64,
        busiest_cpu_us: used.busiest_thread_cpu_s * 1e6 / all.len() as f64,
        foreign_cpu_percent: used.foreign_cpu_s / seconds * 100.0,
    })
}

/// Returns an empty histogram of latencies in microseconds.
pub fn latencies() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("1 < LATENCY_US_MAX, and 3 digits are allowed")
}

const WARM_UP: u8 = 0;
const MEASURED: u8 = 1;
const OVER: u8 = 2;
/// Maximum recorded latency in microseconds. Higher ones are recorded as this one.
const LATENCY_US_MAX: u64 = 60_000_000;
