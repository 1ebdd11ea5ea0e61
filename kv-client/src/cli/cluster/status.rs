//! `status`

pub(super) mod attendance;
mod backup;
mod check;
mod level;
mod quorum;
pub(super) mod roster;
mod standby;

use std::time::Duration;

use clap::Args;
use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};
use futures_util::future::join5;
use kv_client::api::{self, Learner, QuotaStatus, Role, Roster, Unreachable};
use kv_client::calendar::rfc3339;
use kv_client::shell::quote;
use kv_client::survey::counter;
use kv_client::survey::{
    Description, HTTP_PLAIN, Link, MEMBERS_ONLY, REPAIRS, SCRUBBED_MS, Survey, disk_problem,
};
use serde::Serialize;

use self::attendance::{Attendance, Presence};
use self::backup::{BackupObject, Backups};
use self::check::Scope;
use self::level::FormatLevel;
use super::fault::active::{self, ActiveFault};
use super::member::list::ListedObject;
use super::standby::StandbyObject;
use crate::cli::common::context::Context;
use crate::cli::common::nodes::{NO_ANSWER, NodeAnswer};
use crate::cli::common::{learners, names, nodes, quotas};
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// Show the state of every node
///
/// Asks the endpoints and the members that they name, each node for itself.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Print one line, and exit with 0 if the cluster is healthy, 4 if it is degraded, and 5 without a quorum. Backups and
    /// a standby count too, if they are set up
    #[arg(long)]
    check: bool,
    /// With --check: judge only the members, as a script that restarts them one after another needs
    #[arg(long, requires = "check")]
    members: bool,
}

impl Status {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
        if self.check {
            let scope = if self.members { Scope::Members } else { Scope::All };
            return check::run(context, scope, timeout).await;
        }
        let asked = nodes::find(context, timeout).await;
        if asked.iter().all(|node| node.answer.is_err()) {
            return context.fail(Exit::NotApplied, "unreachable", context.silence());
        }
        let leader = leader(&asked).and_then(|leader| address_of(&asked, leader.id));
        let learners = learners::learners(context, leader, timeout).await.unwrap_or_default();
        let answering =
            leader.or_else(|| asked.iter().find(|node| node.answer.is_ok()).map(|node| node.name.as_str()));
        let (roster, backups, standby, quotas, faults) = join5(
            roster::ask(context, &asked, timeout),
            Backups::ask(context, &asked, timeout),
            standby::ask(context, answering, timeout),
            quotas::ask(context, answering, timeout),
            active::ask(context, &asked, timeout),
        )
        .await;
        let standby = standby.ok().flatten();
        let quotas = quotas.unwrap_or_default();
        let printed = match context.format {
            Format::Json => {
                let backup = backups.object(&roster);
                let follow = standby.as_ref().map(StandbyObject::new);
                print_json(&StatusObject {
                    backup,
                    follow,
                    quotas: &quotas,
                    faults: &faults,
                    ..StatusObject::new(&asked, &learners, &roster)
                })
            }
            Format::Simple => {
                let adding = |address: &str| context.line(&format!("member add {}", quote(address)));
                let mut lines = vec![text(&asked, &learners, &roster, adding)];
                lines.extend(context.path_errors().lines());
                lines.extend(active::lines(&faults, &roster).iter().map(|line| format!("fault: {line}")));
                lines.extend(quotas::lines(&quotas, QUOTAS_SHOWN));
                lines.extend(backups.lines(&roster));
                lines.extend(standby.iter().flat_map(super::standby::lines));
                print_line(&lines.join("\n "))
            }
        };
        printed.err().unwrap_or(Exit::Done)
    }
}

