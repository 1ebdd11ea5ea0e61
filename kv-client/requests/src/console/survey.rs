//! Conclusions from the statuses of several nodes, above all the verdict of `kv-client status --check`. This module
//! asks no node, so the simulation can compare the same verdict with the truth.

mod description;
pub mod names;

use serde::Serialize;

pub use self::description::{Description, Effect, Election, Injected, Link, NotReady};
use self::description::{is_unreached, why_not_ready};
use crate::api::{Learner, Member, Role, Roster, RosterMember, Status, Unreachable};
use crate::console::terminal;

/// Statuses of the nodes that answered.
#[derive(Debug)]
pub struct Survey<'a>(Vec<&'a Status>);

/// Function that names a node for people, given its id.
pub type Names<'a> = &'a dyn Fn(u64) -> String;

impl<'a> Survey<'a> {
    /// Collects the statuses, one per node.
    pub fn new(statuses: impl IntoIterator<Item = &'a Status>) -> Self {
        Self(statuses.into_iter().collect())
    }

    /// Returns the leader of the highest term. An isolated leader of an older term may not know yet that it was
    /// replaced.
    pub fn leader(&self) -> Option<&'a Status> {
        self.statuses().filter(|status| status.role == Role::Leader).max_by_key(|status| status.term)
    }

    /// Returns the clusters of the nodes, without duplicates.
    pub fn clusters(&self) -> Vec<u128> {
        let mut clusters: Vec<_> = self.statuses().filter_map(|status| status.cluster).collect();
        clusters.sort_unstable();
        clusters.dedup();
        clusters
    }

    /// Returns a sentence that names each side, if nodes of several clusters have answered.
    pub fn histories(&self) -> Option<String> {
        let sides: Vec<String> = self.clusters().into_iter().map(|cluster| self.side(cluster)).collect();
        (sides.len() > 1).then(|| {
            format!(
                "{} different clusters answered, each with its own history: {}",
                sides.len(),
                sides.join(" and ")
            )
        })
    }

    fn side(&self, cluster: u128) -> String {
        let nodes = || self.statuses().filter(|status| status.cluster == Some(cluster));
        // Two clusters may use the same ids.
        let address = |status: &Status| match status.members.iter().find(|member| member.id == status.id) {
            Some(member) => terminal::field(member.address.as_bytes()).to_string(),
            None => format!("node {}", status.id),
        };
        let addresses: Vec<String> = nodes().map(address).collect();
        let state = if nodes().any(|status| status.ready) { "serves" } else { "does not serve" };
        format!("{cluster:032x} ({state} at {})", addresses.join(", "))
    }

    /// Returns the used share of the fullest index. Above 100, that node refuses new keys.
    pub fn index_percent(&self) -> u64 {
        self.statuses().filter_map(|status| counter(status, INDEX_PERCENT)).max().unwrap_or(0)
    }

    /// Judges a cluster whose leader has a quorum. Members that were added as learners do not count.
    pub fn judge(&self, leader: &Status, roster: &Roster, learners: &[Learner], names: Names<'_>) -> Verdict {
        let mut verdict = self.judge_members(leader, roster, learners, names);
        let conditions = [
            (
                counter(leader, "fenced").is_some(),
                "the cluster is fenced for a switch to its standby, and serves no client",
            ),
            (counter(leader, "alarms").is_some(), "an alarm stops writes: see `etcdctl alarm list`"),
            (self.index_percent() > 100, "a full index refuses new keys: see `kv-client du`"),
        ];
        for (holds, problem) in conditions {
            if holds {
                verdict.add(Err(problem.to_owned()));
            }
        }
        verdict
    }

    /// As [`Survey::judge`], but only the members count, and not whether the cluster accepts the requests of clients.
    pub fn judge_members(
        &self,
        leader: &Status,
        roster: &Roster,
        learners: &[Learner],
        names: Names<'_>,
    ) -> Verdict {
        let voters: Vec<&Member> = leader.members.iter().filter(|member| member.voter).collect();
        let mut problems = Vec::new();
        for voter in &voters {
            if let Some(problem) = self.problem_of(voter, leader, learners) {
                // The node at its address is then another one, so the problem would suggest a broken link.
                let problem = unfinished_replacement(voter, roster).unwrap_or(problem);
                problems.push(format!("{} ({}) {problem}", names(voter.id), voter.address));
            }
        }
        // A voter that is down would be named again by each of the others.
        if problems.is_empty() {
            problems.extend(self.broken_links(&voters, names));
        }

        if let Some(size) = counter(leader, "cluster_size").filter(|size| (voters.len() as u64) < *size) {
            problems.push(format!("the size is {size}, but the number of voters is {}", voters.len()));
        } else {
            problems.extend(self.unfinished_restore());
        }
        problems.extend(roster.members.iter().filter_map(|member| missing_vote(member, names)));
        problems.extend(self.disagreement(names));

        if let Some(histories) = self.histories() {
            // It explains the other problems.
            problems.insert(0, histories);
        }

        if problems.is_empty() {
            let reason = format!("{0} leads, and {1} of {1} voters are up", names(leader.id), voters.len());
            return Verdict { health: Health::Healthy, reason };
        }
        // A quorum may answer heartbeats, and still store no entries.
        let commits = leader.committed.unwrap_or_default() >= due_index(leader);
        Verdict {
            health: if commits { Health::Degraded } else { Health::NoQuorum },
            reason: problems.join("; "),
        }
    }

    /// Returns why the cluster cannot rely on a voter, as the predicate of a sentence.
    fn problem_of(&self, voter: &Member, leader: &Status, learners: &[Learner]) -> Option<String> {
        let own = self.status_of(voter);
        // The leader still counts the last answers of the earlier incarnation.
        if own.is_none() && self.statuses().any(|status| status.id == voter.id && status.cluster.is_none()) {
            return Some("does not answer the leader: its node runs without its data".to_owned());
        }
        if let Some(problem) = own.and_then(disk_problem) {
            return Some(problem);
        }
        if learners.iter().any(|learner| learner.id == voter.id && learner.answers) {
            return Some("receives a snapshot".to_owned());
        }
        // The leader's view counts: this command may be unable to reach a node that works. A node with a stalled disk
        // acknowledges no heartbeat.
        let follows = voter.id == leader.id || voter.ack_age_ms.is_some_and(|age| age < SILENCE_MS_MAX);
        if !follows {
            // A refusal is no news about a member that is down.
            let cause =
                Unreachable::of(leader, voter.id).filter(|it| *it != Unreachable::Refused || own.is_some());
            let cause = cause.map(|cause| format!(": {cause}"));
            return Some(format!("does not answer the leader{}", cause.unwrap_or_default()));
        }
        let stored = voter.matched.unwrap_or_default();
        if stored < due_index(leader) {
            let last = leader.last_log.unwrap_or_default();
            return Some(format!("does not keep up: it has stored the log up to {stored} of {last}"));
        }
        own.filter(|status| !status.ready).map(|status| format!("is not ready: {}", why_not_ready(status)))
    }

    /// Returns a sentence for each voter that could not ask another one for its vote.
    fn broken_links(&self, voters: &[&Member], names: Names<'_>) -> Vec<String> {
        let has_just_started =
            |voter| self.status_of(voter).is_some_and(|status| status.uptime_ms < CALLED_AGAIN_MS);
        let mut sentences = Vec::new();
        for from in voters.iter().filter_map(|voter| self.status_of(voter)) {
            for to in voters {
                if from.members.iter().any(|it| it.id == to.id && is_unreached(from, it))
                    && !has_just_started(to)
                {
                    sentences.push(format!(
                        "{} cannot reach {} ({})",
                        names(from.id),
                        names(to.id),
                        to.address
                    ));
                }
            }
        }
        sentences
    }

    /// Returns a sentence while a restored cluster has fewer voters than the settings of its founder list.
    pub fn unfinished_restore(&self) -> Option<String> {
        let listed = self.statuses().filter_map(|status| counter(status, "awaited_voters")).max()?;
        let voters = self.leader()?.members.iter().filter(|member| member.voter).count() as u64;
        (voters < listed)
            .then(|| format!("the restored cluster has only {voters} of its {listed} listed members"))
    }

    /// Compares the nodes that have applied the same entries: their states must be equal.
    pub fn disagreement(&self, names: Names<'_>) -> Option<String> {
        let mut states: Vec<_> = self
            .statuses()
            .filter_map(|status| Some((status.cluster?, status.applied?, status.state_hash, status.id)))
            .collect();
        states.sort_unstable();
        states.windows(2).find_map(|pair| match pair {
            [(cluster, applied, hash, id), (other_cluster, other_applied, other_hash, other_id)]
                if (cluster, applied) == (other_cluster, other_applied) && hash != other_hash =>
            {
                let [first, second] = [*id, *other_id].map(names);
                Some(format!("{first} and {second} differ at log index {applied}: one is damaged"))
            }
            _ => None,
        })
    }

    fn status_of(&self, member: &Member) -> Option<&'a Status> {
        self.statuses().find(|status| (status.id, status.incarnation) == (member.id, member.incarnation))
    }

    fn statuses(&self) -> impl Iterator<Item = &'a Status> {
        self.0.iter().copied()
    }
}

