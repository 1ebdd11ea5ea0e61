//! Rows of the comparison: what is measured on a new cluster, and what it must reach.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use kv_bench::message::{RangeRequest, RangeResponse};
use kv_bench::usage::Mark;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::fan_out::FanOut;
use crate::handshakes::Handshaker;
use crate::keys::{end_of, fill};
use crate::load::{self, Measured};
use crate::report::{Bar, Figure};
use crate::requests::{Caller, Heart, OBJECT_COUNT, OBJECT_SIZE, OBJECTS, Request};
use crate::watches::{Watches, own_prefix, watch};

/// Part of the comparison that has a cluster of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Row {
    Requests,
    Heartbeats,
    List,
    LongList,
    Watches,
    FanOut,
    Events,
    Handshakes,
    Memory,
}

/// Kinds and sizes of the loads.
#[derive(Clone, Copy, Debug)]
pub struct Loads<'a> {
    /// Duration of each load.
    pub time: Duration,
    /// Number of other objects beside those of heartbeats.
    pub others: u64,
    pub requests: &'a [Request],
    /// Numbers of callers with which each kind of request is measured.
    pub callers: &'a [u64],
}

impl Row {
    /// Measures this row.
    pub async fn measure(self, cluster: &Cluster, loads: Loads<'_>) -> Result<Vec<Figure>> {
        match self {
            Self::Requests => requests(cluster, loads).await,
            Self::Heartbeats => heartbeats(cluster, loads).await,
            Self::List => list(cluster).await,
            Self::LongList => long_list(cluster).await,
            Self::Watches => watches(cluster, loads).await,
            Self::FanOut => fan_out(cluster, loads).await,
            Self::Events => events(cluster, loads).await,
            Self::Handshakes => handshakes(cluster, loads).await,
            Self::Memory => memory(cluster).await,
        }
    }
}

async fn requests(cluster: &Cluster, loads: Loads<'_>) -> Result<Vec<Figure>> {
    fill(cluster, OBJECTS, OBJECT_COUNT, OBJECT_SIZE).await?;
    let members = cluster.members().await?;
    let mut figures = Vec::new();
    for &request in loads.requests {
        for &count in loads.callers {
            let mut callers = Vec::new();
            for seed in 1..=count {
                callers.push(Caller::new(members.clone(), request, seed).await?);
            }
            let bar = match (request, count) {
                // etcd renews in its leader's memory. Ours commits a renewal, so that it holds after a failover.
                (Request::Renewal, 1) => Bar::Baseline,
                (_, ..64) => Bar::AtLeast(1.5),
                _ => Bar::AtLeast(3.0),
            };
            let measured = load::run(&cluster.nodes, callers, loads.time).await?;
            figures.extend(figures_of(&format!("{}, {count} in flight", request.title()), bar, &measured));
        }
    }
    Ok(figures)
}

async fn heartbeats(cluster: &Cluster, loads: Loads<'_>) -> Result<Vec<Figure>> {
    fill(cluster, OBJECTS, loads.others, OBJECT_SIZE).await?;
    let members = cluster.members().await?;
    let mut hearts = Vec::new();
    for number in 0..HEARTS {
        let nodes = (number as u64..HEART_NODES).step_by(HEARTS);
        hearts.push(tokio::spawn(Heart::new(members.clone(), nodes)));
    }
    let mut ready = Vec::new();
    for heart in hearts {
        ready.push(heart.await??);
    }
    let measured = load::run(&cluster.nodes, ready, loads.time).await?;
    let what = format!("heartbeats, {HEARTS} in flight, {} other objects", loads.others);
    let mut figures = figures_of(&what, Bar::AtLeast(3.5), &measured);
    figures.push(memory_figure(cluster, &what, Bar::None)?);
    Ok(figures)
}

async fn fan_out(cluster: &Cluster, loads: Loads<'_>) -> Result<Vec<Figure>> {
    let client = FanOut::open(cluster, 100, 100).await?;
    let measured = load::run(&cluster.nodes, vec![client], loads.time).await?;
    let what = "put that 10,000 watchers receive";
    let mut figures = figures_of(what, Bar::AtLeast(1.0), &measured);
    figures.push(memory_figure(cluster, what, Bar::None)?);
    Ok(figures)
}

async fn events(cluster: &Cluster, loads: Loads<'_>) -> Result<Vec<Figure>> {
    let client = FanOut::open(cluster, 1_000, 1).await?;
    let measured = load::run(&cluster.nodes, vec![client], loads.time).await?;
    Ok(figures_of("put that 1,000 connections receive", Bar::AtLeast(1.0), &measured))
}

async fn handshakes(cluster: &Cluster, loads: Loads<'_>) -> Result<Vec<Figure>> {
    let (address, certificate) = cluster.secure_port().context("the cluster has no TLS")?;
    let clients = vec![Handshaker::new(address, certificate)?; 64];
    let measured = load::run(&cluster.nodes, clients, loads.time).await?;
    Ok(figures_of("TLS handshake, 64 in flight", Bar::AtLeast(1.0), &measured))
}

