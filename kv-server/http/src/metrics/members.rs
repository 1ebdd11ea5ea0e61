//! State of all members, the URLs of their HTTP ports, and the load of the cluster over the last minutes.
//!
//! A node does not know the URLs of the others, and a follower not their progress. Therefore this port asks
//! every member itself, every few seconds. The counters of a member never go back while it runs: a sample
//! that is missed is part of the next.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::{BackupStatus, FollowPhase, FollowStatus, Member, Role, Roster, Status};
use kv_client::survey::{Description, Survey, counter, names};
use kv_server_cluster::server::LocalServer;
use rpc_core::runtime::{Instant, Runtime};
use serde::Serialize;
use tokio::sync::Mutex;

use super::load::{Counts, Load};

/// Members of the cluster, as this port knows them.
pub(crate) struct Members {
    node: LocalServer,
    runtime: Runtime,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    asked: Option<Instant>,
    /// Last answer of each node.
    answers: BTreeMap<u64, MemberAnswer>,
    /// Members in the last answer that listed any.
    listed: Vec<Member>,
    /// Id of the node to which this port belongs.
    own: u64,
    /// Counters at the last sample, by node.
    counted: BTreeMap<u64, Counts>,
    sampled: Option<Instant>,
    loads: VecDeque<(Instant, Load)>,
    /// Last state of the backups that a leader has reported, with the time of the question.
    backup: Option<(Instant, BackupStatus)>,
    /// States of the backups at all members that have answered the last question.
    verifications: Vec<(u64, BackupStatus)>,
    backup_asked: Option<Instant>,
}

struct MemberAnswer {
    at: Instant,
    status: Arc<Status>,
    /// URL of the node's HTTP port. That of the own port is not needed here.
    url: Option<String>,
}

/// Time between two samples of the load.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Number of samples that are kept: those of five minutes.
const SAMPLES_MAX: usize = 60;
/// Age at which the members are asked again.
const ASKED_AGE_MAX: Duration = Duration::from_millis(900);
/// Time in which a member must answer. Pages, and clients that look for another node, wait for it.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(600);

/// Cluster as this port knows it.
#[derive(Debug, Serialize)]
pub(crate) struct Overview {
    /// Id of the cluster in hexadecimal.
    cluster: Option<String>,
    /// Node to which this port belongs.
    node: u64,
    leader: Option<u64>,
    term: u64,
    rev: u64,
    members: Vec<Row>,
    description: Description,
    /// Some member that answers allows injected faults, so one that is silent may have them too.
    faults_enabled: bool,
    /// Load over the last minutes, oldest first.
    load: Vec<Sample>,
    /// Null if the cluster makes no backups.
    backup: Option<Backup>,
    /// Null unless the cluster follows a source or is fenced.
    standby: Option<Standby>,
}

/// State of a cluster that takes no writes, because another one does.
#[derive(Debug, Serialize)]
struct Standby {
    /// `fenced`, or the phase of a follower.
    state: &'static str,
    /// Kind and addresses of the source, in words.
    source: Option<String>,
    lag_ms: Option<u64>,
    /// Number of keys that a new copy has passed.
    copied_keys: Option<u64>,
    /// Reason why it has halted, or why the last attempt failed.
    error: Option<String>,
}

impl Standby {
    fn of(status: FollowStatus) -> Option<Self> {
        let Some(following) = status.following else {
            let fenced = Self { state: "fenced", source: None, lag_ms: None, copied_keys: None, error: None };
            return status.fenced_for.map(|_| fenced);
        };
        Some(Self {
            state: following.phase.name(),
            source: Some(following.kind.at(&following.endpoints)),
            lag_ms: following.lag_ms,
            copied_keys: following.copied_keys,
            error: if let FollowPhase::Halted(reason) = following.phase {
                Some(reason)
            } else {
                following.error
            },
        })
    }
}

/// State of the backups.
#[derive(Debug, PartialEq, Serialize)]
struct Backup {
    /// Newest revision that can be restored; null if there is none yet.
    rev: Option<u64>,
    /// Time since the backups last held every committed write.
    age_ms: u64,
    /// Reason why the last upload failed.
    error: Option<String>,
    /// Newest revision that a node has verified; null if none has.
    verified_rev: Option<u64>,
    /// Reason why a node other than the leader cannot verify the backups.
    verify_error: Option<String>,
}

/// Member of the cluster. Fields that only the member knows are null if it does not answer.
#[derive(Debug, Serialize)]
struct Row {
    id: u64,
    /// Name that the member keeps when its node is replaced.
    name: Option<String>,
    address: String,
    voter: bool,
    answers: bool,
    role: Option<String>,
    phase: Option<String>,
    version: Option<String>,
    uptime_ms: Option<u64>,
    /// Memory of the process.
    memory_bytes: Option<u64>,
    /// Space on the file system that the node may still use.
    disk_free_bytes: Option<u64>,
    /// True if the node encrypts its traffic.
    encrypted: Option<bool>,
    /// Number of log entries that the member lacks.
    lag: Option<u64>,
    /// Time since the leader last heard from the member, or since this port did if there is no leader.
    contact_ms: Option<u64>,
}

