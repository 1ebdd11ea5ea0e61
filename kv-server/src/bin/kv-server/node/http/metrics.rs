//! Metrics of a node as text for Prometheus. docs/reference/metrics.md is generated from their help texts.
//!
//! Labels have few values: words of this program, the ids of members, and the prefixes that have quotas.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use kv_client::api::{BackupStatus, FollowPhase, FollowStatus};
use kv_server::measure::{FAILURES, Measures, Method, WRITES};
use kv_server::server::{QuotaUse, Server};
use kv_server_cluster::data_dir::real::usage;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use raft_node::measure::{Histogram, MemberTraffic};
use raft_node::status::{Role, Status};
use rpc_core::driver::usage::Usage;
use rpc_core::runtime::Runtime;

/// Returns the metrics of a node with its data in `folder`. Further metrics may follow, and then the mark of
/// the end.
pub(super) fn text(server: &Server, folder: &Path) -> String {
    let (mut registry, mut text) = (Registry::default(), String::new());
    let mut node = server.measure();
    add_missing_outcomes(&mut node.requests);
    // While a member is replaced, two nodes have its id. The newer one has the higher number, and so comes last.
    let label = |id| format!("{:x}", kv_http::short_id(server.node().member_id(id).into()));
    let peers = node.members.iter().map(|(id, traffic)| (label(*id), traffic.clone())).collect();
    // The folder has few files.
    let backups = server.backups().map(|backups| BackupMeasures {
        status: backups.status(),
        failure_count: backups.failure_count(),
        uploaded_size: backups.uploaded_size(),
    });
    let relations = server.follow_status().unwrap_or_default();
    let sheet = Sheet {
        id: label(node.status.id),
        // A scrape must not hang on the disk whose stall it reports.
        data_size: if node.stalled_for.is_none() { usage(folder).ok() } else { None },
        node,
        peers,
        backups,
        relations,
        quotas: server.quota_uses(),
        index_use: server.index_use(),
        usage: Usage::of_this_process(),
    };
    registry.register_collector(Box::new(sheet));
    match encode_registry(&mut text, &registry) {
        Ok(()) => text,
        // Writing to a string does not fail.
        Err(error) => format!("# {error}\n"),
    }
}

/// Samples the traffic with the other members as long as the runtime lives.
pub(super) fn sample(runtime: &Runtime, server: Server) {
    let clock = runtime.clone();
    runtime.spawn("member traffic", async move {
        loop {
            clock.sleep(SAMPLE_INTERVAL).await;
            server.node().sample_member_traffic();
        }
    });
}

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Adds the outcomes of writes that have not occurred yet. Prometheus sees no increase in the first value of a series.
fn add_missing_outcomes(requests: &mut BTreeMap<&'static str, Method>) {
    for method in WRITES {
        let codes = &mut requests.entry(method).or_default().codes;
        for code in FAILURES.into_iter().chain(["committed"]) {
            codes.entry(code).or_default();
        }
    }
}

/// Metrics at one moment.
#[derive(Debug)]
struct Sheet {
    /// Id of the member, as etcd writes it.
    id: String,
    node: Measures,
    /// Traffic with the other members, by their ids as etcd's tools print them.
    peers: BTreeMap<String, MemberTraffic>,
    backups: Option<BackupMeasures>,
    relations: FollowStatus,
    quotas: Vec<QuotaUse>,
    index_use: Option<f64>,
    data_size: Option<u64>,
    usage: Option<Usage>,
}

#[derive(Debug)]
struct BackupMeasures {
    status: BackupStatus,
    failure_count: u64,
    uploaded_size: u64,
}

impl Collector for Sheet {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut writer = Writer(encoder);
        self.raft(&mut writer)?;
        self.requests(&mut writer)?;
        self.sizes(&mut writer)?;
        self.history(&mut writer)?;
        self.quotas(&mut writer)?;
        self.backups(&mut writer)?;
        self.following(&mut writer)?;
        self.packets(&mut writer)?;
        self.process(&mut writer)?;
        self.etcd(&mut writer)?;
        self.etcd_peers(&mut writer)
    }
}

