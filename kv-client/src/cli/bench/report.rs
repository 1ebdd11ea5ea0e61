//! Report of a run, as text and as JSON.

use std::time::Duration;

use serde::Serialize;

use super::tally::{Latencies, Tally};
use super::unknown::Settled;
use super::usage::{NodeUsed, Used};
use super::watch_latency::Watched;

/// Result of a run, and its JSON. Latencies are those of committed writes and answered reads.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    #[serde(flatten)]
    settings: Settings,
    seconds: f64,
    ops_per_s: f64,
    committed: u64,
    not_committed: u64,
    unknown: u64,
    resolved: Settled,
    reads: u64,
    reads_failed: u64,
    /// Reason of the last failed request.
    failure: Option<String>,
    /// Longest time without a committed write, for runs that write.
    commit_gap_max_ms: Option<f64>,
    put_latency_us: Option<Latencies>,
    get_latency_us: Option<Latencies>,
    /// First request of each connection, if there are several connections.
    first: Option<First>,
    watches: Option<Watches>,
    #[serde(flatten)]
    used: Used,
    /// Processor time of all nodes, divided by the number of successful requests.
    processor_us_per_request: Option<f64>,
    /// Number of bytes that all nodes received, divided by the total size of the committed values. Only for
    /// large values.
    copies: Option<f64>,
}

/// Arguments that the report repeats.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Settings {
    pub(super) clients: u32,
    pub(super) connections: u32,
    pub(super) rate: Option<u32>,
    pub(super) value_size: u32,
    pub(super) keys: u64,
}

/// Requests that were sent at the same time before the load.
#[derive(Debug, Serialize)]
struct First {
    answered: u64,
    failed: u64,
    unknown: u64,
    resolved: Settled,
    latency_us: Option<Latencies>,
}

/// Committed puts, as reported by watches.
#[derive(Debug, Serialize)]
struct Watches {
    count: u64,
    #[serde(rename = "told")]
    reported: u64,
    missing: u64,
    /// Time from the answer to a put until the watch reported it.
    delay_us: Option<Latencies>,
}

/// Measurements of a run.
pub(super) struct Measured {
    pub(super) settings: Settings,
    pub(super) elapsed: Duration,
    pub(super) tally: Tally,
    pub(super) resolved: Settled,
    pub(super) first: Option<(Tally, Settled)>,
    pub(super) watched: Option<Watched>,
    pub(super) used: Used,
    pub(super) failure: Option<String>,
}

impl Report {
    pub(super) fn new(measured: Measured) -> Self {
        let Measured { settings, elapsed, tally, resolved, first, watched, used, failure } = measured;
        let (committed, reads) = (tally.puts.len(), tally.gets.len());
        let seconds = elapsed.as_secs_f64();
        let value_bytes = (committed + resolved.committed) * u64::from(settings.value_size);
        let per =
            |sum: Option<u64>, count: u64| sum.filter(|_| count > 0).map(|sum| sum as f64 / count as f64);
        Self {
            settings,
            seconds,
            ops_per_s: (committed + reads) as f64 / seconds,
            committed,
            not_committed: tally.not_committed,
            unknown: resolved.count(),
            resolved,
            reads,
            reads_failed: tally.unread,
            failure,
            commit_gap_max_ms: (committed > 0).then_some(tally.gap_max.as_micros() as f64 / 1_000.0),
            put_latency_us: Latencies::of(&tally.puts),
            get_latency_us: Latencies::of(&tally.gets),
            first: first.map(|(tally, resolved)| First::new(&tally, resolved)),
            watches: watched.map(|watched| Watches {
                count: watched.watches,
                reported: watched.delays.len(),
                missing: watched.missing,
                delay_us: Latencies::of(&watched.delays),
            }),
            processor_us_per_request: per(used.sum(|node| node.processor_ms), committed + reads)
                .map(|ms| ms * 1_000.0),
            copies: per(used.sum(|node| node.bytes_received), value_bytes)
                .filter(|_| settings.value_size >= COPIES_VALUE_SIZE),
            used,
        }
    }

    /// Returns whether the outcome of a write is still unknown.
    pub(super) fn is_unresolved(&self) -> bool {
        self.resolved.unresolved > 0 || self.first.as_ref().is_some_and(|first| first.resolved.unresolved > 0)
    }

    /// Returns whether any request of the load succeeded.
    pub(super) fn is_served(&self) -> bool {
        self.committed + self.reads > 0
    }