/// Returns the figures of a closed loop. `bar` is for its requests per second.
fn figures_of(what: &str, bar: Bar, measured: &Measured) -> Vec<Figure> {
    let Measured { per_s, p50_ms, p99_ms, nodes_cpu_us, busiest_cpu_us, foreign_cpu_percent } = measured;
    eprintln!(
        "  {what}: {per_s:.0}/s, p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms, others {foreign_cpu_percent:.0} % of a core"
    );
    vec![
        Figure::new(format!("{what}: per second"), bar, *per_s),
        Figure::new(format!("{what}: p99, ms"), Bar::None, *p99_ms),
        Figure::new(format!("{what}: processor time of three nodes, µs"), Bar::None, *nodes_cpu_us),
        Figure::new(format!("{what}: processor time of the busiest thread, µs"), Bar::None, *busiest_cpu_us),
    ]
}

fn memory_figure(cluster: &Cluster, what: &str, bar: Bar) -> Result<Figure> {
    let what = format!("{what}: memory of the largest node, MB");
    let largest_mb = cluster.nodes.largest_mb()?;
    eprintln!("  {what}: {largest_mb:.0}");
    Ok(Figure::new(what, bar, largest_mb))
}

async fn list(cluster: &Cluster) -> Result<Vec<Figure>> {
    fill(cluster, OBJECTS, OBJECT_COUNT, 1_024).await?;
    time_lists(cluster, OBJECTS, OBJECT_COUNT, "1 KiB").await
}

async fn long_list(cluster: &Cluster) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (prefix, count) in [("/few/", OBJECT_COUNT), ("/many/", 10 * OBJECT_COUNT)] {
        fill(cluster, prefix, count, 64).await?;
        figures.extend(time_lists(cluster, prefix, count, "64 B").await?);
    }
    Ok(figures)
}

/// Lists objects as an apiserver does: in pages, all at the revision of the first one.
async fn time_lists(cluster: &Cluster, prefix: &'static str, total: u64, size: &str) -> Result<Vec<Figure>> {
    let members = cluster.members().await?;
    let mut times = Vec::new();
    let mark = Mark::now(&cluster.nodes.pids())?;
    for _ in 0..LISTS {
        let (begun, mut count) = (Instant::now(), 0);
        let range_end = end_of(prefix);
        let mut request =
            RangeRequest { key: prefix.into(), range_end, limit: 500, ..RangeRequest::default() };
        loop {
            let page: RangeResponse = members.ask("/etcdserverpb.KV/Range", &request).await?;
            count += page.kvs.len() as u64;
            let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
            ensure!(page.count as u64 == total - count + page.kvs.len() as u64, "{} left", page.count);
            request.key = [last.key.as_ref(), &[0]].concat().into();
            if request.revision == 0 {
                request.revision = page.header.context("the answer has no header")?.revision;
            }
        }
        ensure!(count == total, "{count} objects were listed");
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    let cpu_ms = mark.until_now()?.nodes_cpu_s.iter().sum::<f64>() * 1e3 / f64::from(LISTS);
    times.sort_by(f64::total_cmp);
    let what = format!("list of {total} objects of {size} in pages of 500");
    eprintln!("  {what}: {times:.0?} ms, {cpu_ms:.0} ms of processor time");
    Ok(vec![
        Figure::new(format!("{what}: ms"), Bar::AtMost(1.0), times[times.len() / 2]),
        Figure::new(format!("{what}: processor time of three nodes, ms"), Bar::None, cpu_ms),
    ])
}

async fn watches(cluster: &Cluster, loads: Loads<'_>) -> Result<Vec<Figure>> {
    let watches = Watches::open(cluster, 10, 100, own_prefix).await?;
    let measured = watch(cluster, watches, 500, loads.time).await?;
    let what = "1,000 watches, 500 puts/s";
    eprintln!(
        "  {what}: p99 {:.1} ms, {:.0} % of a core, others {:.0} %",
        measured.p99_ms, measured.nodes_cpu_percent, measured.foreign_cpu_percent
    );
    Ok(vec![
        Figure::new(format!("{what}: p99 until the event, ms"), Bar::Below(50.0), measured.p99_ms),
        Figure::new(
            format!("{what}: processor time of three nodes, % of a core"),
            Bar::AtMost(1.0),
            measured.nodes_cpu_percent,
        ),
    ])
}

async fn memory(cluster: &Cluster) -> Result<Vec<Figure>> {
    fill(cluster, OBJECTS, OBJECT_COUNT, 4_096).await?;
    let _watches = Watches::open(cluster, 10, 20, own_prefix).await?;
    sleep(SETTLE_TIME).await;
    let what = format!("{OBJECT_COUNT} objects of 4 KiB, 200 watches");
    Ok(vec![memory_figure(cluster, &what, Bar::AtMost(0.5))?])
}

/// Number of heartbeats in flight.
const HEARTS: usize = 256;
/// Number of objects that they renew.
const HEART_NODES: u64 = 10_000;
/// Number of times that all objects are listed. The median counts.
const LISTS: u32 = 3;
/// Time between the last write and the look at the memory.
const SETTLE_TIME: Duration = Duration::from_secs(3);