/// Returns the predicate of a sentence if the node that replaces `voter` has no vote yet.
fn unfinished_replacement(voter: &Member, roster: &Roster) -> Option<String> {
    let successor = roster.of_node(voter.id)?.successor.filter(|node| *node != voter.id)?;
    Some(format!(
        "is being replaced by node {successor}, which has no vote yet: if that lasts, run `kv-client member replace {}`",
        voter.id
    ))
}

/// Returns a sentence if a member was added as a voter, and has no vote yet. Raft does not count it, but its operator does.
fn missing_vote(member: &RosterMember, names: Names<'_>) -> Option<String> {
    if member.voter || member.learner {
        return None;
    }
    let address = terminal::field(member.address.as_bytes());
    Some(match member.node {
        None => format!("member {} ({address}) was added, but has not joined", member.id),
        Some(node) => format!("{} ({address}) was added, but has no vote yet", names(node)),
    })
}

/// Result of a check. It is also its JSON.
#[derive(Debug, Serialize)]
pub struct Verdict {
    /// Result in one word.
    pub health: Health,
    /// Explanation for people.
    pub reason: String,
}

impl Verdict {
    /// Adds the result for a part. The reason of a degraded cluster names only its problems.
    pub fn add(&mut self, checked: Result<String, String>) {
        match (self.health, checked) {
            (Health::Healthy, Err(problem)) => *self = Self { health: Health::Degraded, reason: problem },
            (Health::Healthy, Ok(text)) | (_, Err(text)) => self.reason = format!("{}; {text}", self.reason),
            (_, Ok(_)) => {}
        }
    }
}