/// Returns a table of all nodes, and notes about the whole cluster, in at most 80 columns. `adding` returns
/// the command that adds the node at an address.
fn text(
    asked: &[NodeAnswer<api::Status>],
    learners: &[Learner],
    roster: &Roster,
    adding: impl Fn(&str) -> String,
) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    // The last column is empty unless a member has a name other than the id of its node.
    let name_of = |id: Option<u64>| id.and_then(|id| names::name(roster, id)).unwrap_or_default();
    let last = if names::has_names(roster) { "name" } else { "" };
    table.set_header(["node", "address", "role", "term", "log", "applied", "version", "state", last]);
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, 1));
        if (3..=5).contains(&index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let mut notes = overview(asked, roster);
    let attendance = Attendance::new(asked, roster);
    for node @ NodeAnswer { name, answer, .. } in attendance.nodes() {
        match answer {
            Ok(status) => {
                let label = names::node(roster, status.id);
                if is_removed(status, asked) {
                    let adding = adding(name);
                    notes.push(format!(
                        "node {} was removed from the cluster. Stop it, or take it back:\n   {adding}",
                        status.id
                    ));
                }
                notes.extend(disk_problem(status).map(|problem| format!("{label} {problem}")));
                if let Some(count) = counter(status, REPAIRS) {
                    notes.push(format!(
                        "{label} has repaired damaged data (repairs: {count}): check its disk"
                    ));
                }
                if status.phase.contains(' ') && (status.members.is_empty() || status.ready) {
                    notes.push(format!("{label}: {}", status.phase));
                }
                table.add_row([
                    status.id.to_string(),
                    name.clone(),
                    role(status, asked),
                    status.term.to_string(),
                    index_or_dash(status.last_log),
                    index_or_dash(status.applied),
                    status.version.clone(),
                    state(status).to_owned(),
                    name_of(status.cluster.map(|_| status.id)),
                ]);
            }
            Err(why) => {
                let member = attendance.member_at(name);
                let is_silent =
                    member.map_or(why == NO_ANSWER, |it| attendance.presence(it) == Presence::Silent);
                let role = match is_silent {
                    _ if node.is_stranger() => NO_STORE,
                    true => NO_ANSWER,
                    false => NOT_ASKED,
                };
                if role != NO_ANSWER {
                    notes.push(format!("{name}: {why}"));
                }
                let id = member.map(|member| member.id);
                let node = id.map_or_else(|| "?".to_owned(), |id| id.to_string());
                table.add_row([node.as_str(), name, role, "", "", "", "", "", &name_of(id)]);
            }
        }
    }
    notes.extend(attendance.stray_note());
    let is_encrypted = answered(asked).all(|status| !status.insecure);
    let traffic = if is_encrypted { "encrypted" } else { "not encrypted" };
    let clusters = survey(asked).clusters();
    notes.insert(
        0,
        match (survey(asked).histories(), clusters.first()) {
            (Some(histories), _) => format!("WARNING: {histories}"),
            (None, Some(cluster)) => format!("cluster {}; UDP traffic is {traffic}", hex(*cluster)),
            (None, None) => format!("no cluster yet; UDP traffic is {traffic}"),
        },
    );
    if is_encrypted && answered(asked).any(|status| counter(status, HTTP_PLAIN).is_some()) {
        notes.push("the HTTP port has no TLS, and the key does not protect it".to_owned());
    }
    notes.extend(open_udp(asked));
    notes.extend(old_site(asked));
    notes.extend(quorum::loss(asked, roster));
    notes.extend(survey(asked).unfinished_restore());
    notes.extend(format_level(asked).iter().flat_map(|level| level.lines(roster)));
    notes.extend(full_index(asked));
    notes.extend(history(asked));
    notes.extend(short_history(asked));
    notes.extend(last_scrub(asked));
    notes.extend(roster::without_vote(roster, learners));
    let faulty_count = answered(asked).filter(|status| status.faults_enabled).count();
    if faulty_count > 0 {
        notes.push(format!("link faults are allowed on {} (--enable-faults)", share(faulty_count, asked)));
    }
    let disagreement = survey(asked).disagreement(&|id| names::node(roster, id));
    notes.extend(disagreement.map(|text| format!("WARNING: {text}")));
    format!("{}\n\n {}", table.trim_fmt(), notes.join("\n "))
}

