//! Metrics of a node as text for Prometheus. docs/METRICS.md describes each of them.
//!
//! Labels have few values: words of this program, and the ids of members.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use kv_server::measure::{Measures, Method};
use kv_server::server::Server;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use raft_node::measure::Histogram;
use raft_node::status::{Role, Status};
use rpc_core::driver::usage::Usage;

/// Returns the metrics of a node with its data in `folder`. Further metrics may follow, and then the mark of
/// the end.
pub(super) fn text(server: &Server, folder: &Path) -> String {
    let (mut registry, mut text) = (Registry::default(), String::new());
    // The folder has few files. One of them may be removed while it is being counted.
    let sheet =
        Sheet { node: server.measure(), data_size: size(folder).ok(), usage: Usage::of_this_process() };
    registry.register_collector(Box::new(sheet));
    match encode_registry(&mut text, &registry) {
        Ok(()) => text,
        // Writing to a string does not fail.
        Err(error) => format!("# {error}\n"),
    }
}

/// Returns the number of bytes that the files in a folder take.
pub(super) fn size(folder: &Path) -> io::Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        sum += if metadata.is_dir() { size(&entry.path())? } else { metadata.blocks() * BLOCK_SIZE };
    }
    Ok(sum)
}

/// Unit in which the system counts the space of a file, in bytes.
const BLOCK_SIZE: u64 = 512;

/// Metrics at one moment.
#[derive(Debug)]
struct Sheet {
    node: Measures,
    data_size: Option<u64>,
    usage: Option<Usage>,
}

impl Collector for Sheet {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut writer = Writer(encoder);
        self.raft(&mut writer)?;
        self.requests(&mut writer)?;
        self.sizes(&mut writer)?;
        self.history(&mut writer)?;
        self.packets(&mut writer)?;
        self.process(&mut writer)?;
        self.etcd(&mut writer)
    }
}

impl Sheet {
    fn raft(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let Measures { status, events, .. } = &self.node;
        let index = |position: Option<raft_node::status::LogPosition>| position.map_or(0, |it| it.index);
        let (last, applied) = (status.last_log_index.unwrap_or_default(), index(status.applied));
        writer.gauge("kv_ready", "1 if the node is a member and knows a leader", flag(status.is_ready()))?;
        writer.gauge("kv_raft_leader", "1 if the node is the leader", flag(status.role == Role::Leader))?;
        writer.gauge("kv_raft_term", "Current term", status.vote.term)?;
        writer.counter("kv_raft_elections", "Elections in which the node voted", events.elections)?;
        writer.counter(
            "kv_raft_leader_changes",
            "Times that the node got a leader",
            events.leader_changes,
        )?;
        writer.gauge("kv_raft_log_index", "Last entry of the log", last)?;
        writer.gauge("kv_raft_committed_index", "Last committed entry", index(status.committed))?;
        writer.gauge("kv_raft_applied_index", "Last entry in the state", applied)?;
        writer.gauge(
            "kv_raft_log_entries",
            "Entries in the log",
            last.saturating_sub(index(status.purged)),
        )?;
        writer.gauge(
            "kv_raft_proposals_pending",
            "Writes not answered yet",
            self.node.proposals_pending as u64,
        )?;
        writer.histogram("kv_fsync_seconds", "Time to make written data durable", &events.syncs)?;
        let others = || status.members.iter().filter(|member| member.id != status.id);
        let lags = others().filter_map(|member| Some((member.id, last.saturating_sub(member.matched?))));
        writer.gauges("kv_raft_member_lag_entries", "Entries that a member lacks, on the leader", lags)?;
        let ages = others().filter_map(|member| Some((member.id, member.ack_age?.as_secs_f64())));
        writer.gauges("kv_raft_member_contact_seconds", "Time since a member answered, on the leader", ages)
    }

