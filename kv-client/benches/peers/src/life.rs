//! Measurements outside of the load: start, idle cluster, restart, and loss of the leader.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use nix::sys::signal::Signal;
use serde::Serialize;
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::store::{Store, Target, value};
use kv_bench::usage::Mark;

/// Measurement in the life of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Moment {
    /// Time from the start of empty nodes to the first committed write, in milliseconds.
    ColdStartMs,
    /// Resident memory of the largest node when new and idle, in MB.
    IdleMb,
    /// Processor use of the busiest node when new and idle, in percent of a core.
    IdleCpuPercent,
    /// Resident memory of the largest node after all keys were written once, in MB.
    FilledMb,
    /// Time from the start of nodes with all keys to the first committed write, in milliseconds.
    RestartMs,
    /// Time from kill -9 of the leader to the first committed write that started later, in milliseconds.
    KillMs,
    /// The same after SIGSTOP, which gives no sign, like a broken network cable.
    StopMs,
}

/// Runs a step with a separate runtime, so that no task of a contestant's client remains.
pub fn on_runtime<T>(step: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build()?;
    let outcome = runtime.block_on(step);
    runtime.shutdown_timeout(Duration::from_millis(200));
    outcome
}

/// Starts all nodes and waits for the first committed write. Returns the time in milliseconds.
pub fn start(cluster: &mut Cluster<'_>) -> Result<f64> {
    let begun = Instant::now();
    cluster.start_all()?;
    let store = cluster.plan.store();
    let started = on_runtime(async {
        timeout(START_PATIENCE, first_write(&*store, Target::Leader)).await.context("no write was committed")
    });
    cluster.nodes.check()?;
    started?;
    Ok(begun.elapsed().as_secs_f64() * 1e3)
}

/// Returns memory and processor use of an idle cluster.
pub fn idle(cluster: &Cluster<'_>) -> Result<(f64, f64)> {
    std::thread::sleep(IDLE_BEFORE);
    let mark = Mark::now(&cluster.nodes.pids())?;
    std::thread::sleep(IDLE);
    let used = mark.until_now()?;
    let busiest_s = used.nodes_cpu_s.into_iter().fold(0.0, f64::max);
    Ok((cluster.nodes.largest_mb()?, busiest_s / IDLE.as_secs_f64() * 100.0))
}

/// Kills or pauses the leader and waits until another node commits a write. Returns the time in milliseconds,
/// or `None` if that did not happen. Afterwards all nodes run again.
pub fn lose_leader(cluster: &mut Cluster<'_>, signal: Signal) -> Result<Option<f64>> {
    let store: Arc<dyn Store> = cluster.plan.store().into();
    let nodes = cluster.plan.nodes;
    let (leader, took) =
        on_runtime(probe(Arc::clone(&store), nodes, |leader| cluster.nodes.signal(leader, signal)))?;
    if signal == Signal::SIGSTOP {
        cluster.nodes.signal(leader, Signal::SIGCONT)?;
    } else {
        cluster.nodes.kill(leader);
        cluster.start(leader)?;
    }
    let whole = on_runtime(async {
        for node in 0..nodes {
            let write = first_write(&*store, Target::Node(node));
            timeout(HEAL_PATIENCE, write).await.with_context(|| format!("node {} is not back", node + 1))?;
        }
        sleep(AFTER_HEAL).await;
        Ok(())
    });
    cluster.nodes.check()?;
    whole?;
    Ok(took)
}

/// Retries until a write is committed.
async fn first_write(store: &dyn Store, to: Target) {
    let attempt = async || {
        store.prepare().await?;
        let mut session = store.connect(to).await?;
        session.put(PROBE_KEY, probe_value()).await?;
        session.close().await;
        Ok::<_, anyhow::Error>(())
    };
    while !matches!(timeout(ATTEMPT, attempt()).await, Ok(Ok(()))) {
        sleep(BETWEEN_ATTEMPTS).await;
    }
}

/// Committed write of a prober.
struct Write {
    node: usize,
    begun: Instant,
    ended: Instant,
}