/// Returns the sentences about the leader, the links, and the nodes that are not ready. Each link is named once, with its
/// cause if one is known.
fn overview(asked: &[NodeAnswer<api::Status>], roster: &Roster) -> Vec<String> {
    let name = |id| names::node(roster, id);
    let mut description = survey(asked).describe();
    let mut explained = Vec::new();
    for status in answered(asked) {
        for member in &status.members {
            let Some(cause) = Unreachable::of(status, member.id) else { continue };
            // A refusal is no news about a member that is down, and a node mistakes an injected cut for a firewall.
            let is_running = answered(asked).any(|other| other.id == member.id);
            if cause == Unreachable::Refused && !is_running || description.is_cut(status.id, member.id) {
                continue;
            }
            description.unreached.retain(|link| *link != Link { from: status.id, to: member.id });
            explained.push(format!("{} cannot reach {}: {cause}", name(status.id), name(member.id)));
        }
    }
    [vec![description.leadership(&name)], explained, description.problems(&name)].concat()
}

/// Returns `count` as a share of the nodes. Those that did not answer are not counted against it.
fn share(count: usize, asked: &[NodeAnswer<api::Status>]) -> String {
    let known_count = answered(asked).count();
    let limit = if known_count < asked.len() { " that answered" } else { "" };
    format!("{count} of {known_count} nodes{limit}")
}

/// Returns a line with the oldest of the nodes' last complete scrubs, once there is one.
fn last_scrub(asked: &[NodeAnswer<api::Status>]) -> Option<String> {
    let ends: Vec<u64> = answered(asked).filter_map(|status| counter(status, SCRUBBED_MS)).collect();
    let oldest = rfc3339(*ends.iter().min()?);
    Some(format!("scrub: complete on {}, the oldest at {oldest}", share(ends.len(), asked)))
}

/// Returns a warning if users are on, but a node serves UDP clients without a key.
fn open_udp(asked: &[NodeAnswer<api::Status>]) -> Option<String> {
    let has_users = |status: &api::Status| counter(status, "auth_enabled") == Some(1);
    let warning = "WARNING: authentication is on, but UDP stays open: without a key file, every\n \
                   client that reaches a node over UDP is root. Start the nodes with --key-file";
    let is_open = |status: &api::Status| status.insecure && counter(status, MEMBERS_ONLY).is_none();
    answered(asked).any(|status| is_open(status) && has_users(status)).then(|| warning.to_owned())
}

/// Returns a warning while the source of a forced switch may take writes.
fn old_site(asked: &[NodeAnswer<api::Status>]) -> Option<String> {
    let warning = "WARNING: the old site of the forced switch is not fenced yet, so keep clients\n \
                   away from it. If it is gone for good, `follow unfence` here ends the attempts";
    counter(reference(asked)?, "old_site_unfenced").map(|_| warning.to_owned())
}

/// Returns a warning if the index of a node is nearly full.
fn full_index(asked: &[NodeAnswer<api::Status>]) -> Option<String> {
    let percent = survey(asked).index_percent();
    (percent > 80).then(|| {
        format!("WARNING: the index is {percent}% full; above 100%, new keys are refused (see `du`)")
    })
}

/// Returns how far back the cluster's keys can be read, if a node tells it.
fn history(asked: &[NodeAnswer<api::Status>]) -> Option<String> {
    let status = reference(asked)?;
    let oldest = counter(status, "history_oldest_rev")?;
    let since_ms = counter(status, "history_since_ms")?;
    let since = (since_ms > 0).then(|| format!(", {}", rfc3339(since_ms)));
    Some(format!("history since revision {oldest}{}", since.unwrap_or_default()))
}

/// Returns a warning if the history lacks some of its last ten minutes, with the part of its budget that is used most.
fn short_history(asked: &[NodeAnswer<api::Status>]) -> Option<String> {
    let number = |name| counter(reference(asked)?, name);
    let seconds = number("history_cut_to_ms")? / 1_000;
    let (size, size_max) = (number("history_bytes")?, number("history_budget_bytes")?);
    let (memory, memory_max) = (number("history_memory_bytes")?, number("history_memory_budget_bytes")?);
    if size < size_max / 2 && memory < memory_max / 2 {
        return Some(format!(
            "WARNING: the history reaches back only {seconds} s. It was cut short, and has room to grow again"
        ));
    }
    let is_memory = u128::from(memory) * u128::from(size_max) > u128::from(size) * u128::from(memory_max);
    let budget = if is_memory {
        format!("{} MiB of memory, which follows --memory", memory_max >> 20)
    } else {
        format!("{} MiB on disk, which follows the free space", size_max >> 20)
    };
    Some(format!(
        "WARNING: the history reaches back only {seconds} s. It is cut short by its budget:\n {budget}"
    ))
}

