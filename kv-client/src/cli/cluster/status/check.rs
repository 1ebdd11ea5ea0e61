//! `status --check`: one verdict about the cluster, for scripts and monitors.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join;
use kv_client::api::{KvNodeClient, Role, Roster, Status};
use kv_client::survey::{Description, Health, Verdict, disk_problem, has_quorum};

use super::backup::Backups;
use super::{answered, leader, quorum, roster, standby, survey};
use crate::cli::common::context::Context;
use crate::cli::common::nodes::{self, NodeAnswer};
use crate::cli::common::{learners, names};
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// Subject of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The members, and all that the cluster is set up to do.
    All,
    /// Only that which decides whether the next member may be restarted. A restart may be the cure for the rest.
    Members,
}

/// Checks the cluster, and prints one line.
pub(super) async fn run(context: &Context, scope: Scope, timeout: Duration) -> Exit {
    let asked = nodes::find(context, timeout).await;
    let is_any_silent = leader(&asked).is_some_and(|leader| {
        let mut voters = leader.members.iter().filter(|member| member.voter);
        voters.any(|voter| {
            answered(&asked).all(|status| (status.id, status.incarnation) != (voter.id, voter.incarnation))
        })
    });
    let mut verdict = check(context, asked, scope, timeout).await;
    let is_doubtful = match verdict.health {
        // The voter may have died so recently that the leader has not missed it yet.
        Health::Healthy => is_any_silent,
        Health::Degraded => false,
        // An election is no reason for an alarm.
        Health::NoQuorum => context.is_answered(),
    };
    if is_doubtful {
        context.runtime.sleep(ELECTION_TIME).await;
        verdict = check(context, nodes::find(context, timeout).await, scope, timeout).await;
    }
    let (word, exit) = match verdict.health {
        Health::Healthy => ("healthy", Exit::Done),
        Health::Degraded => ("degraded", Exit::ConditionFailed),
        Health::NoQuorum => ("no quorum", Exit::NotApplied),
    };
    let printed = match context.format {
        Format::Json => print_json(&verdict),
        Format::Simple if context.quiet => Ok(()),
        Format::Simple => print_line(&format!("{word}: {}", verdict.reason)),
    };
    // A closed pipe must not turn an alarm into success.
    printed.err().filter(|_| exit == Exit::Done).unwrap_or(exit)
}

async fn check(
    context: &Context,
    asked: Vec<NodeAnswer<Status>>,
    scope: Scope,
    timeout: Duration,
) -> Verdict {
    if answered(&asked).next().is_none() {
        return Verdict { health: Health::NoQuorum, reason: context.silence() };
    }
    if let Some(leader) = leader(&asked).filter(|leader| has_quorum(leader)) {
        let address = super::address_of(&asked, leader.id);
        let learners = learners::learners(context, address, timeout).await.unwrap_or_default();
        let listed = roster::ask_complete(context, &asked, timeout).await;
        let roster = listed.clone().unwrap_or_else(|| leader.roster());
        let name = |id| names::node(&roster, id);
        let mut verdict = match scope {
            Scope::All => survey(&asked).judge(leader, &roster, &learners, &name),
            Scope::Members => survey(&asked).judge_members(leader, &roster, &learners, &name),
        };
        if listed.is_none() {
            verdict.add(Err("the leader did not list its members".to_owned()));
        }
        if scope == Scope::All {
            let (backups, relations) =
                join(Backups::ask(context, &asked, timeout), standby::ask(context, address, timeout)).await;
            for checked in [backups.check(&roster), standby::check(relations)].into_iter().flatten() {
                verdict.add(checked);
            }
        }
        return verdict;
    }

    let mut verdict = check_without_leader(context, &asked, timeout).await;
    if let Some(histories) = survey(&asked).histories() {
        verdict.add(Err(histories));
    }
    verdict
}