/// Load with its age.
#[derive(Debug, Serialize)]
struct Sample {
    age_ms: u64,
    #[serde(flatten)]
    load: Load,
}

impl Members {
    pub(crate) fn new(node: LocalServer, runtime: Runtime) -> Self {
        Self { node, runtime, known: Mutex::default() }
    }

    /// Returns the present state. Requests that arrive at the same time share the questions to the members.
    pub(crate) async fn overview(&self) -> Overview {
        let roster = self.runtime.timeout(ANSWER_TIME_MAX, self.node.roster()).await;
        let roster = roster.ok().and_then(Result::ok);
        let relations = self.runtime.timeout(ANSWER_TIME_MAX, self.node.follow_status(true)).await;
        let standby = relations.ok().and_then(Result::ok).and_then(Standby::of);
        let mut known = self.known.lock().await;
        self.ask(&mut known).await;
        self.ask_for_backup(&mut known).await;
        Overview { standby, ..known.overview(self.runtime.now(), roster.as_ref()) }
    }

    /// Returns the URLs of the HTTP ports of all members, in the order of `status`; `None` for a node without
    /// an HTTP port, or one that has never answered. A node that no longer answers keeps its last URL, as it
    /// does in etcd. `own` is the URL of this port.
    pub(crate) async fn urls(&self, status: &Status, own: &str) -> Vec<Option<String>> {
        let mut known = self.known.lock().await;
        let is_known = |member: &Member| member.id == status.id || known.answers.contains_key(&member.id);
        if !status.members.iter().all(is_known) {
            self.ask(&mut known).await;
        }
        let url = |member: &Member| match known.answers.get(&member.id) {
            _ if member.id == status.id => Some(own.to_owned()),
            answer => answer.and_then(|answer| answer.url.clone()),
        };
        status.members.iter().map(url).collect()
    }

    /// Records the load regularly, until `closing` completes.
    pub(crate) async fn watch_load(&self, closing: impl Future<Output = ()>) {
        let mut closing = pin!(closing);
        while self.runtime.timeout(SAMPLE_INTERVAL, closing.as_mut()).await.is_err() {
            let mut known = self.known.lock().await;
            self.ask(&mut known).await;
            known.sample(self.runtime.now());
        }
    }

    async fn ask(&self, known: &mut Known) {
        let now = self.runtime.now();
        if known.asked.is_some_and(|asked| now - asked < ASKED_AGE_MAX) {
            return;
        }
        let own = self.runtime.timeout(ANSWER_TIME_MAX, self.node.counted_status()).await;
        if let Ok(Ok(status)) = own {
            known.own = status.id;
            known.note(now, status, None);
        }
        let others: Vec<_> = known.listed.iter().filter(|member| member.id != known.own).cloned().collect();
        let answers = others
            .iter()
            .map(|member| self.runtime.timeout(ANSWER_TIME_MAX, self.node.member(member.address.clone())));
        for (member, answer) in others.iter().zip(join_all(answers).await) {
            // Another node may have the address now.
            if let Ok(Ok((status, url))) = answer
                && status.id == member.id
            {
                known.note(now, status, url);
            }
        }
        known.asked = Some(now);
    }

    /// Asks the members for the state of the backups. Without an answer of the leader, its last one stays and grows older.
    async fn ask_for_backup(&self, known: &mut Known) {
        let now = self.runtime.now();
        if known.backup_asked.is_some_and(|asked| now - asked < ASKED_AGE_MAX) {
            return;
        }
        known.backup_asked = Some(now);
        let Some(leader) = known.leader() else { return };
        // The page must not wait for a silent member a second time.
        let has_answered =
            |id: u64| known.answers.get(&id).is_some_and(|answer| Some(answer.at) == known.asked);
        let members =
            leader.members.iter().filter(|member| member.id == leader.id || has_answered(member.id));
        let answers = members.map(async |member| {
            // Behind NAT, a node may not reach its own address.
            let address = (member.id != known.own).then(|| member.address.clone());
            let answer = self.runtime.timeout(ANSWER_TIME_MAX, self.node.backup_status(address)).await;
            Some((member.id, answer.ok()?.ok()?))
        });
        let leader = leader.id;
        let answers: Vec<_> = join_all(answers).await.into_iter().flatten().collect();

        if let Some((_, status)) = answers.iter().find(|(id, _)| *id == leader) {
            known.backup = status.clone().map(|status| (now, status));
        }
        known.verifications = answers.into_iter().filter_map(|(id, status)| Some((id, status?))).collect();
    }
}

