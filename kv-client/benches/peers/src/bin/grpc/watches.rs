//! Watches on prefixes of their own, and the time until they report a put.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use h2::SendStream;
use hdrhistogram::Histogram;
use kv_bench::connection::{Answers, frame};
use kv_bench::message::{Done, PutRequest, WatchCreate, WatchRequest, WatchResponse};
use kv_bench::usage::Mark;
use prost::bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::cluster::Cluster;
use crate::keys::{end_of, key, value};
use crate::load::latencies;
use crate::requests::OBJECT_SIZE;

/// Open watches.
pub struct Watches {
    /// Streams that have some of them each.
    pub streams: Vec<(SendStream<Bytes>, Answers)>,
    count: u64,
}

/// Result of the load.
#[derive(Clone, Copy, Debug)]
pub struct Watched {
    pub p99_ms: f64,
    pub nodes_cpu_percent: f64,
    pub foreign_cpu_percent: f64,
}

impl Watches {
    /// Opens `each` watches on each of some streams, which have a connection each. `what` returns the keys of
    /// the watch with a number.
    pub async fn open(
        cluster: &Cluster,
        streams: usize,
        each: u64,
        what: fn(u64) -> WatchCreate,
    ) -> Result<Self> {
        let mut opened = Self { streams: Vec::new(), count: 0 };
        for connection in cluster.connect(streams).await? {
            let (mut sending, mut answers) = connection.stream("/etcdserverpb.Watch/Watch").await?;
            for _ in 0..each {
                let create = what(opened.count);
                sending.send_data(frame(&WatchRequest { create: Some(create) })?, false)?;
                opened.count += 1;
            }
            for _ in 0..each {
                let answer: Option<WatchResponse> = answers.next().await?;
                ensure!(answer.is_some_and(|answer| answer.created), "a watch was not created");
            }
            opened.streams.push((sending, answers));
        }
        Ok(opened)
    }
}

/// Returns a watch on a prefix that no other one has.
pub fn own_prefix(watch: u64) -> WatchCreate {
    let prefix = prefix(watch);
    WatchCreate { range_end: end_of(&prefix), key: prefix.into() }
}

fn prefix(watch: u64) -> String {
    format!("/watched/{watch:04}/")
}

/// Puts keys below the prefixes in turn, and measures the time from the request for a put to its event.
pub async fn watch(cluster: &Cluster, watches: Watches, puts_per_s: u64, time: Duration) -> Result<Watched> {
    let (seen, begun) = (Arc::new(AtomicU64::new(0)), Instant::now());
    let mut readers = JoinSet::new();
    for (sending, mut answers) in watches.streams {
        let seen = Arc::clone(&seen);
        readers.spawn(async move {
            let mut latencies = latencies();
            // The stream would end without it.
            let _sending = sending;
            while let Some(answer) = answers.next::<WatchResponse>().await? {
                ensure!(!answer.canceled, "a watch was canceled");
                for event in answer.events {
                    let put = event.kv.context("an event has no key")?.value;
                    let sent_us = put.first_chunk().map_or(0, |stamp| u64::from_be_bytes(*stamp));
                    if sent_us == u64::MAX {
                        return Ok::<_, anyhow::Error>(latencies);
                    }
                    latencies.saturating_record((begun.elapsed().as_micros() as u64).saturating_sub(sent_us));
                    seen.fetch_add(1, Ordering::Relaxed);
                }
            }
            anyhow::bail!("a stream of watches ended")
        });
    }
    let members = cluster.members().await?;
    let put = |number: u64, stamp: u64| {
        let members = members.clone();
        async move {
            let key = key(&prefix(number % watches.count), number);
            let put = PutRequest { key, value: value(stamp, OBJECT_SIZE), prev_kv: false };
            members.ask::<Done>("/etcdserverpb.KV/Put", &put).await
        }
    };
    let mut ticks = interval(Duration::from_secs(1) / puts_per_s as u32);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mark = Mark::now(&cluster.nodes.pids())?;
    let (mut writes, puts) = (JoinSet::new(), time.as_secs() * puts_per_s);
    for number in 0..puts {
        ticks.tick().await;
        writes.spawn(put(number, begun.elapsed().as_micros() as u64));
    }
    let used = mark.until_now()?;
    while let Some(write) = writes.join_next().await {
        write??;
    }
    let all_seen = async {
        while seen.load(Ordering::Relaxed) < puts {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(EVENTS_TIME_MAX, all_seen).await.context("not all puts were reported")?;
    // One watch of each stream ends its reader.
    let each = watches.count / readers.len() as u64;
    for stream in 0..readers.len() as u64 {
        put(stream * each, u64::MAX).await?;
    }
    let mut all: Histogram<u64> = latencies();
    while let Some(reader) = readers.join_next().await {
        all.add(reader??)?;
    }
    ensure!(all.len() == puts, "{} events for {puts} puts", all.len());
    let seconds = time.as_secs_f64();
    Ok(Watched {
        p99_ms: all.value_at_quantile(0.99) as f64 / 1e3,
        nodes_cpu_percent: used.nodes_cpu_s.iter().sum::<f64>() / seconds * 100.0,
        foreign_cpu_percent: used.foreign_cpu_s / seconds * 100.0,
    })
}

/// Time limit for the last events.
const EVENTS_TIME_MAX: Duration = Duration::from_secs(10);