    fn requests(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let Measures { status, requests, .. } = &self.node;
        writer.requests("kv_requests", "Requests of clients", requests)?;
        writer.histograms("kv_request_seconds", "Time to answer a request", requests)?;
        writer.gauge("kv_watches", "Watches that wait", self.node.watches)?;
        writer.gauge("kv_leases", "Leases, counted up to 10000", self.node.leases as u64)?;
        writer.gauge("kv_sessions", "Sessions of clients", status.sessions as u64)
    }

    fn sizes(&self, writer: &mut Writer<'_>) -> fmt::Result {
        writer.gauge("kv_revision", "Revision of the last change", self.node.revision)?;
        writer.gauge("kv_revision_oldest", "Oldest revision that can be read", self.node.revision_oldest)?;
        writer.gauge("kv_format_level", "Format level of the data", u64::from(self.node.format_level))?;
        if let Some(size) = self.data_size {
            writer.gauge("kv_data_bytes", "Size of the data folder", size)?;
        }
        if let Some(space) = self.node.space {
            writer.gauge("kv_disk_free_bytes", "Free space for new data", space.free)?;
            writer.gauge(
                "kv_disk_reserve_bytes",
                "Free space below which writes are refused",
                space.reserve(),
            )?;
        }
        Ok(())
    }

    fn history(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let history = self.node.history;
        writer.gauge("kv_history_bytes", "Size of the earlier versions of keys", history.size)?;
        writer.gauge("kv_history_memory_bytes", "Memory for them in the index", history.memory_size)?;
        if let Some(budget) = history.budget {
            writer.gauge(
                "kv_history_budget_bytes",
                "Size that the last 10 minutes may have",
                budget.size_max,
            )?;
            writer.gauge("kv_history_memory_budget_bytes", "Memory that they may take", budget.memory_max)?;
        }
        let is_cut_short = flag(history.cut_to_ms.is_some());
        writer.gauge(
            "kv_history_cut_short",
            "1 if the budget has removed some of the last 10 minutes",
            is_cut_short,
        )
    }

    fn packets(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let packets = &self.node.packets;
        writer.counter("kv_datagrams_sent", "Datagrams sent", packets.datagrams_sent)?;
        writer.counter("kv_datagrams_received", "Datagrams received", packets.datagrams_received)?;
        writer.counter("kv_datagram_sent_bytes", "Bytes in datagrams sent", packets.bytes_sent)?;
        writer.counter(
            "kv_datagram_received_bytes",
            "Bytes in datagrams received",
            packets.bytes_received,
        )?;
        writer.counter("kv_datagrams_lost", "Datagrams sent that did not arrive", packets.packets_lost)?;
        writer.drops("kv_datagrams_dropped", "Datagrams received that were not valid", packets.drops())
    }

    fn process(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let Some(usage) = self.usage else { return Ok(()) };
        let processor = usage.processor.as_secs_f64();
        writer.counter("process_cpu_seconds", "Processor time of the process", processor)?;
        writer.gauge("process_resident_memory_bytes", "Memory of the process", usage.memory)
    }

    /// Writes the metrics that dashboards and alerts for etcd read, as far as they have the same meaning
    /// here.
    fn etcd(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let Measures { status, events, proposals_pending, requests, .. } = &self.node;
        let Status { committed, applied, .. } = status;
        writer.gauge("etcd_server_has_leader", "1 if a leader is known", flag(status.leader.is_some()))?;
        writer.gauge("etcd_server_is_leader", "As kv_raft_leader", flag(status.role == Role::Leader))?;
        writer.counter(
            "etcd_server_leader_changes_seen",
            "As kv_raft_leader_changes",
            events.leader_changes,
        )?;
        let index = committed.map_or(0, |position| position.index);
        writer.counter("etcd_server_proposals_committed", "As kv_raft_committed_index", index)?;
        let index = applied.map_or(0, |position| position.index);
        writer.counter("etcd_server_proposals_applied", "As kv_raft_applied_index", index)?;
        writer.gauge(
            "etcd_server_proposals_pending",
            "As kv_raft_proposals_pending",
            *proposals_pending as u64,
        )?;
        let failed: u64 = WRITES.iter().filter_map(|name| requests.get(name)).map(failures).sum();
        writer.counter("etcd_server_proposals_failed", "Writes that found no quorum or no space", failed)?;
        writer.histogram("etcd_disk_wal_fsync_duration_seconds", "As kv_fsync_seconds", &events.syncs)?;
        if let Some(size) = self.data_size {
            writer.gauge("etcd_mvcc_db_total_size_in_bytes", "As kv_data_bytes", size)?;
            if let Some(space) = self.node.space {
                let quota = size + space.free.saturating_sub(space.reserve());
                let help = "Size of the data folder above which writes are refused";
                writer.gauge("etcd_server_quota_backend_bytes", help, quota)?;
            }
        }
        Ok(())
    }
}