impl Known {
    fn note(&mut self, at: Instant, status: Status, url: Option<String>) {
        if !status.members.is_empty() {
            self.listed.clone_from(&status.members);
        }
        self.answers.insert(status.id, MemberAnswer { at, status: Arc::new(status), url });
    }

    /// Returns the answers to the last questions.
    fn present(&self) -> impl Iterator<Item = &Arc<Status>> {
        self.answers.values().filter(|answer| Some(answer.at) == self.asked).map(|answer| &answer.status)
    }

    fn leader(&self) -> Option<&Arc<Status>> {
        // An isolated leader of an older term may not know yet that it was replaced.
        self.present().filter(|status| status.role == Role::Leader).max_by_key(|status| status.term)
    }

    fn sample(&mut self, now: Instant) {
        let mut load = Counts::default();
        let present: Vec<_> = self.present().cloned().collect();
        for status in present {
            let counts = Counts::of(&status);
            // The first answer of a node covers its whole life.
            if let Some(before) = self.counted.insert(status.id, counts.clone()) {
                load.add(&counts.since(&before));
            }
        }
        if let Some(sampled) = self.sampled.replace(now) {
            self.loads.push_back((now, load.over(now - sampled)));
        }
        while self.loads.len() > SAMPLES_MAX {
            self.loads.pop_front();
        }
    }

    fn overview(&self, now: Instant, roster: Option<&Roster>) -> Overview {
        let leader = self.leader();
        let newest = self.present().max_by_key(|status| (status.term, status.revision));
        let listed = leader.map_or(&self.listed, |leader| &leader.members);
        let is_present = |id: u64| self.present().any(|status| status.id == id);
        let row = |member: &Member| {
            let answer = self.answers.get(&member.id);
            let status = answer.map(|answer| &answer.status).filter(|_| is_present(member.id));
            let heard_ms = answer.map(|answer| milliseconds(now - answer.at));
            let is_leader = leader.is_some_and(|leader| leader.id == member.id);
            let last = leader.and_then(|leader| leader.last_log);
            let holds = if is_leader { last } else { member.matched };
            Row {
                id: member.id,
                name: roster.and_then(|roster| roster.of_node(member.id)).map(|listed| listed.name.clone()),
                address: member.address.clone(),
                voter: member.voter,
                answers: status.is_some(),
                role: status.map(|status| status.role.to_string()),
                phase: status.map(|status| status.phase.clone()),
                version: status.map(|status| status.version.clone()),
                uptime_ms: status.map(|status| status.uptime_ms),
                memory_bytes: status.and_then(|status| counter(status, "memory_bytes")),
                disk_free_bytes: status.and_then(|status| counter(status, "disk_free_bytes")),
                encrypted: status.map(|status| !status.insecure),
                lag: last.zip(holds).map(|(last, holds)| last.saturating_sub(holds)),
                contact_ms: if is_leader || leader.is_none() && status.is_some() {
                    heard_ms
                } else {
                    member.ack_age_ms.or(heard_ms)
                },
            }
        };
        Overview {
            cluster: newest.and_then(|status| status.cluster).map(|cluster| format!("{cluster:032x}")),
            node: self.own,
            description: Survey::new(self.present().map(Arc::as_ref)).describe(),
            faults_enabled: self.present().any(|status| status.faults_enabled),
            leader: leader.map(|leader| leader.id),
            term: newest.map_or(0, |status| status.term),
            rev: self.present().map(|status| status.revision).max().unwrap_or_default(),
            members: listed.iter().map(row).collect(),
            load: self
                .loads
                .iter()
                .map(|(at, load)| Sample { age_ms: milliseconds(now - *at), load: load.clone() })
                .collect(),
            backup: self.backup.as_ref().map(|(at, status)| Backup {
                rev: status.revision,
                age_ms: status.age_ms.saturating_add(milliseconds(now - *at)),
                error: status.error.clone(),
                verified_rev: self.verifications.iter().filter_map(|(_, it)| it.verified_revision).max(),
                verify_error: self.verifications.iter().find_map(|(id, it)| {
                    let name = roster.map_or_else(|| format!("node {id}"), |roster| names::node(roster, *id));
                    Some(format!("{name}: {}", it.error.as_ref().filter(|_| !it.is_uploading)?))
                }),
            }),
            standby: None,
        }
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backup_grows_older_while_no_leader_answers() {
        let at = |seconds: u64| Instant::from_nanos(seconds * 1_000_000_000);
        let mut status = BackupStatus::default();
        status.revision = Some(7);
        status.age_ms = 500;
        let known = Known { backup: Some((at(10), status)), ..Known::default() };
        let expected =
            Backup { rev: Some(7), age_ms: 60_500, error: None, verified_rev: None, verify_error: None };
        assert_eq!(known.overview(at(70), None).backup, Some(expected));
    }
}
