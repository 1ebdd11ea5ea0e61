//! Requests of operators: status, traces, health, membership changes, snapshots, connections, link faults.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv_client_protocol::api::{
    ChangeError, Changed, Connection, Connections, ConnectionsRequest, FaultsReply, FaultsRequest, Health,
    KvError, LinkFault, Member, MemberChange, SnapshotBytes, SnapshotOffer, SnapshotPart, Status, TraceSpan,
    Traced,
};
use kv_client_requests::survey;
use kv_server_machine::{KvMachine, compaction};
use raft_node::backup::Backup;
use raft_node::machine::StateMachine;
use raft_node::mvcc::HistoryUse;
use raft_node::spans::Span;
use raft_node::status::{LogPosition, MemberStatus};
use rpc_core::driver::usage::Usage;
use rpc_core::endpoint::Counters;
use rpc_core::peer::PeerInfo;
use rpc_core::runtime::{Instant, Runtime};

use super::ClusterState;
use super::faults::Faults;
use crate::audit::Fault;
use crate::replica::memory_budget::MemoryBudget;
use crate::replica::{readiness, refusal, whole};
use crate::service::admit::AdmissionState;
use crate::service::{Running, version};

/// Returns the status with its counters.
pub(crate) fn status(
    cluster: &ClusterState,
    admission: &AdmissionState,
    memory: &MemoryBudget,
    runtime: &Runtime,
    running: &Running,
) -> Status {
    let mut counters = admission.counters();
    // These read the disk, and the status must not hang on it.
    if running.node.condition().stalled_for.is_none() {
        counters.extend(history_counters(running));
        counters.extend(running.node.space().ok().map(|space| ("disk_free_bytes".to_owned(), space.free)));
    }
    counters.extend(retention_counters(running));
    // Rounded up, so that it is above 100 whenever new keys are refused.
    let index_percent = memory.used_ratio(&running.node).map(|ratio| (ratio * 100.0).ceil() as u64);
    counters.extend(index_percent.map(|percent| (survey::INDEX_PERCENT.to_owned(), percent)));
    counters.extend(memory.counters(&running.node));
    counters.extend(level_counters(running));
    counters.extend(condition_counters(running));
    counters.extend(admission.audit_fault().map(audit_counter));
    counters.extend(running.node.cluster_size().map(|size| ("cluster_size".to_owned(), size.voters)));
    counters.extend(running.node.awaited_voters().map(|count| ("awaited_voters".to_owned(), count as u64)));
    let alarm_count = running.raised_alarms().len() as u64;
    counters.extend((alarm_count > 0).then(|| ("alarms".to_owned(), alarm_count)));
    let plain_url = cluster.http_url.as_ref().filter(|url| url.starts_with("http://"));
    counters.extend(plain_url.map(|_| (survey::HTTP_PLAIN.to_owned(), 1)));
    counters.extend(running.hook.counters());
    counters.push(("auth_enabled".to_owned(), u64::from(running.requires_users())));
    counters.extend(admission.refuses_keyless(Some(running)).then(|| (survey::MEMBERS_ONLY.to_owned(), 1)));
    counters.extend(transport_counters(&running.peer.counters()));
    counters.extend(cluster.usage.and_then(|read| read()).into_iter().flat_map(usage_counters));
    let brief = brief_status(cluster, runtime, running);
    counters.extend(cluster.silences.counters(&brief.members));
    if let Some(faults) = &cluster.faults {
        counters.extend(faults.counters(&running.node, brief.id, &brief.members));
    }
    Status { counters, ..brief }
}

/// Returns the status without its counters, which read the disk.
pub(crate) fn brief_status(cluster: &ClusterState, runtime: &Runtime, running: &Running) -> Status {
    let node = readiness::reported_status(&running.node);
    let index = |position: Option<LogPosition>| position.map(|position| position.index);
    let mut phase = readiness::phase_text(&running.node, &node.phase);
    // Scripts compare the phase of a member, which names the causes in its counters instead.
    if node.members.is_empty() {
        phase = [vec![phase], cluster.silences.sentences()].concat().join("; ");
    }
    let security = running.peer.security();
    Status {
        id: node.id,
        incarnation: node.incarnation,
        cluster: node.cluster,
        phase,
        ready: readiness::is_ready(&running.node, &node),
        role: node.role,
        leader: node.leader.map(refusal::hint),
        term: node.vote.term,
        last_log: node.last_log_index,
        committed: index(node.committed),
        applied: index(node.applied),
        snapshot: index(node.snapshot),
        revision: running.node.look(|_, applied| applied.revision),
        state_hash: node.state_hash,
        members: node.members.into_iter().map(member).collect(),
        sessions: node.sessions as u64,
        version: version(),
        uptime_ms: milliseconds(runtime.now() - cluster.started),
        faults_enabled: cluster.faults.is_some(),
        insecure: !security.is_encrypted() || security.accepts_plain(),
        counters: Vec::new(),
    }
}