/// Methods that write keys.
const WRITES: [&str; 2] = ["write", "commit"];
/// Codes of writes that failed, although the request was right.
const FAILURES: [&str; 5] = ["unknown", "no_quorum", "deadline", "disk", "disk_full"];

fn failures(method: &Method) -> u64 {
    FAILURES.iter().filter_map(|code| method.codes.get(code)).sum()
}

fn flag(is_set: bool) -> u64 {
    u64::from(is_set)
}

/// Returns the outcome of a request in the words of docs/GUARANTEES.md. Only writes are committed or not.
fn outcome(method: &str, code: &str) -> &'static str {
    match code {
        "committed" => "committed",
        "unknown" => "unknown",
        "ok" => "answered",
        _ if WRITES.contains(&method) => "not_committed",
        _ => "refused",
    }
}

/// Writer of metrics. The library adds `_total` to the names of counters.
struct Writer<'a>(DescriptorEncoder<'a>);

impl Writer<'_> {
    fn counter(
        &mut self,
        name: &str,
        help: &str,
        value: impl prometheus_client::encoding::EncodeCounterValue,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        metric.encode_counter::<NoLabelSet, _, u64>(&value, None)
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> fmt::Result {
        self.0.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
    }

    /// Writes a value for each member.
    fn gauges(
        &mut self,
        name: &str,
        help: &str,
        values: impl Iterator<Item = (u64, impl EncodeGaugeValue)>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (member, value) in values {
            family.encode_family(&[("member", member)])?.encode_gauge(&value)?;
        }
        Ok(())
    }

    fn histogram(&mut self, name: &str, help: &str, times: &Histogram) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        metric.encode_histogram::<NoLabelSet>(times.sum().as_secs_f64(), times.count(), &buckets(times), None)
    }

    fn histograms(
        &mut self,
        name: &str,
        help: &str,
        methods: &BTreeMap<&'static str, Method>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (method, Method { times, .. }) in methods {
            let (sum, count) = (times.sum().as_secs_f64(), times.count());
            let labels = [("method", *method)];
            family.encode_family(&labels)?.encode_histogram::<NoLabelSet>(
                sum,
                count,
                &buckets(times),
                None,
            )?;
        }
        Ok(())
    }

    fn requests(&mut self, name: &str, help: &str, methods: &BTreeMap<&'static str, Method>) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (method, Method { codes, .. }) in methods {
            for (code, count) in codes {
                let labels = [("method", *method), ("code", *code), ("outcome", outcome(method, code))];
                family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(count, None)?;
            }
        }
        Ok(())
    }

    fn drops<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        drops: [(&'static str, u64); N],
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (reason, count) in drops {
            let labels = [("reason", reason)];
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
        }
        Ok(())
    }
}

/// Returns the limits of a distribution in seconds, each with the times between it and the one before.
fn buckets(times: &Histogram) -> Vec<(f64, u64)> {
    let limit = |limit: Option<Duration>| limit.map_or(f64::INFINITY, |limit| limit.as_secs_f64());
    times.ranges().map(|(upper, count)| (limit(upper), count)).collect()
}