fn format_level(asked: &[NodeAnswer<api::Status>]) -> Option<FormatLevel<'_>> {
    FormatLevel::of(reference(asked)?, asked)
}

/// Returns the node whose view of the cluster counts: the leader, or else any member.
fn reference(asked: &[NodeAnswer<api::Status>]) -> Option<&api::Status> {
    let member = || answered(asked).find(|status| !status.members.is_empty());
    leader(asked).or_else(member).or_else(|| answered(asked).next())
}

fn role(status: &api::Status, asked: &[NodeAnswer<api::Status>]) -> String {
    if is_removed(status, asked) { "removed".to_owned() } else { status.role.to_string() }
}

/// Returns the address at which the node `id` answered.
fn address_of(asked: &[NodeAnswer<api::Status>], id: u64) -> Option<&str> {
    let node = asked.iter().find(|node| node.answer.as_ref().is_ok_and(|status| status.id == id))?;
    Some(&node.name)
}

/// Returns the nodes that answered.
fn answered(asked: &[NodeAnswer<api::Status>]) -> impl Iterator<Item = &api::Status> {
    asked.iter().filter_map(|node| node.answer.as_ref().ok())
}

fn survey(asked: &[NodeAnswer<api::Status>]) -> Survey<'_> {
    Survey::new(answered(asked))
}

fn leader(asked: &[NodeAnswer<api::Status>]) -> Option<&api::Status> {
    survey(asked).leader()
}

/// Returns whether the leader of the node's cluster no longer lists it as a member. The node itself is not
/// notified, and still reports its old role.
fn is_removed(status: &api::Status, asked: &[NodeAnswer<api::Status>]) -> bool {
    let is_member = |leader: &api::Status| {
        leader.members.iter().any(|member| (member.id, member.incarnation) == (status.id, status.incarnation))
    };
    let was_member = status.members.iter().any(|member| member.id == status.id);
    was_member && leader(asked).is_some_and(|leader| leader.cluster == status.cluster && !is_member(leader))
}

/// Returns the state in one or two words. Longer descriptions are in the notes.
fn state(status: &api::Status) -> &str {
    match status.phase.as_str() {
        "running" if !status.ready => "not ready",
        phase if phase.contains(' ') => "not ready",
        phase => phase,
    }
}

fn index_or_dash(index: Option<u64>) -> String {
    index.map_or_else(|| "-".to_owned(), |index| index.to_string())
}

/// JSON of `status`. Ids of 128 bits and hashes are hexadecimal text.
#[derive(Debug, Serialize)]
struct StatusObject<'a> {
    /// Cluster of the nodes that answered; null if they have none, or several.
    cluster: Option<String>,
    leader: Option<u64>,
    /// Null if all members that answered run a version that does not tell it.
    format: Option<FormatLevel<'a>>,
    nodes: Vec<NodeObject<'a>>,
    /// With the field names of the wire, which are as fixed as those of the JSON.
    learners: &'a [Learner],
    /// As in `member list`.
    members: Vec<ListedObject<'a>>,
    /// Left out unless the leader makes backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<BackupObject<'a>>,
    /// Left out unless the cluster follows a source or is fenced.
    #[serde(skip_serializing_if = "Option::is_none")]
    follow: Option<StandbyObject<'a>>,
    /// Left out unless the leader has quotas.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    quotas: &'a [QuotaStatus],
    description: Description,
    /// Left out unless there are any.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    faults: &'a [ActiveFault],
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum NodeObject<'a> {
    Answered(Box<AnsweredObject<'a>>),
    Silent { address: &'a str, error: &'a str },
}

#[derive(Debug, Serialize)]
struct AnsweredObject<'a> {
    address: &'a str,
    id: u64,
    /// The leader no longer lists the node as a member.
    removed: bool,
    incarnation: String,
    cluster: Option<String>,
    phase: &'a str,
    ready: bool,
    role: &'static str,
    leader: Option<u64>,
    term: u64,
    last_log: Option<u64>,
    committed: Option<u64>,
    applied: Option<u64>,
    snapshot: Option<u64>,
    rev: u64,
    state_hash: String,
    sessions: u64,
    version: &'a str,
    uptime_ms: u64,
    faults_enabled: bool,
    insecure: bool,
    members: Vec<MemberObject<'a>>,
    counters: serde_json::Map<String, serde_json::Value>,
}