    /// Returns the report as text of at most 80 columns.
    pub(super) fn text(&self) -> String {
        let mut lines = self.latencies();
        if let Some(First { answered, failed, unknown, .. }) = self.first {
            lines.push(format!("first requests: {answered} answered, {failed} failed, {unknown} unknown"));
        }
        lines.push(format!(
            "writes: {} committed, {} not committed, {} unknown",
            self.committed, self.not_committed, self.unknown
        ));
        if self.reads + self.reads_failed > 0 {
            lines.push(format!("reads: {} answered, {} failed", self.reads, self.reads_failed));
        }
        if self.unknown > 0 {
            let Settled { committed, rolled_back, unknowable, unresolved } = self.resolved;
            lines.push(format!(
                "unknown writes, resolved: {committed} committed, {rolled_back} rolled back, \
                 {unknowable} lost, {unresolved} open"
            ));
        }
        if let Some(Watches { count, reported, missing, .. }) = self.watches {
            lines.push(format!("changes: {reported} told by {count} watches, {missing} missing"));
        }
        if let Some(gap) = self.commit_gap_max_ms {
            lines.push(format!("longest time without a commit: {gap:.1} ms"));
        }
        lines.extend(self.usage());
        lines.join("\n")
    }

    /// Returns sentences that explain the figures.
    pub(super) fn notes(&self) -> Vec<String> {
        let failure = self.failure.as_ref().map(|failure| format!("last failure: {failure}"));
        let share = self.used.own_percent.unwrap_or(0.0);
        let limit = (share >= BUSY_SHARE).then(|| {
            format!("this command used {share:.0} % of a core, all that it can use: the nodes may serve more")
        });
        failure.into_iter().chain(limit).collect()
    }

    fn latencies(&self) -> Vec<String> {
        let first = self.first.as_ref().map(|first| ("first", first.answered, first.latency_us));
        let delays = self.watches.as_ref().map(|watches| ("told", watches.reported, watches.delay_us));
        let puts = ("puts", self.committed, self.put_latency_us);
        let gets = ("gets", self.reads, self.get_latency_us);
        let rows = first.into_iter().chain([puts, gets]).chain(delays);
        let rows = rows.filter_map(|(name, count, latencies)| Some((name, count, latencies?)));
        let rows = rows.map(|(name, count, latencies)| {
            // The first requests were completed before the measured time.
            let rate =
                if name == "first" { String::new() } else { format!("{:.1}", count as f64 / self.seconds) };
            let Latencies { p50, p90, p99, p999, max } = latencies;
            let cells = [p50, p90, p99, p999, max].map(|us| format!("{:>9.2}", us as f64 / 1_000.0));
            format!("{name:<5} {count:>10} {rate:>10} {}", cells.join(" "))
        });
        let mut lines: Vec<_> = rows.collect();
        if !lines.is_empty() {
            lines.insert(
                0,
                format!(
                    "{:<5} {:>10} {:>10} {:>9} {:>9} {:>9} {:>9} {:>9}",
                    "", "count", "per s", "p50 ms", "p90 ms", "p99 ms", "p99.9 ms", "max ms"
                ),
            );
        }
        lines
    }

    /// Returns a table with the resource usage of the nodes and of this command, in total and per request.
    fn usage(&self) -> Vec<String> {
        let row = |name: &str, cells: [String; 6]| {
            let [received, sent, time, share, memory, peak] = cells;
            let row =
                format!("{name:<13} {received:>12} {sent:>9} {time:>7} {share:>9} {memory:>10} {peak:>8}");
            row.trim_end().to_owned()
        };
        let mib = |bytes: Option<u64>| {
            bytes.map_or_else(missing, |bytes| match bytes as f64 / MIB {
                few @ ..10.0 => format!("{few:.2}"),
                many => format!("{many:.1}"),
            })
        };
        let share = |percent: Option<f64>| percent.map_or_else(missing, |percent| format!("{percent:.1}"));
        let whole = |ms: Option<u64>| ms.map_or_else(missing, |ms| ms.to_string());
        let nodes = self.used.nodes.iter().map(|node| {
            let NodeUsed { id, role, bytes_received, bytes_sent, processor_ms: time, .. } = node;
            let bytes = [*bytes_received, *bytes_sent, node.memory_bytes, node.memory_peak_bytes];
            let [received, sent, memory, peak] = bytes.map(mib);
            row(&format!("{id} {role}"), [received, sent, whole(*time), share(node.percent), memory, peak])
        });
        let mut lines: Vec<_> = nodes.collect();
        if lines.is_empty() {
            return lines;
        }
        let header = ["received MiB", "sent MiB", "cpu ms", "% of core", "memory MiB", "peak MiB"];
        lines.insert(0, row("", header.map(str::to_owned)));
        if let Some(own) = self.used.own_processor_ms {
            let empty = String::new;
            lines.push(row(
                "this command",
                [empty(), empty(), whole(Some(own)), share(self.used.own_percent), empty(), empty()],
            ));
        }
        if let Some(us) = self.processor_us_per_request {
            lines.push(format!("processor time of all nodes per request: {us:.0} us"));
        }
        if let Some(copies) = self.copies {
            lines.push(format!("copies of each value that the nodes received: {copies:.1}"));
        }
        lines
    }
}