impl Sheet {
    fn quotas(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let help = "Used share of the memory for the index. Above 1, new keys are refused";
        writer.gauge_if("kv_index_used_ratio", help, self.index_use)?;

        let help =
            "Used share of a quota, by `prefix` and `resource` (keys or bytes). At 1, the prefix cannot grow";
        let mut family = writer.0.encode_descriptor("kv_quota_used_ratio", help, None, MetricType::Gauge)?;
        for QuotaUse { quota, keys, bytes } in &self.quotas {
            let prefix = String::from_utf8_lossy(&quota.prefix);
            for (resource, used, max) in [("keys", *keys, quota.keys_max), ("bytes", *bytes, quota.bytes_max)]
            {
                let Some(max) = max else { continue };
                let labels = [("prefix", &*prefix), ("resource", resource)];
                family.encode_family(&labels)?.encode_gauge(&(used as f64 / max.max(1) as f64))?;
            }
        }
        Ok(())
    }

    fn raft(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let Measures { status, events, .. } = &self.node;
        let index = |position: Option<raft_node::status::LogPosition>| position.map_or(0, |it| it.index);
        let (last, applied) = (status.last_log_index.unwrap_or_default(), index(status.applied));
        writer.gauge(
            "kv_ready",
            "1 if the node has a leader with a quorum or is one, its disk is not stalled, and its log is at \
             most 5 s behind",
            flag(self.node.is_ready),
        )?;
        writer.gauge(
            "kv_raft_leader",
            "1 if the node is the leader, and a quorum has answered it within the last second",
            flag(status.role == Role::Leader),
        )?;
        let voters = status.members.iter().filter(|member| member.voter).count();
        writer.gauge("kv_raft_voters", "Members with a vote", voters as u64)?;
        writer.gauge("kv_raft_learners", "Members without a vote", (status.members.len() - voters) as u64)?;
        writer.gauge("kv_raft_term", "Current term", status.vote.term)?;
        writer.counter(
            "kv_raft_elections",
            "Elections in which the node voted, for itself or for another",
            events.elections,
        )?;
        writer.counter(
            "kv_raft_leader_changes",
            "Times that the node got a leader, itself included",
            events.leader_changes,
        )?;
        writer.gauge("kv_raft_log_index", "Last entry of the log", last)?;
        writer.gauge("kv_raft_committed_index", "Last committed entry", index(status.committed))?;
        writer.gauge("kv_raft_applied_index", "Last entry in the state", applied)?;
        writer.gauge(
            "kv_raft_log_entries",
            "Entries in the log; older ones are in the snapshot",
            last.saturating_sub(index(status.purged)),
        )?;
        writer.gauge(
            "kv_raft_proposals_pending",
            "Writes not answered yet",
            self.node.proposals_pending as u64,
        )?;
        writer.histogram("kv_fsync_seconds", "Time to make written data durable", &events.syncs)?;
        writer.gauge(
            "kv_disk_stalled",
            "1 from when a sync has taken 3 s until one completes in time. An idle node tests its disk once a \
             second",
            flag(self.node.stalled_for.is_some()),
        )?;
        let condition = &self.node.condition;
        writer.counter(
            "kv_disk_repairs",
            "Damaged values, log entries and files that were repaired",
            condition.repair_count,
        )?;
        writer.gauge(
            "kv_disk_damaged_items",
            "Damaged values and log entries that wait for a member's copy",
            condition.damaged_count,
        )?;
        writer.gauge(
            "kv_disk_lost_versions",
            "Damaged old versions without a copy. The history up to them counts as compacted on this node",
            condition.lost_version_count,
        )?;
        writer.gauge(
            "kv_scrub_completed_timestamp_seconds",
            "End of the last pass in which the node read all its data again; 0 before the first one",
            condition.scrubbed_ms.unwrap_or(0) / 1_000,
        )?;
        let others = || status.members.iter().filter(|member| member.id != status.id);
        let lags = others().filter_map(|member| Some((member.id, last.saturating_sub(member.matched?))));
        writer.gauges(
            "kv_raft_member_lag_entries",
            "Entries that a member has not stored yet, by `member`, on the leader",
            lags,
        )?;
        // A new leader has never heard from a member that was down before, and an alert must see that one too.
        let ages = others()
            .filter(|_| status.role == Role::Leader)
            .map(|member| (member.id, member.ack_age.map_or(f64::INFINITY, |age| age.as_secs_f64())));
        writer.gauges(
            "kv_raft_member_contact_seconds",
            "Time since a member last answered, by `member`, on the leader. Infinite if it has not \
             answered this leader",
            ages,
        )
    }