pub(crate) fn trace(runtime: &Runtime, running: &Running, trace: u128) -> Traced {
    let now = runtime.now();
    let span = |span: Span| TraceSpan {
        call: span.call,
        hops: span.hops as u64,
        step: span.step,
        age_us: microseconds(now - span.begun),
        time_us: microseconds(span.time),
        outcome: span.outcome.to_owned(),
    };
    let spans = running.node.spans().of(trace).into_iter().map(span).collect();
    Traced { node: running.node.status().id, spans }
}

/// Returns whether the node is [alive](liveness), its disk completes its syncs, and its audit file works.
pub(crate) fn health_local(admission: &AdmissionState, running: &Running) -> Health {
    let fault = readiness::failure(&running.node).or_else(|| readiness::stall(&running.node));
    match fault.or_else(|| Some(admission.audit_fault()?.to_string())) {
        Some(reason) => Health { healthy: false, reason: Some(reason) },
        None => liveness(running),
    }
}

/// Returns whether the node has no need of a restart. This requires that the process answers, that it has not
/// stopped after a failure, and that it can read a row. A quorum is not required.
pub(crate) fn liveness(running: &Running) -> Health {
    let reason = match readiness::failure(&running.node) {
        // A restart would forget why the node has stopped.
        Some(_) if running.node.condition().is_stop_unrecorded => None,
        Some(reason) => Some(reason),
        // A restart does not help such a disk, and a read could hang on it.
        _ if running.node.condition().stalled_for.is_some() => None,
        // A stale read may wait for the leader.
        _ => running.node.read_applied(|rows| rows.get(b"")).err().map(|error| format!("disk: {error}")),
    };
    Health { healthy: reason.is_none(), reason }
}

pub(in crate::service) async fn member_change(
    running: &Running,
    change: MemberChange,
    deadline: Instant,
) -> Result<Changed, ChangeError> {
    let changed = running.node.change(change, deadline).await;
    changed
        .map(|id| Changed { id })
        .map_err(|error| error.with_refusal(|refused| refusal::of(refused, &running.node)))
}

pub(crate) async fn snapshot(running: &Running, deadline: Instant) -> Result<SnapshotOffer, KvError> {
    let Backup { offer, index, revision } =
        whole::only_whole(&running.node, running.node.backup(deadline)).await?;
    Ok(SnapshotOffer { name: offer.name, size: offer.size, crc: offer.crc, index, revision })
}

pub(crate) async fn snapshot_part(
    running: &Running,
    request: SnapshotPart,
) -> Result<SnapshotBytes, KvError> {
    let read = running.node.load_backup(request.name, request.offset, SNAPSHOT_PART_SIZE).await;
    let bytes = read.map_err(|error| KvError::Disk {
        reason: match error.kind() {
            io::ErrorKind::NotFound => "newer snapshots took the place of this one".to_owned(),
            _ => error.to_string(),
        },
    })?;
    Ok(SnapshotBytes { bytes })
}

pub(crate) fn connections(running: &Running, request: ConnectionsRequest, now: Instant) -> Connections {
    let close = |address| running.peer.disconnect(address, "closed by an operator");
    let closed = request.close.map_or(0, close) as u64;
    let peers = running.peer.peers().into_iter().filter(|peer| peer.established);
    let connection = |peer: PeerInfo| Connection {
        address: peer.address,
        inbound: peer.inbound,
        encrypted: running.peer.security().is_encrypted(),
        idle_ms: milliseconds(now - peer.last_seen),
        rtt_us: microseconds(peer.rtt),
        serving: peer.serving as u64,
        calling: peer.calling as u64,
        bytes_received: peer.bytes_received,
        bytes_sent: peer.bytes_sent,
    };
    Connections { node: running.node.status().id, closed, connections: peers.map(connection).collect() }
}

/// Maximum number of bytes of a snapshot in one answer.
const SNAPSHOT_PART_SIZE: usize = 256 * 1024;

/// Changes the link faults. `faults` is always set here: authorization refuses the request otherwise.
pub(crate) async fn faults(faults: Option<&Faults>, request: FaultsRequest) -> Result<FaultsReply, KvError> {
    let Some(faults) = faults else {
        return Err(KvError::Denied { reason: "link faults are not enabled on this node".to_owned() });
    };
    let FaultsRequest { seed, heal, set } = request;
    if let Some(seed) = seed {
        faults.socket.reseed(seed);
    }
    if heal {
        faults.heal();
    }
    for LinkFault { direction, remote, policy } in set {
        faults.socket.set(direction, remote, policy);
    }
    let links = faults.socket.links().into_iter();
    let links = links.map(|(direction, remote, policy)| LinkFault { direction, remote, policy }).collect();
    Ok(FaultsReply { links, hits: faults.socket.hits() })
}

fn member(member: MemberStatus) -> Member {
    Member {
        id: member.id,
        address: member.address,
        incarnation: member.incarnation,
        voter: member.voter,
        matched: member.matched,
        ack_age_ms: member.ack_age.map(milliseconds),
    }
}