#[derive(Debug, Serialize)]
struct MemberObject<'a> {
    id: u64,
    address: &'a str,
    incarnation: String,
    voter: bool,
    matched: Option<u64>,
    ack_age_ms: Option<u64>,
}

impl<'a> StatusObject<'a> {
    fn new(asked: &'a [NodeAnswer<api::Status>], learners: &'a [Learner], roster: &'a Roster) -> Self {
        let leader = leader(asked).map(|status| status.id);
        let clusters = survey(asked).clusters();
        let cluster = match clusters.as_slice() {
            [cluster] => Some(hex(*cluster)),
            _ => None,
        };
        let nodes = asked.iter().map(|node| match &node.answer {
            Ok(status) => {
                let removed = is_removed(status, asked);
                NodeObject::Answered(Box::new(AnsweredObject::new(&node.name, status, removed)))
            }
            Err(error) => NodeObject::Silent { address: &node.name, error },
        });
        Self {
            cluster,
            leader,
            format: format_level(asked),
            nodes: nodes.collect(),
            learners,
            members: ListedObject::all(roster),
            backup: None,
            follow: None,
            quotas: &[],
            faults: &[],
            description: survey(asked).describe(),
        }
    }
}

impl<'a> AnsweredObject<'a> {
    fn new(address: &'a str, status: &'a api::Status, removed: bool) -> Self {
        Self {
            address,
            id: status.id,
            removed,
            incarnation: hex(status.incarnation),
            cluster: status.cluster.map(hex),
            phase: &status.phase,
            ready: status.ready,
            role: match status.role {
                Role::Learner => "learner",
                Role::Follower => "follower",
                Role::Candidate => "candidate",
                Role::Leader => "leader",
            },
            leader: status.leader.as_ref().map(|leader| leader.id),
            term: status.term,
            last_log: status.last_log,
            committed: status.committed,
            applied: status.applied,
            snapshot: status.snapshot,
            rev: status.revision,
            state_hash: format!("{:032x}", status.state_hash),
            sessions: status.sessions,
            version: &status.version,
            uptime_ms: status.uptime_ms,
            faults_enabled: status.faults_enabled,
            insecure: status.insecure,
            members: status.members.iter().map(MemberObject::new).collect(),
            counters: status.counters.iter().map(|(name, count)| (name.clone(), (*count).into())).collect(),
        }
    }
}

impl<'a> MemberObject<'a> {
    fn new(member: &'a api::Member) -> Self {
        Self {
            id: member.id,
            address: &member.address,
            incarnation: hex(member.incarnation),
            voter: member.voter,
            matched: member.matched,
            ack_age_ms: member.ack_age_ms,
        }
    }
}