    fn following(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let FollowStatus { revision, following, fenced_for, .. } = &self.relations;
        let following = following.as_ref();
        writer.gauge(
            "kv_following",
            "1 if the cluster follows a source. Otherwise all metrics `kv_follow_*` are 0",
            flag(following.is_some()),
        )?;
        let lag = match following.map(|it| it.lag_ms) {
            None => 0.0,
            // An alert must also see a follower that has never caught up.
            Some(None) => f64::INFINITY,
            Some(Some(lag_ms)) => Duration::from_millis(lag_ms).as_secs_f64(),
        };
        writer.gauge(
            "kv_follow_lag_seconds",
            "Time since the node last had all that its source had; infinite if it has not since its \
             start. A forced switch would lose the writes of this time",
            lag,
        )?;
        let behind = following.map_or(0, |it| it.source_revision.saturating_sub(*revision));
        writer.gauge("kv_follow_lag_revisions", "Revisions that the source is known to be ahead", behind)?;
        let is_halted = following.is_some_and(|it| matches!(it.phase, FollowPhase::Halted(_)));
        writer.gauge("kv_follow_halted", "1 if following waits for an operator", flag(is_halted))?;
        writer.gauge(
            "kv_fenced",
            "1 if the cluster is fenced for a switch to its standby",
            flag(fenced_for.is_some()),
        )
    }

    fn backups(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let backups = self.backups.as_ref();
        let uploading = backups.map(|backups| &backups.status).filter(|status| status.is_uploading);
        let age = uploading.map(|status| Duration::from_millis(status.age_ms).as_secs_f64());
        writer.gauge_if(
            "kv_backup_age_seconds",
            "Time since the backups last held every committed write, on the leader. A loss of all \
             machines would lose the writes of this time",
            age,
        )?;
        let revision = uploading.and_then(|status| status.revision);
        writer.gauge_if(
            "kv_backup_revision",
            "Newest revision that can be restored, on the leader",
            revision,
        )?;
        let status = backups.map(|backups| &backups.status);
        writer.gauge_if(
            "kv_backup_verified_revision",
            "Newest revision whose backup this node has verified. The leader verifies only in a cluster \
             of one",
            status.and_then(|status| status.verified_revision),
        )?;
        writer.gauge_if(
            "kv_backup_verified_age_seconds",
            "Time since this node found the backups sound and current",
            status
                .and_then(|status| status.verified_age_ms)
                .map(|ms| Duration::from_millis(ms).as_secs_f64()),
        )?;
        let failures = backups.map(|backups| backups.failure_count);
        writer.counter_if("kv_backup_failures", "Attempts to upload that failed", failures)?;
        let uploaded = backups.map(|backups| backups.uploaded_size);
        writer.counter_if("kv_backup_uploaded_bytes", "Size of the uploaded backups", uploaded)
    }

    fn requests(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let Measures { status, requests, .. } = &self.node;
        writer.requests(
            "kv_requests",
            "Requests of clients, by `method`, `code` and `outcome`. Writes are `committed`, \
             `not_committed` or `unknown`, others `answered`, `refused` or `unknown`",
            requests,
        )?;
        let times = requests.iter().map(|(name, method)| (*name, &method.times));
        writer.histograms(
            "kv_request_seconds",
            "Time to answer a request, by `method`. `changes` and `watch` wait for changes",
            "method",
            times,
        )?;
        writer.gauge("kv_watches", "Watches over UDP that wait on the node", self.node.watches)?;
        writer.gauge("kv_leases", "Leases of the cluster, counted up to 10000", self.node.leases as u64)?;
        writer.gauge(
            "kv_flows_stuck",
            "Stuck flows with the default prefix `flows`, counted up to 1000",
            self.node.stuck_flows as u64,
        )?;
        writer.gauge("kv_sessions", "Sessions of clients in the cluster", status.sessions as u64)
    }