/// Runs one writer per node with short timeouts, so that the retries of the client libraries do not affect
/// the result. Then calls `strike` with the leader. Returns the leader, and the time in milliseconds until
/// another node committed a write that started later.
async fn probe(
    store: Arc<dyn Store>,
    nodes: usize,
    strike: impl FnOnce(usize) -> Result<()>,
) -> Result<(usize, Option<f64>)> {
    let writes: Arc<Mutex<Vec<Write>>> = Arc::default();
    let is_over = Arc::new(AtomicBool::new(false));
    for node in 0..nodes {
        let (store, writes, is_over) = (Arc::clone(&store), Arc::clone(&writes), Arc::clone(&is_over));
        tokio::spawn(async move {
            let key = format!("{PROBE_KEY}{node}");
            let (mut session, mut failed) = (None, 0);
            while !is_over.load(Ordering::Relaxed) {
                if session.is_none() || failed >= PROBE_FAILURES_MAX {
                    let connected = timeout(PROBE_CONNECT, store.connect(Target::Node(node))).await;
                    session = connected.ok().and_then(Result::ok);
                    failed = 0;
                }
                if let Some(session) = &mut session {
                    let begun = Instant::now();
                    let put = timeout(PROBE_PATIENCE, session.put(&key, probe_value())).await;
                    if matches!(put, Ok(Ok(()))) {
                        let ended = Instant::now();
                        let mut writes = writes.lock().unwrap_or_else(PoisonError::into_inner);
                        writes.push(Write { node, begun, ended });
                        failed = 0;
                    } else {
                        failed += 1;
                    }
                }
                sleep(PROBE_PAUSE).await;
            }
        });
    }
    sleep(PROBE_BEFORE).await;
    if writes.lock().unwrap_or_else(PoisonError::into_inner).is_empty() {
        bail!("no write was committed before the leader was lost");
    }
    // Ask for the leader now, since it may have changed after the probers started.
    let leader = store.leader().await?;
    let before = Instant::now();
    strike(leader)?;
    // A write that started in between may still have been served by the old leader.
    let struck = Instant::now();
    let first = loop {
        sleep(BETWEEN_ATTEMPTS).await;
        let first = {
            let writes = writes.lock().unwrap_or_else(PoisonError::into_inner);
            let later = writes.iter().filter(|write| write.begun > struck && write.node != leader);
            later.map(|write| write.ended).min()
        };
        if first.is_some() || struck.elapsed() > LOSS_PATIENCE {
            break first;
        }
    };
    is_over.store(true, Ordering::Relaxed);
    Ok((leader, first.map(|first| (first - before).as_secs_f64() * 1e3)))
}

fn probe_value() -> Bytes {
    value(PROBE_KEY, 256, 1)
}

/// Number of threads for the clients.
const WORKERS: usize = 2;
const PROBE_KEY: &str = "probe";
/// Time limit for a start and the first write.
const START_PATIENCE: Duration = Duration::from_secs(90);
/// Time limit for one attempt of a first write.
const ATTEMPT: Duration = Duration::from_secs(6);
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(5);
/// Pause until the work of the start is done.
const IDLE_BEFORE: Duration = Duration::from_secs(2);
/// Duration of the idle measurement.
const IDLE: Duration = Duration::from_secs(3);
/// Duration of the writes before the leader is lost.
const PROBE_BEFORE: Duration = Duration::from_millis(1_500);
const PROBE_CONNECT: Duration = Duration::from_millis(1_500);
const PROBE_PATIENCE: Duration = Duration::from_millis(250);
const PROBE_PAUSE: Duration = Duration::from_millis(3);
/// Number of failures after which a prober connects again.
const PROBE_FAILURES_MAX: u32 = 10;
/// Time limit for another node to take over.
const LOSS_PATIENCE: Duration = Duration::from_secs(30);
/// Time limit for the lost leader to return.
const HEAL_PATIENCE: Duration = Duration::from_secs(60);
/// Pause after the leader returned, so that the next loss happens in a quiet cluster.
const AFTER_HEAL: Duration = Duration::from_secs(1);