fn hex(id: u128) -> String {
    format!("{id:032x}")
}

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
const QUOTAS_SHOWN: usize = 5;
const NOT_ASKED: &str = "not asked";
/// Role of a program that answers, but is no node.
const NO_STORE: &str = "no store";

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;

    use super::*;

    fn adding(address: &str) -> String {
        format!("kv-client member add {address}")
    }

    pub(super) fn asked(id: u64, role: Role, term: u64, members: &[u64]) -> NodeAnswer<api::Status> {
        let member = |id: &u64| api::Member {
            id: *id,
            address: format!("10.0.0.{id}:7301"),
            incarnation: 7,
            voter: true,
            matched: None,
            ack_age_ms: None,
        };
        let status = api::Status {
            id,
            incarnation: 7,
            cluster: Some(1),
            phase: "running".to_owned(),
            ready: true,
            role,
            leader: None,
            term,
            last_log: None,
            committed: None,
            applied: None,
            snapshot: None,
            revision: 0,
            state_hash: 0,
            members: members.iter().map(member).collect(),
            sessions: 0,
            version: String::new(),
            uptime_ms: 0,
            faults_enabled: false,
            insecure: true,
            counters: Vec::new(),
        };
        NodeAnswer {
            name: format!("10.0.0.{id}:7301"),
            answer: Ok(status),
            at: World::new(1).observer().now(),
        }
    }

    #[test]
    fn a_lost_quorum_is_told_with_the_nodes_that_are_missing() {
        let mut nodes: Vec<_> = (1..=3).map(|id| asked(id, Role::Follower, 2, &[1, 2, 3])).collect();
        nodes[1].answer = Err(NO_ANSWER.to_owned());
        let one_missing = text(&nodes, &[], &Roster::default(), adding);
        assert!(!one_missing.contains("QUORUM"), "{one_missing}");
        assert!(one_missing.lines().any(|line| line.starts_with("2 ") && line.contains(NO_ANSWER)));
        nodes[2].answer = Err(NO_ANSWER.to_owned());
        let expected = "THE QUORUM IS LOST: 1 of 3 voters answers, 2 are needed.\n \
                        Start node 2 (10.0.0.2:7301) or node 3 (10.0.0.3:7301)";
        assert!(text(&nodes, &[], &Roster::default(), adding).contains(expected));
    }

    fn failed(name: &str, why: &str) -> NodeAnswer<api::Status> {
        NodeAnswer { name: name.to_owned(), answer: Err(why.to_owned()), ..asked(9, Role::Follower, 0, &[]) }
    }

    #[test]
    fn a_program_that_is_no_node_is_not_called_silent() {
        let node = |id| asked(id, Role::Follower, 2, &[1, 2, 3]);
        for address in ["10.0.0.3:7301", "host:80"] {
            let nodes = [node(1), node(2), failed(address, api::Denial::NO_METHOD)];
            let text = text(&nodes, &[], &Roster::default(), adding);
            assert!(text.lines().any(|line| line.contains(address) && line.ends_with(NO_STORE)), "{text}");
            assert!(text.contains("it is not a node of the store") && !text.contains(NO_ANSWER), "{text}");
        }
    }

    fn unresolved(id: u64) -> NodeAnswer<api::Status> {
        failed(&format!("10.0.0.{id}:7301"), "cannot resolve the name")
    }

    /// Returns a node without data, which has answered at a published port.
    fn emptied(id: u64) -> NodeAnswer<api::Status> {
        let mut node = asked(id, Role::Learner, 0, &[]);
        node.name = format!("host:730{id}");
        let Ok(status) = &mut node.answer else { panic!("it answers") };
        status.incarnation += 1;
        status.cluster = None;
        node
    }

    fn rows(text: &str) -> Vec<&str> {
        text.lines().skip(1).take_while(|line| !line.is_empty()).collect()
    }

    #[test]
    fn a_member_that_is_silent_at_two_addresses_has_one_row() {
        let running = |id| asked(id, Role::Follower, 2, &[1, 2, 3]);
        for inner in [unresolved(3), failed("10.0.0.3:7301", NO_ANSWER)] {
            let nodes = [running(1), running(2), failed("host:7303", NO_ANSWER), inner];
            let text = text(&nodes, &[], &Roster::default(), adding);
            assert!(
                matches!(rows(&text)[..], [_, _, row] if row.starts_with("3 ") && row.ends_with(NO_ANSWER)),
                "{text}"
            );
            assert!(text.contains("no answer at host:7303, which may be node 3"), "{text}");
        }

        // If no member is missing, the endpoint is another node.
        let nodes = [running(1), running(2), running(3), failed("host:7304", NO_ANSWER)];
        assert_eq!(rows(&text(&nodes, &[], &Roster::default(), adding)).len(), 4);
    }

    #[test]
    fn nothing_is_stated_about_members_that_could_not_be_asked() {
        let mut nodes = [asked(1, Role::Follower, 2, &[1, 2, 3]), unresolved(2), unresolved(3)];
        let Ok(status) = &mut nodes[0].answer else { panic!("it answers") };
        status.faults_enabled = true;

        let text = text(&nodes, &[], &Roster::default(), adding);
        for claim in [NO_ANSWER, "IS LOST", "Start", "of 3 nodes"] {
            assert!(!text.contains(claim), "{claim}: {text}");
        }
        assert!(text.contains("could not ask node 2 (10.0.0.2:7301) or node 3"), "{text}");
    }

    #[test]
    fn a_voter_that_runs_without_its_data_is_not_to_be_started() {
        // Member 2 was rebuilt before, so its empty node has another id than the membership.
        let survivor = || asked(1, Role::Follower, 2, &[1, 1_002, 3]);
        let mut roster = survivor().answer.unwrap().roster();
        roster.members.iter_mut().find(|member| member.id == 1_002).unwrap().number = Some(2);

        let nodes = [survivor(), emptied(2), emptied(3), unresolved(1_002), unresolved(3)];
        let both = text(&nodes, &[], &roster, adding);
        assert_eq!(rows(&both).len(), 3, "{both}");
        assert!(both.contains("kv-server recover") && !both.contains("Start"), "{both}");

        // The start of the other voter is enough, and a recovery would lose writes.
        let nodes = [survivor(), emptied(2), failed("10.0.0.3:7301", NO_ANSWER)];
        let one = text(&nodes, &[], &roster, adding);
        assert!(one.contains("Start node 3 (10.0.0.3:7301)\n") && !one.contains("recover"), "{one}");
    }

    #[test]
    fn a_broken_link_is_named_once() {
        let mut nodes = [asked(1, Role::Follower, 2, &[1, 2, 3])];
        let (cause, number) = Unreachable::Mtu.counter(3);
        let counters =
            [("unreached_voter_2", 1), ("unreached_voter_3", 1), (&cause, number), ("injected_cut_3_1", 1)];
        set_counters(&mut nodes[0], &counters[..3]);
        let explained = format!("node 1 cannot reach node 3: {}", Unreachable::Mtu);
        assert_eq!(overview(&nodes, &Roster::default())[1..], [&explained, "node 1 cannot reach node 2"]);

        set_counters(&mut nodes[0], &counters);
        assert_eq!(overview(&nodes, &Roster::default())[1..], ["node 1 cannot reach node 2 or node 3"]);
    }

    #[test]
    fn the_history_reaches_as_far_back_as_the_leader_says() {
        let mut nodes = [asked(1, Role::Follower, 2, &[1, 2]), asked(2, Role::Leader, 2, &[1, 2])];
        assert_eq!(history(&nodes), None, "no node reports it");
        for (rev, since_ms, expected) in [
            (1, 0, "history since revision 1"),
            (7, 1_500, "history since revision 7, 1970-01-01T00:00:01.500Z"),
        ] {
            let Ok(leader) = &mut nodes[1].answer else { panic!("it answers") };
            leader.counters =
                vec![("history_oldest_rev".to_owned(), rev), ("history_since_ms".to_owned(), since_ms)];
            assert_eq!(history(&nodes).as_deref(), Some(expected));
        }
    }

    fn set_counters(node: &mut NodeAnswer<api::Status>, counters: &[(&str, u64)]) {
        let Ok(status) = &mut node.answer else { panic!("it answers") };
        status.counters = counters.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect();
    }

    #[test]
    fn the_format_level_is_shown_with_all_that_holds_it() {
        let mut nodes: Vec<_> = (1..=4).map(|id| asked(id, Role::Follower, 2, &[1, 2, 3, 4])).collect();
        assert_eq!(format_level(&nodes), None, "no node reports it");
        let updated =
            |level| [("format_level", level), ("format_level_supported", 7), ("format_level_max", 6)];
        set_counters(&mut nodes[1], &updated(6));
        set_counters(&mut nodes[2], &updated(6)[..2]);
        nodes[3].answer = Err(NO_ANSWER.to_owned());
        let expected = [
            "format level 6; not switched to level 7 yet",
            "  node 1 holds it: it runs an older version",
            "  node 2 holds it: --format-level-max 6",
            "  node 4 may hold it: its version is not known",
        ];
        assert_eq!(format_level(&nodes).unwrap().lines(&Roster::default()), expected);
        let json = serde_json::to_value(StatusObject::new(&nodes, &[], &Roster::default())).unwrap();
        let held = serde_json::json!({"id": 2, "address": "10.0.0.2:7301", "reason": "setting", "level": 6});
        assert_eq!((&json["format"]["level"], &json["format"]["held_by"][1]), (&6.into(), &held));

        set_counters(&mut nodes[1], &updated(7));
        let late = "WARNING: node 2 has --format-level-max 6, but the switch is already made";
        assert_eq!(format_level(&nodes).unwrap().lines(&Roster::default()), ["format level 7", late]);
    }

    #[test]
    fn a_history_that_is_cut_short_names_the_budget_that_is_used_up() {
        let mut nodes = [asked(1, Role::Leader, 2, &[1])];
        for (memory_mib, expected) in [(31, "32 MiB of memory"), (3, "200 MiB on disk")] {
            let counters = [
                ("history_bytes", 150 << 20),
                ("history_budget_bytes", 200 << 20),
                ("history_memory_bytes", memory_mib << 20),
                ("history_memory_budget_bytes", 32 << 20),
                ("history_cut_to_ms", 42_500),
            ];
            set_counters(&mut nodes[0], &counters[..4]);
            assert_eq!(short_history(&nodes), None);
            set_counters(&mut nodes[0], &counters);
            let warning = short_history(&nodes).unwrap();
            assert!(warning.contains("only 42 s") && warning.contains(expected), "{warning}");
        }
    }

    #[test]
    fn a_node_that_the_leader_has_no_longer_is_removed_whatever_it_says() {
        let old_leader = asked(3, Role::Leader, 1, &[1, 2, 3]);
        let nodes = [asked(1, Role::Leader, 2, &[1, 2]), asked(2, Role::Follower, 2, &[1, 2]), old_leader];
        let removed: Vec<bool> = answered(&nodes).map(|status| is_removed(status, &nodes)).collect();
        assert_eq!(removed, [false, false, true]);
        let text = text(&nodes, &[], &Roster::default(), adding);
        assert!(text.lines().any(|line| line.contains("10.0.0.3") && line.contains("removed")), "{text}");
        assert!(text.ends_with("take it back:\n   kv-client member add 10.0.0.3:7301"), "{text}");
        // A node that has not been a member yet was never removed. Without a leader, this is unknown.
        let nodes = [asked(1, Role::Leader, 2, &[1, 2]), asked(4, Role::Learner, 0, &[])];
        assert!(answered(&nodes).all(|status| !is_removed(status, &nodes)));
        let nodes = [asked(1, Role::Follower, 2, &[1, 2]), asked(3, Role::Follower, 2, &[1, 2, 3])];
        assert!(answered(&nodes).all(|status| !is_removed(status, &nodes)));
    }

    #[test]
    fn users_without_a_key_file_leave_udp_open() {
        for (insecure, enabled, is_open) in [(true, 1, true), (true, 0, false), (false, 1, false)] {
            let mut nodes = [asked(1, Role::Leader, 2, &[1])];
            let Ok(status) = &mut nodes[0].answer else { panic!("it answers") };
            status.insecure = insecure;
            status.counters = vec![("auth_enabled".to_owned(), enabled)];
            assert_eq!(text(&nodes, &[], &Roster::default(), adding).contains("UDP stays open"), is_open);

            let Ok(status) = &mut nodes[0].answer else { panic!("it answers") };
            status.counters.push((MEMBERS_ONLY.to_owned(), 1));
            assert!(!text(&nodes, &[], &Roster::default(), adding).contains("UDP stays open"));
        }
    }

    #[test]
    fn the_table_fits_80_columns() {
        let mut nodes: Vec<_> = (1..=3).map(|id| asked(id, Role::Candidate, 12_345, &[1, 2, 3])).collect();
        for node in &mut nodes {
            node.name = "192.168.100.101:17301".to_owned();
            if let Ok(status) = &mut node.answer {
                (status.last_log, status.applied) = (Some(12_345_678), Some(12_345_678));
                (status.version, status.state_hash) = ("0.10.0".to_owned(), u128::from(status.id));
            }
        }
        nodes[2].answer = Err(NO_ANSWER.to_owned());
        let text = text(&nodes, &[], &Roster::default(), adding);
        assert!(text.contains(NO_ANSWER), "{text}");
        assert!(text.contains("differ at log index 12345678"), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }
}