impl First {
    fn new(tally: &Tally, resolved: Settled) -> Self {
        let latency_us = Latencies::of(if tally.puts.is_empty() { &tally.gets } else { &tally.puts });
        Self {
            answered: tally.served(),
            failed: tally.not_committed + tally.unread,
            unknown: resolved.count(),
            resolved,
            latency_us,
        }
    }
}

/// Returns the placeholder for a figure that a node does not report.
fn missing() -> String {
    "-".to_owned()
}

/// Minimum size of values for which the bytes received by nodes show how often a value was sent.
const COPIES_VALUE_SIZE: u32 = 16 * 1024;
/// Percentage of one core at which this command limits the load. It has only one thread.
const BUSY_SHARE: f64 = 90.0;
const MIB: f64 = 1_048_576.0;

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, processor_ms: Option<u64>) -> NodeUsed {
        NodeUsed {
            id,
            address: "192.168.100.101:17301".to_owned(),
            role: "candidate".to_owned(),
            bytes_received: Some(99_999 << 20),
            bytes_sent: Some(99_999 << 20),
            processor_ms,
            percent: processor_ms.map(|_| 9_999.9),
            memory_bytes: Some(99_999 << 20),
            memory_peak_bytes: None,
        }
    }

    fn report(nodes: Vec<NodeUsed>) -> Report {
        let latencies =
            || Some(Latencies { p50: 1, p90: 99_999, p99: 999_999, p999: 9_999_999, max: 99_999_999 });
        let resolved = Settled { committed: 999, rolled_back: 999, unknowable: 999, unresolved: 999 };
        Report {
            settings: Settings { clients: 4_096, connections: 10_000, rate: None, value_size: 1, keys: 1 },
            seconds: 1.0,
            ops_per_s: 1.0,
            committed: 99_999_999,
            not_committed: 9_999,
            unknown: 999,
            resolved,
            reads: 99_999_999,
            reads_failed: 9_999,
            failure: Some("no quorum answers".to_owned()),
            commit_gap_max_ms: Some(99_999.9),
            put_latency_us: latencies(),
            get_latency_us: latencies(),
            first: Some(First {
                answered: 10_000,
                failed: 9_999,
                unknown: 999,
                resolved,
                latency_us: latencies(),
            }),
            watches: Some(Watches {
                count: 10_000,
                reported: 99_999_999,
                missing: 999,
                delay_us: latencies(),
            }),
            used: Used { nodes, own_processor_ms: Some(950), own_percent: Some(95.0) },
            processor_us_per_request: Some(999.9),
            copies: Some(99.9),
        }
    }

    #[test]
    fn the_report_fits_80_columns() {
        let text = report(vec![node(1_000, Some(9_999_999))]).text();
        assert!(text.contains("999 rolled back") && text.contains("1000 candidate"), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }

    #[test]
    fn a_figure_that_a_node_does_not_tell_is_missing_not_zero() {
        let used = Used { nodes: vec![node(1, Some(5)), node(2, None)], ..Used::default() };
        assert_eq!(used.sum(|node| node.processor_ms), None);
        assert_eq!(used.sum(|node| node.bytes_sent), Some(2 * (99_999 << 20)));
        let text = report(used.nodes).text();
        let row = text.lines().find(|line| line.starts_with("2 candidate")).unwrap();
        assert_eq!(row.split_whitespace().skip(4).collect::<Vec<_>>(), ["-", "-", "99999.0", "-"], "{text}");
    }

    #[test]
    fn a_load_generator_that_is_the_limit_is_told() {
        let notes = report(Vec::new()).notes();
        assert!(notes[1].starts_with("this command used 95 % of a core"), "{notes:?}");
    }
}