async fn check_without_leader(context: &Context, asked: &[NodeAnswer<Status>], timeout: Duration) -> Verdict {
    if is_led(context, asked, timeout).await {
        let reason = "the cluster serves, but its leader does not answer this command".to_owned();
        return Verdict { health: Health::Degraded, reason };
    }
    let roster = roster::ask(context, asked, timeout).await;
    let mut verdict = Verdict { health: Health::NoQuorum, reason: without_leader(asked, &roster) };
    for status in answered(asked) {
        if let Some(problem) = disk_problem(status) {
            verdict.add(Err(format!("{} {problem}", names::node(&roster, status.id))));
        }
    }
    let links = Description { not_ready: Vec::new(), ..survey(asked).describe() };
    if quorum::shortage(asked, &roster).is_none() {
        for problem in links.problems(&|id| names::node(&roster, id)) {
            verdict.add(Err(problem));
        }
    }
    verdict
}

/// Returns whether a follower reaches a leader that has a quorum.
async fn is_led(context: &Context, asked: &[NodeAnswer<Status>], timeout: Duration) -> bool {
    let follows = |status: &Status| status.ready && status.role != Role::Leader;
    let Some(node) = asked.iter().find(|node| node.answer.as_ref().is_ok_and(follows)) else { return false };
    let deadline = context.runtime.now() + timeout;
    let Ok(address) = nodes::address(&context.client, &context.runtime, &node.name, deadline).await else {
        return false;
    };
    KvNodeClient::new(context.remote(address)).reaches_quorum().deadline(deadline).await.unwrap_or(false)
}

/// Returns the reason why there is no quorum.
fn without_leader(asked: &[NodeAnswer<Status>], roster: &Roster) -> String {
    let waits = |status: &&Status| status.cluster.is_some() && status.members.is_empty();
    if let Some(status) = answered(asked).find(waits) {
        return format!("{} is not ready: {}", names::node(roster, status.id), status.phase);
    }
    match quorum::shortage(asked, roster) {
        Some(shortage) => format!("{}; {}", shortage.count, shortage.advice.join("; ")),
        None if survey(asked).clusters().is_empty() => {
            let phases: BTreeSet<&str> = answered(asked).map(|status| status.phase.as_str()).collect();
            format!("the nodes have not formed a cluster yet: {}", Vec::from_iter(phases).join("; "))
        }
        None => "enough voters answer this command, but they have no leader".to_owned(),
    }
}