    fn sizes(&self, writer: &mut Writer<'_>) -> fmt::Result {
        if let Some(keys) = self.node.keys {
            writer.gauge("kv_keys", "Keys in the store", keys as u64)?;
        }
        writer.gauge("kv_revision", "Revision of the last change", self.node.revision)?;
        writer.gauge("kv_revision_oldest", "Oldest revision that can be read", self.node.revision_oldest)?;
        writer.gauge("kv_format_level", "Format level of the data", u64::from(self.node.format_level))?;
        if let Some(size) = self.data_size {
            writer.gauge("kv_data_bytes", "Size of the data directory", size)?;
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
        writer.gauge(
            "kv_history_memory_bytes",
            "Memory for the earlier versions of keys in the index",
            history.memory_size,
        )?;
        if let Some(budget) = history.budget {
            writer.gauge(
                "kv_history_budget_bytes",
                "Size that the last 10 minutes of the history may have. Missing if `history_size` is set",
                budget.size_max,
            )?;
            writer.gauge(
                "kv_history_memory_budget_bytes",
                "Memory that the last 10 minutes of the history may take. Missing if `history_size` is set",
                budget.memory_max,
            )?;
        }
        let is_cut_short = flag(history.cut_to_ms.is_some());
        writer.gauge(
            "kv_history_cut_short",
            "1 if the budget or a full disk has removed some of the last 10 minutes",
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
        writer.counter(
            "kv_datagrams_lost",
            "Datagrams sent that did not arrive; their contents were sent again",
            packets.packets_lost,
        )?;
        writer.counters(
            "kv_datagrams_dropped",
            "Datagrams received that were not valid, by `reason`",
            "reason",
            packets.drops(),
        )
    }

    fn process(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let mut family = writer.0.encode_descriptor(
            "kv_build_info",
            "1, by the `version` of the program",
            None,
            MetricType::Gauge,
        )?;
        family.encode_family(&[("version", env!("CARGO_PKG_VERSION"))])?.encode_gauge(&1_u64)?;
        let Some(usage) = self.usage else { return Ok(()) };
        let processor = usage.processor.as_secs_f64();
        writer.counter("process_cpu_seconds", "Processor time of the process", processor)?;
        writer.gauge("process_resident_memory_bytes", "Memory of the process", usage.memory)
    }

    /// Writes the metrics that dashboards and alerts for etcd read, as far as they have the same meaning
    /// here.
    fn etcd(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let Measures { status, events, proposals_pending, failed_writes, .. } = &self.node;
        let Status { committed, applied, .. } = status;
        let mut family = writer.0.encode_descriptor(
            "etcd_server_id",
            "1, by `server_id`: the id of this member",
            None,
            MetricType::Gauge,
        )?;
        family.encode_family(&[("server_id", self.id.as_str())])?.encode_gauge(&1_u64)?;
        // A leader of etcd steps down when it loses its quorum. Here, it keeps its role.
        writer.gauge(
            "etcd_server_has_leader",
            "As kv_ready, but also 1 while the log is behind",
            flag(status.is_ready()),
        )?;
        let is_learner = status.members.iter().any(|member| member.id == status.id && !member.voter);
        writer.gauge(
            "etcd_server_is_learner",
            "1 if the node is a member without a vote",
            flag(is_learner),
        )?;
        let is_leader = status.role == Role::Leader && status.is_ready();
        writer.gauge("etcd_server_is_leader", "1 if the node leads and has a quorum", flag(is_leader))?;
        writer.counter(
            "etcd_server_leader_changes_seen",
            "As kv_raft_leader_changes_total",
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
        writer.counter(
            "etcd_server_proposals_failed",
            "Writes that found no quorum or no space",
            *failed_writes,
        )?;
        writer.histogram("etcd_disk_wal_fsync_duration_seconds", "As kv_fsync_seconds", &events.syncs)?;
        let help = "Time for which applying pauses to write a batch of changes to the storage. Unlike in etcd, \
             this includes no sync. A batch has 1024 entries or 1 MiB, so a quiet node has few samples";
        writer.histogram("etcd_disk_backend_commit_duration_seconds", help, &events.saves)?;
        if let Some(keys) = self.node.keys {
            writer.gauge("etcd_debugging_mvcc_keys_total", "As kv_keys", keys as u64)?;
        }
        self.etcd_sizes(writer)
    }

    /// Writes the size and its limit. Alerts for etcd divide one by the other, so both must count the same bytes.
    fn etcd_sizes(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let Measures { quota, content_size, space, .. } = self.node;
        let size = if quota.is_some() { Some(content_size) } else { self.data_size };
        let Some(size) = size else { return Ok(()) };
        // The difference is what an operator could gain by defragmenting. A node does that by itself.
        writer.gauge(
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "As etcd_mvcc_db_total_size_in_bytes. A node gives unused space back by itself, so the alert that \
             asks for defragmentation never fires",
            size,
        )?;
        writer.gauge(
            "etcd_mvcc_db_total_size_in_bytes",
            "With a quota, the size of the keys and values, which it limits. Otherwise as kv_data_bytes",
            size,
        )?;

        let disk_limit = space.map(|space| size + space.free.saturating_sub(space.reserve()));
        writer.gauge_if(
            "etcd_server_quota_backend_bytes",
            "Value of `--quota-backend-bytes`. Without a quota, the size of the data directory above which writes \
             are refused",
            quota.or(disk_limit),
        )
    }

    fn etcd_peers(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let by_peer = |count: fn(&MemberTraffic) -> u64| {
            self.peers.iter().map(move |(id, it)| (id.as_str(), count(it)))
        };
        writer.counters(
            "etcd_network_peer_sent_bytes",
            "Bytes in datagrams to a member, by `To`",
            "To",
            by_peer(|it| it.bytes_sent),
        )?;
        writer.counters(
            "etcd_network_peer_received_bytes",
            "Bytes in datagrams from a member's address, by `From`",
            "From",
            by_peer(|it| it.bytes_received),
        )?;
        writer.counters(
            "etcd_network_peer_sent_failures",
            "Heartbeats, appends and vote requests that a member did not answer, by `To`",
            "To",
            by_peer(|it| it.unanswered),
        )?;
        let times = self.peers.iter().map(|(id, traffic)| (id.as_str(), &traffic.round_trips));
        writer.histograms(
            "etcd_network_peer_round_trip_time_seconds",
            "Smoothed round trip time of each connection in use, by `To`, sampled once a second. Two \
             followers rarely have one",
            "To",
            times,
        )
    }
}

fn flag(is_set: bool) -> u64 {
    u64::from(is_set)
}

/// Returns the outcome of a request in the words of docs/reference/guarantees.md. Only writes are committed or not.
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

    /// Describes a counter, and writes its value if it has one.
    fn counter_if(&mut self, name: &str, help: &str, value: Option<u64>) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        value.map_or(Ok(()), |value| metric.encode_counter::<NoLabelSet, _, u64>(&value, None))
    }

    /// Describes a gauge, and writes its value if it has one.
    fn gauge_if(&mut self, name: &str, help: &str, value: Option<impl EncodeGaugeValue>) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        value.map_or(Ok(()), |value| metric.encode_gauge(&value))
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

    /// Writes a histogram for each value of a label.
    fn histograms<'a>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        histograms: impl Iterator<Item = (&'a str, &'a Histogram)>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (value, times) in histograms {
            let (sum, count) = (times.sum().as_secs_f64(), times.count());
            let labels = [(label, value)];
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

    /// Writes a counter for each value of a label.
    fn counters<'a>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        counts: impl IntoIterator<Item = (&'a str, u64)>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (value, count) in counts {
            let labels = [(label, value)];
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
