//! Rows of the comparison: what is measured on a new cluster, and what it must reach.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use peers::usage::Mark;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::keys::{end_of, fill};
use crate::load::{self, Measured};
use crate::message::{RangeRequest, RangeResponse};
use crate::report::{Bar, Figure};
use crate::requests::{Getter, Heart, OBJECT_SIZE, OBJECTS, Putter, Walk};
use crate::watches::{Watches, watch};

/// Part of the comparison that has a cluster of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Row {
    Puts,
    Gets,
    Heartbeats,
    List,
    Watches,
    Memory,
}

/// Sizes of the loads.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// Duration of each load.
    pub time: Duration,
    /// Number of other objects beside those of heartbeats.
    pub others: u64,
}

impl Row {
    /// Measures this row.
    pub async fn measure(self, cluster: &Cluster, sizes: Sizes) -> Result<Vec<Figure>> {
        match self {
            Self::Puts => puts(cluster, sizes).await,
            Self::Gets => gets(cluster, sizes).await,
            Self::Heartbeats => heartbeats(cluster, sizes).await,
            Self::List => list(cluster).await,
            Self::Watches => watches(cluster, sizes).await,
            Self::Memory => memory(cluster).await,
        }
    }
}

async fn puts(cluster: &Cluster, sizes: Sizes) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for clients in [16, 64, 256] {
        let clients_of = |connections: Vec<_>| connections.into_iter().zip(1..);
        let putters = clients_of(cluster.connect(clients).await?)
            .map(|(connection, state)| Putter { connection, keys: Walk { state, count: OBJECT_COUNT } });
        let measured = load::run(cluster, putters.collect(), sizes.time).await?;
        figures.extend(figures_of(&format!("puts, {clients} clients"), &measured));
    }
    Ok(figures)
}

async fn gets(cluster: &Cluster, sizes: Sizes) -> Result<Vec<Figure>> {
    fill(cluster, OBJECTS, OBJECT_COUNT, OBJECT_SIZE).await?;
    let getters = cluster.connect(64).await?.into_iter().zip(1..);
    let getters =
        getters.map(|(connection, state)| Getter { connection, keys: Walk { state, count: OBJECT_COUNT } });
    let measured = load::run(cluster, getters.collect(), sizes.time).await?;
    Ok(figures_of("linearizable gets, 64 clients", &measured))
}

async fn heartbeats(cluster: &Cluster, sizes: Sizes) -> Result<Vec<Figure>> {
    fill(cluster, OBJECTS, sizes.others, OBJECT_SIZE).await?;
    let connections = cluster.connect(HEART_CONNECTIONS).await?;
    let mut hearts = Vec::new();
    for number in 0..HEARTS {
        let connection = connections[number % connections.len()].clone();
        let nodes = (number as u64..HEART_NODES).step_by(HEARTS);
        hearts.push(tokio::spawn(async move { Heart::new(connection, nodes).await }));
    }
    let mut ready = Vec::new();
    for heart in hearts {
        ready.push(heart.await??);
    }
    let measured = load::run(cluster, ready, sizes.time).await?;
    Ok(figures_of(&format!("heartbeats, {HEARTS} in flight, {} other objects", sizes.others), &measured))
}

fn figures_of(what: &str, measured: &Measured) -> Vec<Figure> {
    let Measured { per_s, p50_ms, p99_ms, nodes_cpu_us, foreign_cpu_percent } = measured;
    eprintln!(
        "  {what}: {per_s:.0}/s, p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms, others {foreign_cpu_percent:.0} % of a core"
    );
    vec![
        Figure::new(format!("{what}: per second"), Bar::AtLeast(2.0), *per_s),
        Figure::new(format!("{what}: p99, ms"), Bar::None, *p99_ms),
        Figure::new(format!("{what}: processor time of three nodes, µs"), Bar::None, *nodes_cpu_us),
    ]
}

/// Lists objects as an apiserver does: in pages, all at the revision of the first one.
async fn list(cluster: &Cluster) -> Result<Vec<Figure>> {
    fill(cluster, OBJECTS, OBJECT_COUNT, 1_024).await?;
    let connections = cluster.connect(1).await?;
    let connection = connections.first().context("there is no connection")?;
    let mut times = Vec::new();
    let mark = Mark::now(&cluster.pids())?;
    for _ in 0..LISTS {
        let (begun, mut count) = (Instant::now(), 0);
        let range_end = end_of(OBJECTS);
        let mut request = RangeRequest { key: OBJECTS.into(), range_end, limit: 500, revision: 0 };
        loop {
            let page: RangeResponse = connection.ask("/etcdserverpb.KV/Range", &request).await?;
            count += page.kvs.len() as u64;
            let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
            ensure!(page.count as u64 == OBJECT_COUNT - count + page.kvs.len() as u64, "{} left", page.count);
            request.key = [last.key.as_ref(), &[0]].concat().into();
            if request.revision == 0 {
                request.revision = page.header.context("the answer has no header")?.revision;
            }
        }
        ensure!(count == OBJECT_COUNT, "{count} objects were listed");
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    let cpu_ms = mark.until_now()?.nodes_cpu_s.iter().sum::<f64>() * 1e3 / f64::from(LISTS);
    times.sort_by(f64::total_cmp);
    let what = format!("list of {OBJECT_COUNT} objects of 1 KiB in pages of 500");
    eprintln!("  {what}: {times:.0?} ms, {cpu_ms:.0} ms of processor time");
    Ok(vec![
        Figure::new(format!("{what}: ms"), Bar::AtMost(1.0), times[times.len() / 2]),
        Figure::new(format!("{what}: processor time of three nodes, ms"), Bar::None, cpu_ms),
    ])
}

async fn watches(cluster: &Cluster, sizes: Sizes) -> Result<Vec<Figure>> {
    let watches = Watches::open(cluster, 10, 100).await?;
    let measured = watch(cluster, watches, 500, sizes.time).await?;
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
    let watches = Watches::open(cluster, 10, 20).await?;
    sleep(SETTLE_TIME).await;
    let largest_mb = cluster.largest_mb()?;
    drop(watches);
    let what = format!("{OBJECT_COUNT} objects of 4 KiB, 200 watches: memory of the largest node, MB");
    eprintln!("  {what}: {largest_mb:.0}");
    Ok(vec![Figure::new(what, Bar::AtMost(1.0), largest_mb)])
}

const OBJECT_COUNT: u64 = 100_000;
/// Number of heartbeats in flight.
const HEARTS: usize = 256;
/// Number of objects that they renew.
const HEART_NODES: u64 = 10_000;
/// An apiserver sends all heartbeats over one connection to each node. There may be some apiservers.
const HEART_CONNECTIONS: usize = 3;
/// Number of times that all objects are listed. The median counts.
const LISTS: u32 = 3;
/// Time between the last write and the look at the memory.
const SETTLE_TIME: Duration = Duration::from_secs(3);