/// Time in which a cluster with a quorum elects a leader, and in which a leader misses a voter.
const ELECTION_TIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::super::tests::asked;
    use super::*;

    /// Judges three nodes, after `change` has changed the status of the leader.
    fn judged(change: fn(&mut Status)) -> (Health, String) {
        let mut nodes: Vec<_> = (1..=3).map(|id| asked(id, Role::Follower, 2, &[1, 2, 3])).collect();
        let mut leader = nodes.remove(0).answer.unwrap();
        for member in &mut leader.members[1..] {
            member.ack_age_ms = Some(40);
        }
        change(&mut leader);
        let Verdict { health, reason } =
            survey(&nodes).judge(&leader, &leader.roster(), &[], &|id| format!("node {id}"));
        (health, reason)
    }

    #[test]
    fn a_silent_or_missing_voter_degrades_the_cluster() {
        assert_eq!(judged(|_| {}), (Health::Healthy, "node 1 leads, and 3 of 3 voters are up".to_owned()));
        let silent = judged(|leader| leader.members[2].ack_age_ms = Some(5_000));
        assert_eq!(
            silent,
            (Health::Degraded, "node 3 (10.0.0.3:7301) does not answer the leader".to_owned())
        );
        let small = judged(|leader| leader.counters = vec![("cluster_size".to_owned(), 5)]);
        assert_eq!(small, (Health::Degraded, "the size is 5, but the number of voters is 3".to_owned()));
        let joining = judged(|leader| {
            leader.members[2].voter = false;
            leader.members[2].ack_age_ms = None;
        });
        assert_eq!(
            joining,
            (Health::Degraded, "node 3 (10.0.0.3:7301) was added, but has no vote yet".to_owned())
        );
    }

    #[test]
    fn a_fence_an_alarm_or_a_full_index_is_no_problem_of_the_members() {
        for (name, value) in [("fenced", 1), ("alarms", 1), (kv_client::survey::INDEX_PERCENT, 101)] {
            let mut nodes = [asked(1, Role::Leader, 2, &[1])];
            nodes[0].answer.as_mut().unwrap().counters = vec![(name.to_owned(), value)];
            let leader = leader(&nodes).unwrap();
            let names = |id| format!("node {id}");

            assert_eq!(survey(&nodes).judge(leader, &leader.roster(), &[], &names).health, Health::Degraded);
            let members = survey(&nodes).judge_members(leader, &leader.roster(), &[], &names);
            assert_eq!(members.health, Health::Healthy, "{}", members.reason);
        }
    }

    #[test]
    fn a_voter_that_has_just_restarted_without_its_data_does_not_count() {
        let mut leader = asked(1, Role::Leader, 2, &[1, 2, 3]).answer.unwrap();
        for member in &mut leader.members[1..] {
            member.ack_age_ms = Some(40);
        }
        let mut emptied = asked(3, Role::Follower, 0, &[]);
        let status = emptied.answer.as_mut().unwrap();
        status.incarnation += 1;
        status.cluster = None;
        status.ready = false;

        let verdict = survey(&[emptied]).judge(&leader, &leader.roster(), &[], &|id| format!("node {id}"));
        assert_eq!(verdict.health, Health::Degraded);
        assert!(verdict.reason.starts_with("node 3 "), "{}", verdict.reason);
    }

    #[test]
    fn an_unfinished_replacement_names_the_command_that_completes_it() {
        let mut leader = asked(1, Role::Leader, 2, &[1, 2, 3]).answer.unwrap();
        leader.members[1].ack_age_ms = Some(40);
        leader.members[2].ack_age_ms = None;
        let mut roster = leader.roster();
        roster.members[2].successor = Some(1_040);

        let verdict = survey(&[]).judge(&leader, &roster, &[], &|id| format!("node {id}"));
        assert_eq!(verdict.health, Health::Degraded);
        for part in ["is being replaced by node 1040", "`kv-client member replace 3`"] {
            assert!(verdict.reason.contains(part), "{}", verdict.reason);
        }
    }

    #[test]
    fn a_recovered_node_beside_the_old_majority_is_a_second_history() {
        let mut recovered = asked(1, Role::Leader, 9, &[1]);
        recovered.answer.as_mut().unwrap().cluster = Some(2);
        let nodes =
            [recovered, asked(2, Role::Leader, 2, &[1, 2, 3]), asked(3, Role::Follower, 2, &[1, 2, 3])];
        let leader = leader(&nodes).unwrap();

        let verdict = survey(&nodes).judge(leader, &leader.roster(), &[], &|id| format!("node {id}"));
        assert_eq!(verdict.health, Health::Degraded);
        for side in ["01 (serves at 10.0.0.2:7301, 10.0.0.3:7301)", "02 (serves at 10.0.0.1:7301)"] {
            assert!(verdict.reason.contains(side), "{}", verdict.reason);
        }
    }

    #[test]
    fn a_voter_that_answers_must_also_store_the_entries() {
        fn stored(leader: &mut Status, indexes: [u64; 3]) {
            leader.counters = vec![(kv_client::survey::DUE_INDEX.to_owned(), 100)];
            leader.last_log = Some(indexes[0]);
            leader.committed = Some(indexes[1]);
            for (member, index) in leader.members.iter_mut().zip(indexes) {
                member.matched = Some(index);
            }
        }
        assert_eq!(judged(|leader| stored(leader, [9_000, 8_000, 100])).0, Health::Healthy);
        let reason = "node 3 (10.0.0.3:7301) does not keep up: it has stored the log up to 99 of 100";
        assert_eq!(judged(|leader| stored(leader, [100, 100, 99])), (Health::Degraded, reason.to_owned()));
        assert_eq!(judged(|leader| stored(leader, [100, 99, 99])).0, Health::NoQuorum);
    }
}