pub(super) fn microseconds(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn milliseconds(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns how far back the history of the keys reaches: the oldest revision that can be read, and the wall
/// time of the next one in milliseconds, which is 0 if there is none.
fn history_counters(running: &Running) -> [(String, u64); 2] {
    let (oldest, time_ms) = running.node.look(|rows, _| {
        let oldest = compaction::oldest(rows).unwrap_or_else(|_| rows.span().oldest);
        let mut next = None;
        rows.each_change(oldest, &mut |key, version| {
            next = Some((Bytes::copy_from_slice(key), *version));
            ControlFlow::Break(())
        });
        // A row that cannot be read stops the node by itself.
        (oldest, next.map_or(0, |(key, version)| rows.version_time_ms(&key, &version).unwrap_or_default()))
    });
    [("history_oldest_rev".to_owned(), oldest), ("history_since_ms".to_owned(), time_ms)]
}

/// Returns the size of the history, its budget if it has one, and how far back it reaches if that has cut it short.
fn retention_counters(running: &Running) -> impl Iterator<Item = (String, u64)> {
    let HistoryUse { size, memory_size, budget, cut_to_ms, .. } = running.node.history_use();
    present([
        ("history_bytes", Some(size)),
        ("history_memory_bytes", Some(memory_size)),
        ("history_budget_bytes", budget.map(|budget| budget.size_max)),
        ("history_memory_budget_bytes", budget.map(|budget| budget.memory_max)),
        ("history_cut_to_ms", cut_to_ms),
    ])
}

/// Returns the format level, the highest one that this program supports, and the setting if there is one.
fn level_counters(running: &Running) -> impl Iterator<Item = (String, u64)> {
    present([
        ("format_level", Some(running.node.level().into())),
        ("format_level_supported", Some(KvMachine.level_max().into())),
        ("format_level_max", running.node.level_hold().map(u64::from)),
    ])
}

/// Returns the evidence on which `status --check` rests.
fn condition_counters(running: &Running) -> impl Iterator<Item = (String, u64)> {
    let condition = running.node.condition();
    let own = present([
        (survey::DISK_STALLED_MS, condition.stalled_for.map(milliseconds)),
        (survey::DISK_FULL, condition.is_disk_full.then_some(1)),
        (survey::DAMAGED, Some(condition.damaged_count).filter(|count| *count > 0)),
        (survey::REPAIRS, Some(condition.repair_count).filter(|count| *count > 0)),
        ("lost_versions", Some(condition.lost_version_count).filter(|count| *count > 0)),
        (survey::SCRUBBED_MS, condition.scrubbed_ms),
        (survey::DUE_INDEX, Some(condition.due_index)),
    ]);
    let elections = running.node.elections().into_iter().map(|seen| {
        survey::Election { term: seen.term, leader: seen.leader, age_ms: milliseconds(seen.age) }.counter()
    });
    own.chain(elections)
        .chain(condition.unreached_voters.into_iter().map(|id| (survey::unreached_voter(id), 1)))
}

fn audit_counter(fault: Fault) -> (String, u64) {
    match fault {
        Fault::Blocked(time) => (survey::AUDIT_BLOCKED_MS.to_owned(), milliseconds(time)),
        Fault::Failing(lost) => (survey::AUDIT_LOST.to_owned(), lost),
    }
}

fn present<const N: usize>(counters: [(&str, Option<u64>); N]) -> impl Iterator<Item = (String, u64)> {
    counters.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
}

fn usage_counters(usage: Usage) -> [(String, u64); 3] {
    let Usage { processor, memory, memory_peak } = usage;
    [
        ("processor_ms".to_owned(), milliseconds(processor)),
        ("memory_bytes".to_owned(), memory),
        ("memory_peak_bytes".to_owned(), memory_peak),
    ]
}

/// Returns the counters that operators need first. The `dropped_*` counters show invalid packets sent to the
/// port.
fn transport_counters(counters: &Counters) -> Vec<(String, u64)> {
    let dropped_damaged = counters.dropped_truncated
        + counters.dropped_bad_header
        + counters.dropped_bad_checksum
        + counters.dropped_bad_frame
        + counters.dropped_unknown_version;
    let dropped_strange = counters.dropped_unknown_connection
        + counters.dropped_wrong_epoch
        + counters.dropped_unexpected_address
        + counters.dropped_unexpected
        + counters.dropped_wrong_mode
        + counters.dropped_downgrade;
    let counts = [
        ("datagrams_sent", counters.datagrams_sent),
        ("datagrams_received", counters.datagrams_received),
        ("bytes_sent", counters.bytes_sent),
        ("bytes_received", counters.bytes_received),
        ("packets_lost", counters.packets_lost),
        ("frames_retransmitted", counters.frames_retransmitted),
        ("sends_failed", counters.sends_failed),
        ("batching_failed", counters.batching_failed),
        ("requests_duplicate", counters.requests_duplicate),
        ("connections_established", counters.connections_established),
        ("connections_lost", counters.connections_lost),
        ("dropped_damaged", dropped_damaged),
        ("dropped_strange", dropped_strange),
        ("dropped_forged", counters.dropped_bad_seal),
        ("dropped_duplicate", counters.dropped_duplicate),
    ];
    counts.map(|(name, count)| (name.to_owned(), count)).to_vec()
}