/// Health of a cluster. Each has an exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// The cluster survives the loss of as many voters as its size promises.
    Healthy,
    /// The cluster has a quorum, but needs attention.
    Degraded,
    /// The cluster commits nothing.
    NoQuorum,
}

/// Returns the log index that every voter should have stored.
fn due_index(leader: &Status) -> u64 {
    counter(leader, DUE_INDEX).unwrap_or_default()
}

/// Returns a counter of a status, if the node reports it.
pub fn counter(status: &Status, name: &str) -> Option<u64> {
    status.counters.iter().find(|(found, _)| found == name).map(|(_, value)| *value)
}

/// Returns whether a node is a part of a working quorum. A leader that waits for a repair is not ready, but still commits.
pub fn has_quorum(status: &Status) -> bool {
    status.ready || status.role == Role::Leader && counter(status, DAMAGED).is_some()
}

/// Returns what a node reports against its own disk or audit file, as the predicate of a sentence.
pub fn disk_problem(status: &Status) -> Option<String> {
    if let Some(ms) = counter(status, DISK_STALLED_MS) {
        return Some(format!("has had a stalled disk for {} s", ms / 1_000));
    }
    if counter(status, DAMAGED).is_some() {
        return Some("has damaged data that is not repaired yet".to_owned());
    }
    if counter(status, DISK_FULL).is_some() {
        return Some("has a full disk".to_owned());
    }
    if let Some(ms) = counter(status, AUDIT_BLOCKED_MS) {
        return Some(format!("has had a blocked audit file for {} s", ms / 1_000));
    }
    counter(status, AUDIT_LOST).map(|lost| format!("cannot write its audit file (lost lines: {lost})"))
}

/// Returns the name of the counter that a follower has while the voter `id` does not answer it.
pub fn unreached_voter(id: u64) -> String {
    format!("unreached_voter_{id}")
}

/// Counter with the duration of a stall of the disk, while there is one.
pub const DISK_STALLED_MS: &str = "disk_stalled_ms";
/// Counter with the number of damaged items that wait for a repair, while there are any.
pub const DAMAGED: &str = "damaged_items";
/// Counter with the number of repairs since the node's start, once there was one.
pub const REPAIRS: &str = "disk_repairs";
/// Counter with the Unix time in milliseconds at which the last complete scrub has ended.
pub const SCRUBBED_MS: &str = "scrubbed_ms";
/// Counter that a node has if its HTTP port has no TLS.
pub const HTTP_PLAIN: &str = "http_plain";
/// Counter that a node has while its UDP port refuses clients without a key.
pub const MEMBERS_ONLY: &str = "members_only";
/// Counter that a node has while its disk is full.
pub const DISK_FULL: &str = "disk_full";
/// Counter with the time for which the audit file has been blocked, while it is.
pub const AUDIT_BLOCKED_MS: &str = "audit_blocked_ms";
/// Counter with the number of lost lines, while the audit file refuses them.
pub const AUDIT_LOST: &str = "audit_lost_lines";
/// Counter with the used share of the memory for the index.
pub const INDEX_PERCENT: &str = "index_used_percent";
/// Counter with the log index that every member should have stored by now.
pub const DUE_INDEX: &str = "log_due_index";

/// Time after the start of a voter by which the other followers have called it again.
const CALLED_AGAIN_MS: u64 = 3_000;
/// Time without an answer after which the leader counts a voter as down.
const SILENCE_MS_MAX: u64 = 1_000;
